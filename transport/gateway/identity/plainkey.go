package identity

import (
	"bytes"
	"strings"
	"unicode/utf8"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/bucket/policy/textfile"
)

// A plainKey parses entries of a key file in the usual form: fields on lines of their own or in braces, with values on
// one line and without escapes. It gives the same result as the YAML library and is 15 times as fast. Its fields are slices
// of the entry.
type plainKey struct {
	sha256, id, tier, org, expires []byte
	attributes                     []attribute

	line     []byte // the rest of the line that is being read; nil after the last line
	column   int    // column where line began, from 0
	rest     []byte // the lines after line
	inBraces bool
}

// An attribute is a user-defined attribute of a key.
type attribute struct{ name, value []byte }

// read parses an entry, which begins with its dash. It returns false if the entry has another form or may be invalid.
func (k *plainKey) read(entry []byte) bool {
	*k = plainKey{attributes: k.attributes[:0], rest: entry}
	dash := indentOf(entry)
	k.nextLine(dash + 1)
	if k.column <= dash {
		return false
	}
	if k.line[0] == '{' {
		return k.parseBraces((*plainKey).parseField) && k.endLine() && k.line == nil && k.isWhole()
	}
	return k.parseBlock((*plainKey).parseField) && k.line == nil && k.isWhole()
}

// isWhole reports whether k has all required fields.
func (k *plainKey) isWhole() bool { return k.sha256 != nil && k.id != nil }

// isOf reports whether k has the same ID, tier, organization and attributes as c.
func (k *plainKey) isOf(c *policy.Caller) bool {
	if c.ID != string(k.id) || c.Tier != string(k.tier) || c.Org != string(k.org) || len(c.Attributes) != len(k.attributes) {
		return false
	}
	for _, a := range k.attributes {
		if value, ok := c.Attributes[string(a.name)]; !ok || value != string(a.value) {
			return false
		}
	}
	return true
}

// parseBlock parses fields on lines of their own in the same column. It calls the given function to parse each field's value.
func (k *plainKey) parseBlock(value func(k *plainKey, name []byte) bool) bool {
	for column := k.column; k.line != nil && k.column == column; {
		if name, ok := k.parseName(); !ok || !value(k, name) || !k.endLine() {
			return false
		}
	}
	return true
}

// parseBraces parses fields in braces. It calls the given function to parse each field's value.
func (k *plainKey) parseBraces(value func(k *plainKey, name []byte) bool) bool {
	was := k.inBraces
	k.inBraces = true
	for next := k.skipByte('{'); next; next = k.skipByte(',') {
		if name, ok := k.parseName(); !ok || !value(k, name) {
			return false
		}
	}
	k.inBraces = was
	return k.skipByte('}')
}

// parseField parses the value of the field called name.
func (k *plainKey) parseField(name []byte) (ok bool) {
	var to *[]byte
	switch string(name) {
	case "sha256":
		to = &k.sha256
	case "id":
		to = &k.id
	case "tier":
		to = &k.tier
	case "org":
		to = &k.org
	case "expires":
		to = &k.expires
	case "attributes":
		return len(k.attributes) == 0 && k.parseAttributes() && len(k.attributes) > 0
	}
	if to == nil || *to != nil {
		return false
	}
	*to, ok = k.parseScalar(!k.inBraces)
	return ok
}

// parseAttributes parses the value of the field attributes.
func (k *plainKey) parseAttributes() bool {
	if k.inBraces || !isEnd(k.line) {
		return k.parseBraces((*plainKey).parseAttribute)
	}
	outer := k.column
	k.nextLine(0)
	return k.column > outer && k.parseBlock((*plainKey).parseAttribute)
}

// parseAttribute parses the value of the attribute called name.
func (k *plainKey) parseAttribute(name []byte) bool {
	for _, a := range k.attributes {
		if bytes.Equal(a.name, name) {
			return false
		}
	}
	value, ok := k.parseScalar(!k.inBraces)
	k.attributes = append(k.attributes, attribute{name, value})
	return ok && len(k.attributes) <= maxAttributes
}

// nextLine goes to the next line that has more than a comment. The argument leave is the number of bytes to skip at the start
// of the first line that it reads.
func (k *plainKey) nextLine(leave int) {
	for len(k.rest) > 0 {
		end := lineEnd(k.rest)
		line := k.rest[leave:end]
		blanks := indentOf(line)
		k.line, k.column, k.rest = line[blanks:], leave+blanks, k.rest[end:]
		if !isCommentLine(k.line) {
			return
		}
		leave = 0
	}
	k.line, k.column = nil, 0
}

// endLine goes to the next line. It returns false if the current line has unparsed content.
func (k *plainKey) endLine() bool {
	if !isEnd(k.line) {
		return false
	}
	k.nextLine(0)
	return true
}

// skipByte consumes the blanks at the start of the line and c. It returns false if c does not follow the blanks.
func (k *plainKey) skipByte(c byte) bool {
	blanks := indentOf(k.line)
	if blanks == len(k.line) || k.line[blanks] != c {
		return false
	}
	k.line = k.line[blanks+1:]
	return true
}

// parseName parses the name of a field and its colon.
func (k *plainKey) parseName() ([]byte, bool) {
	isJSON := k.inBraces && bytes.HasPrefix(k.line[indentOf(k.line):], []byte(`"`))
	s, ok := k.parseScalar(false)
	if !ok || len(k.line) < 2 || k.line[0] != ':' {
		return nil, false
	}
	k.line = k.line[1:]
	c := k.line[0]
	return s, isJSON || c == ' ' || c == '\r' || c == '\n'
}

// parseScalar parses a name or a value, with the blanks before it and its quotes. isValue is set for a value outside of
// braces.
func (k *plainKey) parseScalar(isValue bool) ([]byte, bool) {
	line := k.line[indentOf(k.line):]
	if len(line) > 0 && (line[0] == '"' || line[0] == '\'') {
		end := 1 + bytes.IndexByte(line[1:], line[0])
		if end <= 1 || end < len(line)-1 && line[end+1] == line[0] {
			return nil, false
		}
		s := line[1:end]
		k.line = line[end+1:]
		return s, isName(s) && utf8.Valid(s) && (line[0] == '\'' || bytes.IndexByte(s, '\\') < 0)
	}
	n := wordOf(line, isValue)
	s := line[:n]
	k.line = line[n:]
	if n == 0 || n > maxName || !utf8.Valid(s) || n == len("null") && strings.EqualFold(string(s), "null") {
		return nil, false
	}
	return s, s[0] < utf8.RuneSelf && bytes.IndexByte(s, ':') < 0 || textfile.SlipOf(string(s)) == ""
}

// wordOf returns the length of the unquoted scalar at the start of line, or 0 if there is none. It stops at any character
// that may be special in YAML. If isValue is set, it accepts the characters that are special only in names or in braces.
func wordOf(line []byte, isValue bool) int {
	if len(line) == 0 || !isLetter(line[0]) {
		return 0
	}
	n := 1
	for i := 1; i < len(line); i++ {
		switch c := line[i]; {
		case isLetter(c) || strings.IndexByte("-.@+=~", c) >= 0:
		case isValue && (strings.IndexByte("&,()'!*$%;?", c) >= 0 || c == ':' && i+1 < len(line) && isLetter(line[i+1])):
		case c == ' ':
			continue
		default:
			return n
		}
		n = i + 1
	}
	return n
}

// isLetter reports whether an unquoted scalar can begin with c: a letter, a byte of a multi-byte character, a digit, _ or /.
func isLetter(c byte) bool {
	return c|0x20 >= 'a' && c|0x20 <= 'z' || c >= '0' && c <= '9' || c == '_' || c == '/' || c >= utf8.RuneSelf
}

// isEnd reports whether line has only blanks left, and possibly a comment after them.
func isEnd(line []byte) bool {
	n := indentOf(line)
	return n == len(line) || line[n] == '\n' || line[n] == '\r' || n > 0 && line[n] == '#'
}

// isCommentLine reports whether line has only blanks and a comment, or nothing.
func isCommentLine(line []byte) bool { return isEnd(line) || line[indentOf(line)] == '#' }
