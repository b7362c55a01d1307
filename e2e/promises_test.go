package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
)

func readGuaranteesPage(t *testing.T) (page, root string) {
	t.Helper()
	root, err := harness.Root()
	if err != nil {
		t.Fatal(err)
	}
	b, err := os.ReadFile(filepath.Join(root, "docs", "background", "promises.md"))
	if err != nil {
		t.Fatal(err)
	}
	return string(b), root
}

// Each guarantee has a row in the manual and tests in testdata/promise-tests.txt, and they all exist.
func TestPromisesHaveTests(t *testing.T) {
	page, root := readGuaranteesPage(t)
	tests, err := os.ReadFile(filepath.Join("testdata", "promise-tests.txt"))
	if err != nil {
		t.Fatal(err)
	}
	named := regexp.MustCompile("`([a-z0-9/]+)\\.(Test\\w+)`")
	for n := 1; n <= 16; n++ {
		if !regexp.MustCompile(fmt.Sprintf(`(?m)^\| %d \| [^|]+\| [^|]+\|$`, n)).MatchString(page) {
			t.Errorf("guarantee %d has no row in the manual", n)
		}
		if !regexp.MustCompile(fmt.Sprintf(`(?m)^%d\. %s`, n, named)).Match(tests) {
			t.Errorf("guarantee %d has no test", n)
		}
	}
	for _, m := range named.FindAllStringSubmatch(page+string(tests), -1) {
		if !hasTest(t, filepath.Join(root, m[1]), m[2]) {
			t.Errorf("%s guards a guarantee, and is not in %s", m[2], m[1])
		}
	}
	if hasTest(t, filepath.Join(root, "e2e"), "TestNoSuchThing") {
		t.Error("a test that does not exist is found: the check above finds nothing")
	}
}

func hasTest(t *testing.T, dir, name string) bool {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		b, err := os.ReadFile(f)
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(string(b), "\nfunc "+name+"(") {
			return true
		}
	}
	return false
}
