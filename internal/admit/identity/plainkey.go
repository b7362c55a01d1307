package identity

import (
	"bytes"
	"strings"
	"unicode/utf8"

	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/textfile"
)

// A plainKey is a fast path for key file entries with single-line, unescaped values, in block or
// flow style. It matches the YAML library and is 15 times faster. Its fields alias the entry.
type plainKey struct {
	sha256, id, tier, org, expires []byte
	attributes                     []attribute

	line     []byte // rest of the current line; nil at the end
	column   int    // zero-based start of line
	rest     []byte // the lines after line
	inBraces bool
}

type attribute struct{ name, value []byte }

// read parses an entry from its dash. It returns false for other forms and possibly invalid entries.
func (k *plainKey) read(entry []byte) bool {
	*k = plainKey{attributes: k.attributes[:0], rest: entry}
	dash := indentOf(entry)
	k.nextLine(dash + 1)
	if k.column <= dash {
		return false
	}
	if k.line[0] == '{' {
		return k.parseBraces((*plainKey).parseField) && k.endLine() && k.line == nil && k.isComplete()
	}
	return k.parseBlock((*plainKey).parseField) && k.line == nil && k.isComplete()
}

func (k *plainKey) isComplete() bool { return k.sha256 != nil && k.id != nil }

func (k *plainKey) matches(c *policy.Caller) bool {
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

// parseBlock parses a block mapping.
func (k *plainKey) parseBlock(value func(k *plainKey, name []byte) bool) bool {
	for column := k.column; k.line != nil && k.column == column; {
		if name, ok := k.parseName(); !ok || !value(k, name) || !k.endLine() {
			return false
		}
	}
	return true
}

// parseBraces parses a flow mapping.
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

func (k *plainKey) parseAttributes() bool {
	if k.inBraces || !isEnd(k.line) {
		return k.parseBraces((*plainKey).parseAttribute)
	}
	outer := k.column
	k.nextLine(0)
	return k.column > outer && k.parseBlock((*plainKey).parseAttribute)
}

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

// nextLine advances to the next line with content, ignoring the first skip bytes.
func (k *plainKey) nextLine(skip int) {
	for len(k.rest) > 0 {
		end := lineEnd(k.rest)
		line := k.rest[skip:end]
		blanks := indentOf(line)
		k.line, k.column, k.rest = line[blanks:], skip+blanks, k.rest[end:]
		if !isCommentLine(k.line) {
			return
		}
		skip = 0
	}
	k.line, k.column = nil, 0
}

// endLine advances unless the line has unparsed content.
func (k *plainKey) endLine() bool {
	if !isEnd(k.line) {
		return false
	}
	k.nextLine(0)
	return true
}

// skipByte consumes spaces followed by c, if present.
func (k *plainKey) skipByte(c byte) bool {
	blanks := indentOf(k.line)
	if blanks == len(k.line) || k.line[blanks] != c {
		return false
	}
	k.line = k.line[blanks+1:]
	return true
}

// parseName also consumes the colon.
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

// parseScalar parses an optionally quoted scalar. isValue marks a value outside braces.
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
	n := plainScalarLen(line, isValue)
	s := line[:n]
	k.line = line[n:]
	if n == 0 || n > maxName || !utf8.Valid(s) || n == len("null") && strings.EqualFold(string(s), "null") {
		return nil, false
	}
	return s, s[0] < utf8.RuneSelf && bytes.IndexByte(s, ':') < 0 || textfile.SlipOf(string(s)) == ""
}

// plainScalarLen measures a leading unquoted scalar, stopping at characters that may be special in
// YAML. isValue allows those special only in names or braces.
func plainScalarLen(line []byte, isValue bool) int {
	if len(line) == 0 || !isScalarStart(line[0]) {
		return 0
	}
	n := 1
	for i := 1; i < len(line); i++ {
		switch c := line[i]; {
		case isScalarStart(c) || strings.IndexByte("-.@+=~", c) >= 0:
		case isValue && (strings.IndexByte("&,()'!*$%;?", c) >= 0 || c == ':' && i+1 < len(line) && isScalarStart(line[i+1])):
		case c == ' ':
			continue
		default:
			return n
		}
		n = i + 1
	}
	return n
}

func isScalarStart(c byte) bool {
	return c|0x20 >= 'a' && c|0x20 <= 'z' || c >= '0' && c <= '9' || c == '_' || c == '/' || c >= utf8.RuneSelf
}

// isEnd reports whether only spaces and a trailing comment remain.
func isEnd(line []byte) bool {
	n := indentOf(line)
	return n == len(line) || line[n] == '\n' || line[n] == '\r' || n > 0 && line[n] == '#'
}

// isCommentLine also matches blank lines.
func isCommentLine(line []byte) bool { return isEnd(line) || line[indentOf(line)] == '#' }
