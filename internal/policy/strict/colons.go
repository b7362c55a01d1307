package strict

import (
	"bytes"
	"strings"
)

// Within braces, as in {join: [10.0.0.1:7946]} and {llama3:8b: 1}, the parser ends a name at every
// colon, although YAML does so only before a space, comma or bracket. hideColons therefore replaces
// such colons with an unused rune, and restore puts them back.
//
// Package yaml/v3 needs no such help, but it rejects [127.0.0.0/8, ::1], reads {limit:5/s} as a
// name without a value, and reports syntax errors without a column.

// colonMark is the rune that replaces colons, or zero if none were replaced.
type colonMark rune

// hideColons replaces the literal colons of names and lists within braces.
func hideColons(b []byte) ([]byte, colonMark) {
	at := textColons(b)
	if len(at) == 0 {
		return b, 0
	}
	mark := '\uE000' // the start of Unicode's private use area
	for bytes.ContainsRune(b, mark) {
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

func (h colonMark) restore(s string) string {
	if h == 0 {
		return s
	}
	return strings.ReplaceAll(s, string(h), ":")
}

// textColons returns the offsets of literal colons. Unmatched brackets or quotes in multi-line
// strings may cause misses, or extra colons that are also literal.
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
			i += firstLineLen(b[i:]) - 1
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
		case c == ':' && braces > 0 && open[len(open)-1] == '[' && strings.IndexByte(`"']}`, last) < 0 &&
			!isBlank(b, i+1) && strings.IndexByte(",[]{}", b[i+1]) < 0:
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

// appendNameColons appends the colon offsets inside the unquoted name at b[start]. A word is a name
// only if a colon follows it, so the first colon still ends the name in {limit:100/m} and {when:a ?
// b : c}.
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

// firstLineLen excludes the newline.
func firstLineLen(b []byte) int {
	if n := bytes.IndexByte(b, '\n'); n >= 0 {
		return n
	}
	return len(b)
}

// quotedLen returns the length of b's leading string with its quotes, or 1 if it is unterminated.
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
