package textfile

import (
	"regexp"
	"strings"
)

// LineSlip describes the mistake in lines[at], or returns "" if it finds none. It finds the mistakes that Slip finds,
// and others by comparing the line with its neighbors. column is the position in the line, from 1. Use it only for a
// line at which a parser has failed, because some of the mistakes are valid YAML elsewhere.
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
	case above >= 0 && field.MatchString(text) && isAskew(lines[:above+1], indentOf(line)):
		return "inconsistent indentation: indent this name by the same number of spaces as those above it", column
	}
	return "", 0
}

var (
	// glued matches a name with a value directly after its colon, or with another character in place of the colon.
	glued = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9_-]*(:[^\s:/]|\s*：|\s*=)`)

	// bareVariable matches ${ without quotes within brackets.
	bareVariable = regexp.MustCompile(`[{\[][^"'#]*\$\{`)

	// bareName matches a name alone.
	bareName = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9_-]*$`)

	// field matches a name with its colon.
	field = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9_-]*:(\s|$)`)

	// valued matches a name with a value on the same line.
	valued = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9_-]*:\s+[^\s#|>&]`)
)

// ColonSlip describes the mistake between the name at the start of text and its value, or returns "" if there is none.
func ColonSlip(text string) string {
	found := glued.FindStringSubmatch(text)
	switch {
	case found == nil:
		return ""
	case found[1][0] == ':':
		return "missing space after the colon: use NAME: VALUE"
	}
	return strings.TrimSpace(found[1]) + " is not a colon: use NAME: VALUE"
}

// nearestLine returns the index of the nearest line with content, or -1. The argument step is -1 to search upwards from
// lines[at], and 1 to search downwards.
func nearestLine(lines []string, at, step int) int {
	for at += step; at >= 0 && at < len(lines); at += step {
		if text := strings.TrimSpace(lines[at]); text != "" && text[0] != '#' {
			return at
		}
	}
	return -1
}

// isAskew reports whether a name with the given indentation is misaligned. A name must line up with an earlier name, or
// be indented below a name without a value. The first argument has the earlier lines, up to the last one with content.
func isAskew(above []string, indent int) bool {
	last := above[len(above)-1]
	if indentOf(last) < indent {
		return valued.MatchString(strings.TrimSpace(last))
	}
	for i := len(above) - 1; i >= 0; i = nearestLine(above, i, -1) {
		if have := indentOf(above[i]); have <= indent {
			return have < indent
		}
	}
	return true
}

// indentOf returns the number of blanks at the start of line.
func indentOf(line string) int { return len(line) - len(strings.TrimLeft(line, " ")) }
