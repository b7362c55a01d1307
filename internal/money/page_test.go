package money

import (
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// The manual's example calls cost what it says, and it lists every usage kind.
func TestPricesPage(t *testing.T) {
	text, err := os.ReadFile("../../docs/reference/prices.md")
	if err != nil {
		t.Fatal(err)
	}
	page := string(text)
	prices := mustParse(t, regexp.MustCompile("(?s)```yaml\n(.*?)```").FindStringSubmatch(page)[1])
	calls := regexp.MustCompile("(?m)^\\| `(\\S+)` \\| (?:`(\\w+)` )?\\| (.*) \\| ([0-9.]+) \\|$").FindAllStringSubmatch(page, -1)
	if len(calls) < 7 {
		t.Fatalf("the page has the calls %q", calls)
	}
	for _, call := range calls {
		var used Counts
		for k := range Kinds {
			if count := regexp.MustCompile(`\b` + k.String() + ` (\d+)`).FindStringSubmatch(call[3]); count != nil {
				used[k], _ = strconv.ParseInt(count[1], 10, 64)
			}
		}
		price, _ := prices.Of(call[1])
		w := price.Weights(used.InputTokens(), call[2])
		if got := Format(w.Cost(&used)); got != call[4] {
			t.Errorf("%s costs %s", call[0], got)
		}
	}
	for k := range Kinds {
		if !strings.Contains(page, "\n| `"+k.String()+"` |") {
			t.Errorf("the page has no row for %s", k)
		}
	}
}
