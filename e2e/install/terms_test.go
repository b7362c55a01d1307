package install

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// A reader who searches for one of the field's terms finds it in the page on that topic, and in that page's row of the index.
func TestSearchTerms(t *testing.T) {
	read := func(page string) string {
		text, err := os.ReadFile(filepath.Join(root(t), "docs", page))
		if err != nil {
			t.Fatal(err)
		}
		return strings.ToLower(string(text))
	}
	const readme = "../README.md"
	for page, terms := range map[string][]string{
		readme:                          {"distributed", "rate limiting", "peer-to-peer", "llm"},
		"start/try.md":                  {"quick start"},
		"tasks/from-envoy-ratelimit.md": {"migration"},
		"tasks/from-gubernator.md":      {"migration"},
		"tasks/operating.md":            {"persistence", "monitoring"},
		"tasks/sizing.md":               {"cpu"},
		"tasks/troubleshooting.md":      {"troubleshooting"},
		"tasks/tuning.md":               {"load shedding"},
		"reference/limits.md":           {"fail open", "fail closed"},
		"reference/llm-metering.md":     {"llm"},
		"reference/policy.md":           {"dry run", "hot reload"},
		"reference/security.md":         {"mtls"},
		"background/comparison.md":      {"performance", "throughput"},
		"background/failures.md":        {"failover", "quorum", "split brain", "high availability"},
	} {
		row := regexp.MustCompile(`(?m)^\|.*` + regexp.QuoteMeta(page) + `.*`).FindString(read("README.md"))
		for _, term := range terms {
			if !strings.Contains(read(page), term) || page != readme && !strings.Contains(row, term) {
				t.Errorf("%q is missing from %s, or from its row in the index: %q", term, page, row)
			}
		}
	}
}
