package cost

import (
	"flag"
	"os"
	"regexp"
	"testing"

	"github.com/google/go-cmp/cmp"
)

var update = flag.Bool("update", false, "rewrite the generated tables in the manual")

func TestManualTablesMatchModel(t *testing.T) {
	left := tables()
	checkPage(t, "README.md", left)
	checkPage(t, "../../docs/tasks/sizing.md", left)
	for name := range left {
		t.Errorf("no page has the table %q", name)
	}
}

// checkPage compares or updates the generated tables of page, and deletes them from left.
func checkPage(t *testing.T, page string, left map[string]string) {
	t.Helper()
	b, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	place := regexp.MustCompile(`(?s)<!-- table (\w+) -->\n.*?<!-- end -->`)
	want := place.ReplaceAllStringFunc(string(b), func(old string) string {
		name := place.FindStringSubmatch(old)[1]
		made, ok := left[name]
		if !ok {
			t.Errorf("%s: table %q is unknown or duplicated", page, name)
		}
		delete(left, name)
		return "<!-- table " + name + " -->\n" + made + "<!-- end -->"
	})
	if *update {
		if err := os.WriteFile(page, []byte(want), 0o600); err != nil {
			t.Fatal(err)
		}
		return
	}
	if diff := cmp.Diff(string(b), want); diff != "" {
		t.Errorf("%s differs from the model; -update rewrites it (-page +model):\n%s", page, diff)
	}
}
