package noriatest_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// docs returns a page of the manual.
func docs(t *testing.T, name string) string {
	t.Helper()
	page, err := os.ReadFile(filepath.Join("..", "..", "..", "docs", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(page)
}

// The blocks of Go in the page on testing are one file, and all its tests pass.
func TestTestingPage(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	var code string
	for _, block := range regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(docs(t, "tasks/testing.md"), -1) {
		code += block[1]
	}
	file := filepath.Join(t.TempDir(), "page_test.go")
	if err := os.WriteFile(file, []byte(code), 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := exec.CommandContext(t.Context(), "go", "test", "-v", file).CombinedOutput()
	if want := strings.Count(code, "\nfunc Test"); err != nil || want == 0 || strings.Count(string(out), "--- PASS") != want {
		t.Errorf("go test: %v, want %d tests that pass:\n%s", err, want, out)
	}
}

// Each package that the page on Go packages names exists.
func TestPackagesPage(t *testing.T) {
	t.Parallel()
	named := regexp.MustCompile("`((?:bucket|cluster|ring|transport)(?:/[a-z]+)*)`").FindAllStringSubmatch(docs(t,
		"reference/go-packages.md"), -1)
	if len(named) < 12 {
		t.Errorf("the page names %d packages, want 12 or more", len(named))
	}
	for _, name := range named {
		if files, _ := filepath.Glob(filepath.Join("..", "..", "..", name[1], "*.go")); len(files) == 0 {
			t.Errorf("there is no package %s", name[1])
		}
	}
}
