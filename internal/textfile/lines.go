package textfile

import (
	"regexp"
	"strings"
)

// LineSlip describes a typo in lines[at] and its 1-based column, or returns "". It extends Slip by
// comparing neighboring lines. Use it only where a parser failed, because some typos are valid YAML
// elsewhere.
func LineSlip(lines []string, at int) (what string, column int) {
	line := lines[at]
	if what, column = Slip(line); what != "" {
		return what, column
	}
	column = indentOf(line) + 1
	text := strings.TrimSpace(line)
	above, below := nearestLine(lines, at, -1), nearestLine(lines, at, 1)
	switch {
	case text == "" || text[0] == '#':
		return "", 0
	case ColonSlip(text) != "":
		return ColonSlip(text), column
	case bareVariable.MatchString(text):
		return "${NAME} is not expanded here, and must be quoted inside { } or [ ]", column
	case bareName.MatchString(text) && below >= 0 && indentOf(lines[below]) > indentOf(line):
		return "missing colon after this name", column
	case above >= 0 && field.MatchString(text) && isMisaligned(lines[:above+1], indentOf(line)):
		return "inconsistent indentation: indent this name by the same number of spaces as those above it", column
	}
	return "", 0
}

var (
	// badSeparator matches a name followed by a colon without a space, or by a substitute for the colon.
	badSeparator = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9_-]*(:[^\s:/]|\s*：|\s*=)`)

	// bareVariable matches ${ without quotes within brackets.
	bareVariable = regexp.MustCompile(`[{\[][^"'#]*\$\{`)

	bareName = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9_-]*$`)

	field = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9_-]*:(\s|$)`)

	fieldWithValue = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9_-]*:\s+[^\s#|>&]`)
)

// ColonSlip describes a typo in the separator after text's leading name, or returns "".
func ColonSlip(text string) string {
	found := badSeparator.FindStringSubmatch(text)
	switch {
	case found == nil:
		return ""
	case found[1][0] == ':':
		return "missing space after the colon: use NAME: VALUE"
	}
	return strings.TrimSpace(found[1]) + " is not a colon: use NAME: VALUE"
}

// nearestLine returns the next line with content in direction step (1 or -1), or -1.
func nearestLine(lines []string, at, step int) int {
	for at += step; at >= 0 && at < len(lines); at += step {
		if text := strings.TrimSpace(lines[at]); text != "" && text[0] != '#' {
			return at
		}
	}
	return -1
}

// isMisaligned reports whether a name neither lines up with an earlier one nor nests under a
// valueless one. above must end with a content line.
func isMisaligned(above []string, indent int) bool {
	last := above[len(above)-1]
	if indentOf(last) < indent {
		return fieldWithValue.MatchString(strings.TrimSpace(last))
	}
	for i := len(above) - 1; i >= 0; i = nearestLine(above, i, -1) {
		if have := indentOf(above[i]); have <= indent {
			return have < indent
		}
	}
	return true
}

func indentOf(line string) int { return len(line) - len(strings.TrimLeft(line, " ")) }
