package textfile

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Slip describes a typo at the start of line and its 1-based column, or returns "". It detects
// characters inserted by editors, word processors and web pages.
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
	case isSpaceLookalike(first):
		return blankName(first) + ", which only looks like a space: use a regular space"
	}
	if name, value, ok := strings.Cut(text, ":"); ok && !strings.ContainsAny(name, " /") {
		if next, _ := utf8.DecodeRuneInString(value); isSpaceLookalike(next) {
			return blankName(next) + " after the colon, which only looks like a space: use a regular space"
		}
	}
	return ""
}

// isSpaceLookalike reports whether r is blank or invisible but not YAML whitespace.
func isSpaceLookalike(r rune) bool {
	return r > 0x7f && unicode.IsSpace(r) || r >= 0x200b && r <= 0x200d || r == 0x2060 || r == 0xfeff
}

func blankName(r rune) string {
	if r == 0xa0 || r == 0x202f {
		return "a non-breaking space"
	}
	return fmt.Sprintf("the character U+%04X", r)
}
