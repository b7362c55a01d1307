package commands

import (
	"bytes"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// The bounds of a package under cmd.
const (
	maxMainLines    = 299
	maxPackageLines = 3500
	maxCycleFiles   = 25
)

// The command consists of packages that a reader can take in one at a time.
//
//test:race off
func TestPackagesStaySmall(t *testing.T) {
	t.Parallel()
	const module = "github.com/noriahq/noria"
	own, compiled := listPackages(t, module, "./cmd/...")
	own = slices.DeleteFunc(own, func(p listedPackage) bool { return !strings.HasPrefix(p.ImportPath, module+"/cmd/") })
	if len(own) < 2 {
		t.Fatalf("cmd has the packages %v", own)
	}
	for _, p := range own {
		most := maxPackageLines
		if p.Name == "main" {
			most = maxMainLines
		}
		lines, cycle := writtenLines(t, p.Dir), largestCycle(readSource(t, p, compiled).fileUses())
		t.Logf("%s: %d lines, largest cycle of %d files", p.ImportPath, lines, len(cycle))
		if lines > most {
			t.Errorf("%s has %d lines, want at most %d", p.ImportPath, lines, most)
		}
		if len(cycle) > maxCycleFiles {
			t.Errorf("%s has %d files that all depend on each other, want at most %d: %s", p.ImportPath, len(cycle), maxCycleFiles, cycle)
		}
	}
}

// A package that programs can import is kept for ever, so a new one is internal unless it is added to the record.
//
//test:race off
func TestPublicPackagesStay(t *testing.T) {
	t.Parallel()
	const module = "github.com/noriahq/noria"
	own, _ := listPackages(t, module, "./cmd/...")
	var public []string
	for _, p := range own {
		path := strings.TrimPrefix(p.ImportPath, module+"/")
		if p.Name != "main" && len(p.GoFiles) > 0 && !strings.HasPrefix(path, "e2e/") && !slices.Contains(strings.Split(path, "/"), "internal") {
			public = append(public, path)
		}
	}
	onlyGrows(t, "packages", public)
}

// A cycle has the files that reach each other, and none that only use them or are used by them.
func TestLargestCycle(t *testing.T) {
	uses := map[string][]string{"user": {"a", "x"}, "a": {"b"}, "b": {"c"}, "c": {"a", "leaf"}, "x": {"y"}, "y": {"x"}}
	if got, want := largestCycle(uses), []string{"a", "b", "c"}; !slices.Equal(got, want) {
		t.Errorf("the largest cycle is %q, want %q", got, want)
	}
}

// writtenLines counts the lines of the Go files in dir, for all systems, without tests and generated files.
func writtenLines(t *testing.T, dir string) (lines int) {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, "*.go"))
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		head, err := parser.ParseFile(token.NewFileSet(), path, text, parser.PackageClauseOnly|parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.HasSuffix(path, "_test.go") && !ast.IsGenerated(head) {
			lines += bytes.Count(text, []byte("\n"))
		}
	}
	return lines
}

// fileUses returns, for each file of the package, the files that declare the names it uses.
func (s *logSource) fileUses() map[string][]string {
	file := func(at token.Pos) string { return filepath.Base(s.positions.File(at).Name()) }
	uses := map[string][]string{}
	for name, declared := range s.info.Uses {
		if declared.Pkg() != s.types {
			continue
		}
		if from, to := file(name.Pos()), file(declared.Pos()); !slices.Contains(uses[from], to) {
			uses[from] = append(uses[from], to)
		}
	}
	return uses
}

// largestCycle returns the largest set of files in which each one uses all others, directly or not.
func largestCycle(uses map[string][]string) (largest []string) {
	reached := map[string][]string{}
	for from := range uses {
		all := []string{from}
		for i := 0; i < len(all); i++ {
			for _, to := range uses[all[i]] {
				if !slices.Contains(all, to) {
					all = append(all, to)
				}
			}
		}
		reached[from] = all
	}
	for _, from := range slices.Sorted(maps.Keys(reached)) {
		cycle := slices.DeleteFunc(slices.Clone(reached[from]), func(to string) bool { return !slices.Contains(reached[to], from) })
		if len(cycle) > len(largest) {
			largest = cycle
		}
	}
	return largest
}
