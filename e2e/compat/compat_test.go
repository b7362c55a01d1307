// Package compat_test compares the exported Go API of the main module with that of each release.
//
// It runs the apidiff command, because the library would add requirements to go.mod, which embedders inherit.
// E2E_APIDIFF is the absolute path of the command. Without it, the tests search PATH.
package compat_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/e2e/harness"
)

const module = "github.com/noriahq/noria"

// The API has no incompatible change since the last release. There is no -update flag: undo a new change instead of
// recording it.
func TestAPIOfLastRelease(t *testing.T) {
	testtier.Slow(t)
	compareAPI(t, release{commit: "39e4be8f"})
}

// The API has no incompatible change since fa8e2f1a or a later release. Since an older one, it has exactly the changes in
// testdata, which a later release already shipped.
//
// Release af89e55 is not compared. Many of its types have moved to other packages and left aliases, and apidiff wrongly
// reports every use of such a type.
func TestAPIOfOlderReleases(t *testing.T) {
	testtier.Long(t)
	compareAPI(t,
		release{commit: "9bddbda6"},
		release{commit: "eb1c8a70"},
		release{commit: "fa8e2f1a"},
		release{commit: "2ec3bfc9", want: recordedChanges(t, "2ec3bfc9.txt")},
	)
}

type release struct {
	commit string
	want   []string // the incompatible changes since commit
}

func compareAPI(t *testing.T, releases ...release) {
	t.Helper()
	tool := findAPIDiff(t)
	root, err := harness.Root()
	must(t, err)
	trackSources(t, root)
	current := tool.export(t, root)
	for _, release := range releases {
		t.Run(release.commit, func(t *testing.T) {
			hash := harness.Commit(release.commit)
			if hash == "" {
				testtier.Missing(t,
					"this checkout lacks release %s: use a Git clone with full history (git fetch --unshallow)", release.commit)
			}
			got := tool.incompatibleChanges(t, tool.exportCommit(t, root, hash), current)
			for _, change := range got {
				if !slices.Contains(release.want, change) {
					t.Errorf("undo this incompatible change: %s", change)
				}
			}
			for _, change := range release.want {
				if !slices.Contains(got, change) {
					t.Errorf("apidiff does not report this change, so remove it from testdata and the upgrade guide: %s", change)
				}
			}
		})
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
