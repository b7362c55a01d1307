package commands

import (
	"fmt"
	"strings"
	"unicode"
)

// printable escapes the unprintable characters in s, which could move a terminal's cursor. Clients can choose any
// bytes for a key.
func printable(s string) string {
	if !strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return s
	}
	var b strings.Builder
	for _, r := range s {
		if unicode.IsPrint(r) {
			b.WriteRune(r)
		} else {
			fmt.Fprintf(&b, "\\u%04x", r)
		}
	}
	return b.String()
}
