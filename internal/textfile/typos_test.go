package textfile

import "testing"

// Slip describes the likely typo in a YAML line, and returns its column.
func TestPastedCharacterTypos(t *testing.T) {
	for line, want := range map[string]string{
		"\ta: b":          "tab in indentation: YAML requires spaces, so replace each tab with two",
		"  \ta: b":        "tab in indentation: YAML requires spaces, so replace each tab with two",
		"\u00a0 a: b":     "a non-breaking space, which only looks like a space: use a regular space",
		"  \u3000a: b":    "the character U+3000, which only looks like a space: use a regular space",
		"  a:\u00a0b":     "a non-breaking space after the colon, which only looks like a space: use a regular space",
		"“a”: b":          `“ is a smart quote: use " instead`,
		"‘a’: b":          "‘ is a smart quote: use ' instead",
		"```yaml":         "this line is a Markdown code fence, not YAML: delete it",
		"~~~":             "this line is a Markdown code fence, not YAML: delete it",
		"  -\u00a0a: b":   "a non-breaking space, which only looks like a space: use a regular space",
		"- a:\u00a0b":     "a non-breaking space after the colon, which only looks like a space: use a regular space",
		"---":             "",
		"a: b\u00a0c":     "",
		"  a: b":          "",
		"  \t":            "",
		"":                "",
		"http://a:\u00a0": "",
	} {
		if got, _ := Slip(line); got != want {
			t.Errorf("%q: %q, want %q", line, got, want)
		}
	}
	if _, column := Slip("  \ta: b"); column != 3 {
		t.Errorf("the tab is in column %d, want 3", column)
	}
}
