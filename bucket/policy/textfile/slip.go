package textfile

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Slip describes the mistake at the start of a line's text, or returns "" if it finds none. It recognizes characters
// that editors, word processors and web pages insert. column is the position in the line, from 1.
func Slip(line string) (what string, column int) {
	rest := strings.TrimLeft(line, " ")
	column = len(line) - len(rest) + 1
	if strings.HasPrefix(rest, "```") || strings.HasPrefix(rest, "~~~") {
		return "this line is a Markdown code fence, not YAML: delete it", column
	}
	if strings.HasPrefix(rest, "\t") && strings.TrimSpace(rest) != "" {
		return "tab in indentation: YAML requires spaces, so replace each tab with two", column
	}
	if item, ok := strings.CutPrefix(rest, "-"); ok { // the dash of a list
		rest = strings.TrimLeft(item, " ")
		column = len(line) - len(rest) + 1
	}
	return SlipOf(rest), column
}

// SlipOf is Slip for a name or a value without quotes.
func SlipOf(text string) string {
	first, _ := utf8.DecodeRuneInString(text)
	switch {
	case strings.ContainsRune("“”„‟″«»", first):
		return fmt.Sprintf(`%c is a smart quote: use " instead`, first)
	case strings.ContainsRune("‘’‚‛′", first):
		return fmt.Sprintf("%c is a smart quote: use ' instead", first)
	case isOddBlank(first):
		return blankName(first) + ", which only looks like a space: use a regular space"
	}
	if name, value, ok := strings.Cut(text, ":"); ok && !strings.ContainsAny(name, " /") {
		if next, _ := utf8.DecodeRuneInString(value); isOddBlank(next) {
			return blankName(next) + " after the colon, which only looks like a space: use a regular space"
		}
	}
	return ""
}

// isOddBlank reports whether r looks like a blank or is invisible, and is not a blank in YAML.
func isOddBlank(r rune) bool {
	return r > 0x7f && unicode.IsSpace(r) || r >= 0x200b && r <= 0x200d || r == 0x2060 || r == 0xfeff
}

// blankName returns a name for r.
func blankName(r rune) string {
	if r == 0xa0 || r == 0x202f {
		return "a non-breaking space"
	}
	return fmt.Sprintf("the character U+%04X", r)
}
