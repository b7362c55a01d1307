package identity

import (
	"bytes"
	"iter"
)

// A keyList is the text of a key file that can be read entry by entry: each entry begins on a new line with a dash, and all
// dashes are in the same column.
type keyList struct {
	head    []byte // all lines before the first entry
	name    []byte // the line of head that names the list; nil if the list has no name
	entries []byte // all other lines
	indent  int    // number of blanks before each dash
}

// cutList splits text into a keyList, and reports whether text has that form. It does not check the entries.
func cutList(text []byte) (keyList, bool) {
	if bytes.Count(text, []byte("\r")) != bytes.Count(text, []byte("\r\n")) { // a bare \r may also end a line
		return keyList{}, false // a line may end with \r alone
	}
	var (
		l      keyList
		at     int
		opened bool // whether there was a line ---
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

// all returns the entries in their order, each with the number of its first line. An entry ends where the next one
// begins.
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

// isListName reports whether line has only the name of the list that follows, such as "keys:".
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

// isDash reports whether line begins with the dash of an entry, at the given indentation.
func isDash(line []byte, indent int) bool {
	return len(line) > indent && line[indent] == '-' && (len(line) == indent+1 || bytes.IndexByte([]byte(" \t\r\n"), line[indent+1]) >= 0) && indentOf(line) == indent
}

// indentOf returns the number of blanks at the start of line.
func indentOf(line []byte) int {
	n := 0
	for n < len(line) && line[n] == ' ' {
		n++
	}
	return n
}

// lineEnd returns the length of the first line of text, including its line break.
func lineEnd(text []byte) int {
	if i := bytes.IndexByte(text, '\n'); i >= 0 {
		return i + 1
	}
	return len(text)
}
