package textfile

import "testing"

// Slip describes characters that editors and web pages insert into YAML, and the correction.
func TestSlip(t *testing.T) {
	for line, want := range map[string]string{
		"\ta: b":          "a tab before the text: YAML wants blanks there, so type two for each tab",
		"  \ta: b":        "a tab before the text: YAML wants blanks there, so type two for each tab",
		"\u00a0 a: b":     "a no-break space, which only looks like a blank: type a blank instead",
		"  \u3000a: b":    "the character U+3000, which only looks like a blank: type a blank instead",
		"  a:\u00a0b":     "a no-break space behind the colon, which only looks like a blank: type a blank instead",
		"“a”: b":          `“ is a quote of a word processor: type " instead`,
		"‘a’: b":          "‘ is a quote of a word processor: type ' instead",
		"```yaml":         "this line marks code in Markdown and is no YAML: delete it",
		"~~~":             "this line marks code in Markdown and is no YAML: delete it",
		"  -\u00a0a: b":   "a no-break space, which only looks like a blank: type a blank instead",
		"- a:\u00a0b":     "a no-break space behind the colon, which only looks like a blank: type a blank instead",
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
