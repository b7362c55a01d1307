package denials

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// plantedBugs has, by name, a statement to insert into denials.go before the given text.
var plantedBugs = map[string]struct{ before, statement string }{
	"doubles the lifetime":       {"e.permits.Store(1)", "e.until += bucket.Instant(wait)"},
	"ignores invalidation":       {"s.invalidatedAt = now + 1", "return"},
	"ignores a change of holder": {"if holder != e.holder", "return true"},
}

func TestCacheTestsFindPlantedBugs(t *testing.T) {
	testtier.Slow(t)
	findPlantedBugs(t, ".", "TestCachedDenialMatchesHolder|TestDenialEndsWhenItMayBeStale")
}

func TestClusterTestsFindPlantedBugs(t *testing.T) {
	testtier.Long(t)
	findPlantedBugs(t, "../..", "TestDenialNeverWrong|TestFailoverDropsCachedDenial")
}

// findPlantedBugs checks that the given tests of pkg pass without a bug, and fail with each.
func findPlantedBugs(t *testing.T, pkg, tests string) {
	binary := filepath.Join(t.TempDir(), "planted.exe")
	build := exec.CommandContext(t.Context(), "go", "test", "-c", "-vet=off", "-overlay", writeOverlay(t), "-o", binary, pkg)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v:\n%s", err, out)
	}
	run := func(bug string) ([]byte, error) {
		cmd := exec.CommandContext(t.Context(), binary, "-test.failfast", "-test.run", tests)
		cmd.Env = append(os.Environ(), "TEST_TIER=slow", "PLANTED_BUG="+bug)
		return cmd.CombinedOutput()
	}
	if out, err := run(""); err != nil {
		t.Fatalf("without a bug: %v:\n%s", err, out)
	}
	for name := range plantedBugs {
		if _, err := run(name); err == nil {
			t.Errorf("no test fails if the cache %s", name)
		}
	}
}

// writeOverlay returns a file for go build -overlay. In that build, PLANTED_BUG selects a bug.
func writeOverlay(t *testing.T) string {
	original := must(filepath.Abs("denials.go"))
	source := strings.Replace(string(must(os.ReadFile(original))), "import (", `import ("os"`, 1)
	for name, bug := range plantedBugs {
		if n := strings.Count(source, bug.before); n != 1 {
			t.Fatalf("denials.go has %q %d times, want once", bug.before, n)
		}
		source = strings.Replace(source, bug.before, fmt.Sprintf(`if os.Getenv("PLANTED_BUG") == %q { %s }; %s`, name, bug.statement, bug.before), 1)
	}
	edited, overlay := filepath.Join(t.TempDir(), "denials.go"), filepath.Join(t.TempDir(), "overlay.json")
	replace := must(json.Marshal(map[string]any{"Replace": map[string]string{original: edited}}))
	if err := errors.Join(os.WriteFile(edited, []byte(source), 0o600), os.WriteFile(overlay, replace, 0o600)); err != nil {
		t.Fatal(err)
	}
	return overlay
}
