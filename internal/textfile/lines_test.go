package textfile

import (
	"strings"
	"testing"
)

// LineSlip describes the likely typo in a YAML line, using the lines around it.
// << marks the line at which the parser failed.
func TestTyposInContext(t *testing.T) {
	const blank, misaligned = "missing space after the colon: use NAME: VALUE", "inconsistent indentation: indent this name by the same number of spaces as those above it"
	for text, want := range map[string]string{
		"a:\n  b: 1\nc:2 <<":             blank,
		"a:{b: 1} <<":                    blank,
		"a=1 <<":                         "= is not a colon: use NAME: VALUE",
		"a = 1 <<":                       "= is not a colon: use NAME: VALUE",
		"a： 1 <<":                        "： is not a colon: use NAME: VALUE",
		"a <<\n  b: 1":                   "missing colon after this name",
		"a:\n   b: 1\n  c: 2 <<":         misaligned,
		"a:\n  b: 1\n\n    c: 2 <<":      misaligned,
		"a:\n  b:\n    c: 1\n   d: 2 <<": misaligned,
		"“a”: 1 <<":                      `“ is a smart quote: use " instead`,

		"a: 1 <<":                        "",
		"http://a <<":                    "",
		"10.0.0.1:7946 <<":               "",
		"# a:1 <<":                       "",
		" <<":                            "",
		"a:\n  b: 1\n  c: 2 <<":          "",
		"a:\n  b:\n    c: 1\n  d: 2 <<":  "",
		"a:\n  b:\n    c: 1\nd: 2 <<":    "",
		"a:\n  b: |\n    c\n    d: 2 <<": "",
		"a:\n  # x\n  b: 1 <<":           "",
	} {
		lines, at := strings.Split(text, "\n"), 0
		for i, line := range lines {
			if marked, ok := strings.CutSuffix(line, " <<"); ok {
				lines[i], at = marked, i
			}
		}
		if got, _ := LineSlip(lines, at); got != want {
			t.Errorf("%s: %q, want %q", text, got, want)
		}
	}
}
