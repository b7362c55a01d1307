package policy

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// Thresholds are the percentages of a quota that trigger an alert. Warnings returns a policy's lint
// warnings.

func TestThresholdsAreSorted(t *testing.T) {
	const text = "limits: {a: {tiers: {free: 1/s, pro: quota 9 per day}, thresholds: %s}}"
	p := mustParse(t, fmt.Sprintf(text, "[100%, 80 %, 100%]"), nil)
	if got := p.Limits[0].Thresholds; !slices.Equal(got, []int{80, 100}) {
		t.Errorf("the thresholds are %v, want 80 and 100", got)
	}
	if p.Hash != mustParse(t, fmt.Sprintf(text, "[80%, 100%]"), nil).Hash {
		t.Error("the order of thresholds changes the hash")
	}
}

func TestBadThresholds(t *testing.T) {
	for text, want := range map[string]string{
		"limits: {a: {limit: quota 9, thresholds: [80]}}":                    "such as 80%",
		"limits: {a: {limit: quota 9, thresholds: [0%]}}":                    "from 1% to 100%",
		"limits: {a: {limit: quota 9, thresholds: [101%]}}":                  "from 1% to 100%",
		"limits: {a: {limit: 9/s, thresholds: [80%]}}":                       "require a quota or a window",
		"limits: {a: {unit: concurrency, limit: 9, thresholds: [80%]}}":      "require a quota or a window",
		"limits: {a: {limit: sliding 9 per 1h, thresholds: [80%]}}":          "a sliding window has no periods",
		"webhook: {secret: {env: A}}":                                        "requires url",
		"webhook: {url: 'http://a'}":                                         "either secret",
		"webhook: {url: 'http://a', secret: {env: A, file: b}}":              "either secret",
		"webhook: {url: 'http://a', secret: whsec_hidden}":                   "such as {env: NAME}",
		"webhook: {url: 'http://a', secret: {env: whsec_hidden}}":            "environment variable name",
		"webhook: {url: 'http://me:hidden@a/?key=hidden', secret: {env: A}}": "remove the username",
	} {
		if _, err := Parse("a.yaml", []byte(text), nil); err == nil || !strings.Contains(err.Error(), want) ||
			strings.Contains(err.Error(), "hidden") {
			t.Errorf("%s: %v, want an error with %q and without secrets", text, err, want)
		}
	}
}

func TestThresholdsWithoutEffect(t *testing.T) {
	for text, want := range map[string]string{
		"webhook: {url: 'http://a', secret: {env: A}}":                                 "the webhook is never called",
		"limits: {a: {limit: quota 9, thresholds: [80%]}}\nroutes: {r: {limits: [a]}}": "only the gateway reports",
	} {
		if got := strings.Join(mustParse(t, text, nil).Warnings(), "\n"); !strings.Contains(got, want) {
			t.Errorf("%s warns %q, want %q", text, got, want)
		}
	}
}
