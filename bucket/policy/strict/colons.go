package strict

import (
	"bytes"
	"strings"
)

// Within braces, as in {join: [10.0.0.1:7946]} and {llama3:8b: 1}, the parser treats every colon as the end of a name. In YAML
// such a colon is text unless a blank, a comma or a bracket follows it. So hideColons replaces these colons by a rune
// that the file does not have, and restore puts them back in the parsed values.
//
// Package yaml/v3 needs no such help, but would break valid policies: it rejects [127.0.0.0/8, ::1], reads {limit:5/s} as a name
// without a value, and reports syntax errors without a column.

// colonMark is the rune that replaces colons. The zero value means that there are none.
type colonMark rune

// hideColons replaces the colons in b that are text in a name or a list within braces. It returns the new text and the
// replacement.
func hideColons(b []byte) ([]byte, colonMark) {
	at := textColons(b)
	if len(at) == 0 {
		return b, 0
	}
	mark := '\uE000'                  // for private use
	for bytes.ContainsRune(b, mark) { // the beginning of Unicode's private use area
		mark++
	}
	var all bytes.Buffer
	from := 0
	for _, i := range at {
		all.Write(b[from:i])
		all.WriteRune(mark)
		from = i + 1
	}
	all.Write(b[from:])
	return all.Bytes(), colonMark(mark)
}

// restore returns s with its original colons.
func (h colonMark) restore(s string) string {
	if h == 0 {
		return s
	}
	return strings.ReplaceAll(s, string(h), ":")
}

// textColons returns the positions of the colons that hideColons replaces. If a multi-line string has unmatched
// brackets or quotes, textColons may miss some colons, or return extra ones. The extra ones are also text.
func textColons(b []byte) (at []int) {
	var open []byte // open brackets
	braces, last := 0, byte('\n')
	isName := false // the next word begins an entry of a mapping in braces
	for i := 0; i < len(b); i++ {
		c := b[i]
		if isName && c != '#' && !isBlank(b, i) {
			at, isName = appendNameColons(at, b, i), false
		}
		switch {
		case c == '#' && isBlank(b, i-1):
			i += lineLeft(b[i:]) - 1
			continue
		case (c == '"' || c == '\'') && strings.IndexByte("\n[{,:-", last) >= 0:
			i += quotedLen(b[i:]) - 1
		case c == '[' || c == '{':
			open = append(open, c)
			if c == '{' {
				braces++
			}
		case (c == ']' || c == '}') && len(open) > 0:
			if open[len(open)-1] == '{' {
				braces--
			}
			open = open[:len(open)-1]
		case c == ':' && braces > 0 && open[len(open)-1] == '[' && strings.IndexByte(`"']}`, last) < 0 && !isBlank(b, i+1) && strings.IndexByte(",[]{}", b[i+1]) < 0:
			at = append(at, i)
		}
		if (c == '{' || c == ',') && len(open) > 0 && open[len(open)-1] == '{' {
			isName = true
		}
		if c != ' ' && c != '\t' && c != '\r' {
			last = c
		}
	}
	return at
}

// appendNameColons appends the positions of the colons inside the unquoted name that begins at b[start]. It takes a word for
// a name only if a colon follows it. So the first colon still ends the name in {limit:100/m} and {when:a ? b : c}.
func appendNameColons(at []int, b []byte, start int) []int {
	end := start
	for !isBlank(b, end) && strings.IndexByte(`,[]{}"'`, b[end]) < 0 {
		end++
	}
	if rest := bytes.TrimLeft(b[end:], " \t"); bytes.HasPrefix(rest, []byte(":")) { // as in {llama3:8b : 1}
		end = len(b) - len(rest) + 1
	}
	if end == start || b[end-1] != ':' || !isBlank(b, end) && b[end] != '{' {
		return at
	}
	for i := start; i < end-1; i++ {
		if b[i] == ':' {
			at = append(at, i)
		}
	}
	return at
}

// isBlank reports whether b[i] is white space or i is outside of b.
func isBlank(b []byte, i int) bool {
	return i < 0 || i >= len(b) || strings.IndexByte(" \t\r\n", b[i]) >= 0
}

// lineLeft returns the length of the first line of b, without its line feed.
func lineLeft(b []byte) int {
	if n := bytes.IndexByte(b, '\n'); n >= 0 {
		return n
	}
	return len(b)
}

// quotedLen returns the length of the quoted text at the start of b, including its quotes. It returns 1 if the closing
// quote is missing.
func quotedLen(b []byte) int {
	for i := 1; i < len(b); i++ {
		switch {
		case b[i] == '\\' && b[0] == '"':
			i++
		case b[i] == b[0]:
			return i + 1
		}
	}
	return 1
}
