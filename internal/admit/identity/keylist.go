package identity

import (
	"bytes"
	"iter"
)

// A keyList is a key file that can be parsed entry by entry: each entry starts a line with a dash
// in the same column.
type keyList struct {
	head    []byte // all lines before the first entry
	name    []byte // the "keys:" line of head, or nil
	entries []byte // all other lines
	indent  int    // spaces before each dash
}

// splitList reports whether text is a keyList, without validating entries.
func splitList(text []byte) (keyList, bool) {
	if bytes.Count(text, []byte("\r")) != bytes.Count(text, []byte("\r\n")) { // a bare \r may also end a line
		return keyList{}, false
	}
	var (
		l      keyList
		at     int
		opened bool // saw ---
	)
	for line := range bytes.Lines(text) {
		indent := indentOf(line)
		body := bytes.TrimRight(line[indent:], " \r\n")
		switch {
		case len(body) == 0 || body[0] == '#':
		case isDash(line, indent):
			l.head, l.entries, l.indent = text[:at], text[at:], indent
			return l, !bytes.Contains(l.entries, []byte("\n---")) && !bytes.Contains(l.entries, []byte("\n...")) // no further documents
		case l.name == nil && !opened && indent == 0 && string(body) == "---":
			opened = true
		case l.name == nil && indent == 0 && isListName(body):
			l.name = line
		default:
			return keyList{}, false
		}
		at += len(line)
	}
	return keyList{}, false
}

// all yields each entry with its first line number.
func (l *keyList) all() iter.Seq2[int, []byte] {
	return func(yield func(int, []byte) bool) {
		rest, number := l.entries, 1+bytes.Count(l.head, []byte("\n"))
		for len(rest) > 0 {
			end, lines := lineEnd(rest), 1
			for end < len(rest) && !isDash(rest[end:], l.indent) {
				end += lineEnd(rest[end:])
				lines++
			}
			if !yield(number, rest[:end]) {
				return
			}
			rest, number = rest[end:], number+lines
		}
	}
}

// isListName matches lines such as "keys:".
func isListName(line []byte) bool {
	name, rest, ok := bytes.Cut(line, []byte(":"))
	if !ok || len(name) == 0 || !isEnd(rest) {
		return false
	}
	for _, c := range name {
		if c != '"' && c != '\'' && (c|0x20 < 'a' || c|0x20 > 'z') {
			return false
		}
	}
	return true
}

// isDash reports whether line starts an entry.
func isDash(line []byte, indent int) bool {
	return len(line) > indent && line[indent] == '-' &&
		(len(line) == indent+1 || bytes.IndexByte([]byte(" \t\r\n"), line[indent+1]) >= 0) && indentOf(line) == indent
}

func indentOf(line []byte) int {
	n := 0
	for n < len(line) && line[n] == ' ' {
		n++
	}
	return n
}

// lineEnd returns the first line's length, including the newline.
func lineEnd(text []byte) int {
	if i := bytes.IndexByte(text, '\n'); i >= 0 {
		return i + 1
	}
	return len(text)
}
