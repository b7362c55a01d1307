// Package compat_test compares the exported Go API of the main module with that of the last release.
//
// It runs the apidiff command, because the library would add requirements to go.mod, which embedders inherit.
// E2E_APIDIFF is the absolute path of the command. Without it, the tests search PATH.
package compat_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/e2e/harness"
)

const module = "github.com/noriahq/noria"

const lastRelease = "d8c31b6a"

// Since the last release, the API has exactly the incompatible changes in testdata, and none is to a name that the
// manual of that release shows. There is no -update flag, because each change needs that judgment.
func TestAPIOfLastRelease(t *testing.T) {
	testtier.Slow(t)
	tool := findAPIDiff(t)
	root, err := harness.Root()
	must(t, err)
	trackSources(t, root)
	hash := harness.Commit(lastRelease)
	if hash == "" {
		testtier.Missing(t, "this checkout lacks release %s: use a Git clone with full history (git fetch --unshallow)", lastRelease)
	}
	got := tool.incompatibleChanges(t, tool.exportCommit(t, root, hash), tool.export(t, root))
	if diff := cmp.Diff(recordedChanges(t, "undocumented.txt"), got); diff != "" {
		t.Errorf("incompatible changes (-recorded +found); undo a new one, or record it if the manual does not show the name:\n%s", diff)
	}
	manual := run(t, root, "git", "grep", "-h", "", hash, "--", "README.md", "docs")
	for _, change := range got {
		name, _, _ := strings.Cut(change, ":")
		if shown := regexp.MustCompile("[.`]" + regexp.QuoteMeta(name[strings.LastIndex(name, ".")+1:]) + `\b`); shown.MatchString(manual) {
			t.Errorf("undo this change to a name that the manual shows: %s", change)
		}
	}
}

// The comparison reports each planted break, and ignores additions and internal packages.
func TestPlantedAPIBreaks(t *testing.T) {
	testtier.Slow(t)
	tool := findAPIDiff(t)
	before := tool.export(t, writeModule(t, map[string]string{
		"kept":            "const Max = 1; type Key struct{ Name string }; func Take(int) {}; func Gone() {}",
		"gone":            "func Take() {}",
		"internal/hidden": "func Gone() {}",
	}))
	after := tool.export(t, writeModule(t, map[string]string{
		"kept":            "const Max = 2; type Key struct{ Name string; parts []int }; func Take(int64) {}; func Added() {}",
		"internal/hidden": "",
	}))
	want := []string{
		"./kept.Gone: removed",
		"./kept.Key: old is comparable, new is not",
		"./kept.Max: value changed from 1 to 2",
		"./kept.Take: changed from func(int) to func(int64)",
		"package " + module + "/gone: removed",
	}
	if diff := cmp.Diff(want, tool.incompatibleChanges(t, before, after)); diff != "" {
		t.Errorf("incompatible changes (-want +got):\n%s", diff)
	}
}

// writeModule creates a module with the given declarations in each package, and returns its directory.
func writeModule(t *testing.T, packages map[string]string) string {
	t.Helper()
	root := t.TempDir()
	must(t, os.WriteFile(filepath.Join(root, "go.mod"), []byte("module "+module+"\n\ngo 1.27.0\n"), 0o644))
	for path, declarations := range packages {
		dir := filepath.Join(root, path)
		must(t, os.MkdirAll(dir, 0o755))
		must(t, os.WriteFile(filepath.Join(dir, "api.go"), []byte("package "+filepath.Base(dir)+"\n"+declarations), 0o644))
	}
	return root
}

// recordedChanges returns the changes listed in a testdata file.
func recordedChanges(t *testing.T, name string) []string {
	t.Helper()
	report, err := os.ReadFile(filepath.Join("testdata", name))
	must(t, err)
	return parseReport(string(report))
}

// trackSources lists each source directory, so that an edit invalidates the cached test result. The go command tracks
// the files that a test opens, but not those that its child processes open.
func trackSources(t *testing.T, root string) {
	t.Helper()
	must(t, fs.WalkDir(os.DirFS(root), ".", func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && path != "." &&
			(strings.HasPrefix(d.Name(), ".") || d.Name() == "testdata" || path == "e2e/artifacts") {
			return fs.SkipDir
		}
		return err
	}))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
