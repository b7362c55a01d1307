package policy

import (
	"fmt"
	"strings"
	"testing"
)

func TestUnquotedNegationSuggestsQuotes(t *testing.T) {
	for _, when := range []string{
		`!identity.anonymous`, `!(path == "/a")`, `!path.startsWith("/a")`, `!has(header.a) && true`, `!["a", "b"].exists(n, n == path)`,
	} {
		for _, form := range []string{
			"limits:\n  l:\n    limit: 1/s\n    when: %s\n", "limits:\n  l:\n    when: %s\n    limit: 1/s\n",
			"limits:\n  l: {limit: 1/s, when: %s}\n",
		} {
			text := fmt.Sprintf(form, when)
			if _, err := Parse("noria.yaml", []byte(text), nil); err == nil ||
				!strings.Contains(err.Error(), "quote values that start with !") {
				t.Errorf("%s: %v, want a hint at quotes", text, err)
			}
		}
	}
}

func TestConditionErrorsRedactLiterals(t *testing.T) {
	for _, when := range []string{
		`header["A"] = "hunter2"`, `header["A"] == "hunter2`, `header["A"] == 'hunter2`, `header["A"] "hunter2"`, `headr["A"] == 'hunter2'`,
		`header["A"] == "a\"hunter2" &&`, `header["A"] == "hunter2\q"`, `header."hunter2"`,
	} {
		_, err := Parse("noria.yaml", fmt.Appendf(nil, "limits: {l: {limit: 1/s, when: %q}}", when), nil)
		if err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v, want an error without the text", when, err)
		}
	}
}
