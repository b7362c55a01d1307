package manual

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

func TestMain(m *testing.M) {
	if os.Getenv("TEST_TIER") == "" { // the quick tier needs no binary
		os.Exit(m.Run())
	}
	os.Exit(harness.Main(m))
}

const reference = "../../docs/reference/"

func read(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func write(t *testing.T, dir, name, text string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// readSurface returns the words of each line of a golden file that cmd/noria's tests keep current.
func readSurface(t *testing.T, name string) (lines [][]string) {
	t.Helper()
	for line := range strings.Lines(read(t, "../../cmd/noria/testdata/surface/"+name)) {
		lines = append(lines, strings.Fields(line))
	}
	return lines
}

// noria runs the binary with an empty environment, and returns its output. The command must succeed.
func noria(t *testing.T, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), harness.Build(t), args...)
	cmd.Env = []string{}
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("noria %q: %v\n%s", args, err, out)
	}
	return string(out)
}

// findAll returns the first group of each match of pattern in text.
func findAll(pattern, text string) (all []string) {
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		all = append(all, m[1])
	}
	return all
}

// wantSame fails unless the names in a page are those of the product.
func wantSame(t *testing.T, page string, shown, actual []string) {
	t.Helper()
	if len(actual) == 0 {
		t.Fatalf("found nothing to compare %s with", page)
	}
	for _, name := range actual {
		if !slices.Contains(shown, name) {
			t.Errorf("%s lacks %s", page, name)
		}
	}
	for _, name := range shown {
		if !slices.Contains(actual, name) {
			t.Errorf("%s has %s, which the product does not have", page, name)
		}
	}
}

// The policy's page shows a valid key file, with the fields that its table lists.
func TestKeyFile(t *testing.T) {
	testtier.Process(t)
	t.Parallel()
	_, section, _ := strings.Cut(read(t, reference+"policy.md"), "### The key file\n")
	section, _, _ = strings.Cut(section, "\n### ")
	example, dir := findAll("(?s)```yaml\n(.*?)```", section)[0], t.TempDir()
	write(t, dir, "keys.yaml", example)
	noria(t, "config", "check", write(t, dir, "noria.yaml", "identities: {keys: {file: keys.yaml}}\n"))
	wantSame(t, "the table of the key file", findAll("(?m)^\\| `(\\w+)`", section), findAll(`(?m)^  [- ] (\w+):`, example))
}
