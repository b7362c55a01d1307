package commands

import (
	"bytes"
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/cmd/noria/internal/clitest"
)

// The bounds of a package under cmd.
const (
	maxMainLines    = 299
	maxPackageLines = 3500
	maxCycleFiles   = 25
)

// maxExchangeMethods bounds the gateway's exchange, to which every route kind is tempted to add.
const maxExchangeMethods = 60

// The record in testdata/sizes.txt has what exceeds these sizes. Lines are rounded up, so that most commits do not change it.
const (
	largePackageLines = 2000
	linesStep         = 500
	largeTypeMethods  = 40
	largeCycleFiles   = 10
)

// The repository consists of packages that a reader can take in one at a time, and the growth of a large package, type or file
// cycle is a visible change of the record. Also, no port relies on a method of the node that wrappers may drop.
func TestStructure(t *testing.T) {
	testtier.SkipUnderRace(t)
	t.Parallel()
	const module = "github.com/noriahq/noria"
	own, compiled := listPackages(t, module, "./cmd/...", "./e2e/...")
	lookup := func(path, name string) types.Type {
		p, err := compiled.Import(module + "/" + path)
		if err != nil {
			t.Fatal(err)
		}
		return p.Scope().Lookup(name).Type()
	}
	node, required := types.NewPointer(lookup("cluster", "Node")), lookup("transport/internal/capability", "Node")
	var record []string
	for _, p := range append(own, unlistedPackages(t, module, own)...) {
		path, source := strings.TrimPrefix(p.ImportPath, module+"/"), readSource(t, p, compiled)
		record = append(record, checkSizes(t, path, writtenLines(t, p.Dir), source)...)
		for at, asserted := range source.assertedInterfaces() {
			if strings.HasPrefix(path, "transport/") && types.Implements(node, asserted) && !types.Implements(required, asserted) {
				t.Errorf("%s: a wrapper of the node may lack %s; add it to capability.Node", at, asserted)
			}
		}
	}
	slices.Sort(record)
	clitest.Golden(t, "sizes.txt", strings.Join(record, "\n")+"\n")
}

// checkSizes enforces the bounds of the package at path, and returns its lines of the record.
func checkSizes(t *testing.T, path string, lines int, source *logSource) (record []string) {
	t.Helper()
	cycle, methods := largestCycle(source.fileUses()), methodCounts(source.types)
	if strings.HasPrefix(path, "cmd/") {
		most := maxPackageLines
		if source.types.Name() == "main" {
			most = maxMainLines
		}
		if lines > most {
			t.Errorf("%s has %d lines, expected at most %d", path, lines, most)
		}
		if len(cycle) > maxCycleFiles {
			t.Errorf("%s has %d files that all depend on each other, expected at most %d: %s", path, len(cycle), maxCycleFiles, cycle)
		}
	}
	if n := methods["exchange"]; path == "transport/gateway" && (n == 0 || n > maxExchangeMethods) {
		t.Errorf("%s.exchange has %d methods, expected 1 to %d", path, n, maxExchangeMethods)
	}
	if lines > largePackageLines {
		t.Logf("%s: %d lines", path, lines)
		record = append(record, fmt.Sprintf("package %s: up to %d lines", path, (lines+linesStep-1)/linesStep*linesStep))
	}
	if len(cycle) > largeCycleFiles {
		record = append(record, fmt.Sprintf("cycle %s: %d files", path, len(cycle)))
	}
	for name, n := range methods {
		if n > largeTypeMethods {
			record = append(record, fmt.Sprintf("type %s.%s: %d methods", path, name, n))
		}
	}
	return record
}

// unlistedPackages returns the repository's packages that listed lacks: those of nested modules, whose dependencies take minutes to build.
func unlistedPackages(t *testing.T, module string, listed []listedPackage) (others []listedPackage) {
	t.Helper()
	const root = "../../../.."
	err := fs.WalkDir(os.DirFS(root), ".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil || !d.IsDir() || path == ".":
			return err
		case strings.HasPrefix(d.Name(), ".") || d.Name() == "testdata" || d.Name() == "node_modules":
			return fs.SkipDir
		case !slices.ContainsFunc(listed, func(p listedPackage) bool { return p.ImportPath == module+"/"+path }):
			if p, _ := build.ImportDir(filepath.Join(root, path), 0); len(p.GoFiles) > 0 { // most directories have no package
				others = append(others, listedPackage{ImportPath: module + "/" + path, Dir: p.Dir, GoFiles: p.GoFiles, unbuilt: true})
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return others
}

// methodCounts returns, for each type of p, the number of methods that p can call, including those of embedded types.
func methodCounts(p *types.Package) map[string]int {
	counts := map[string]int{}
	for _, name := range p.Scope().Names() {
		if declared, ok := p.Scope().Lookup(name).(*types.TypeName); ok && !declared.IsAlias() {
			for m := range types.NewMethodSet(types.NewPointer(declared.Type())).Methods() {
				if m.Obj().Exported() || m.Obj().Pkg() == p {
					counts[name]++
				}
			}
		}
	}
	return counts
}

// assertedInterfaces returns the interfaces of the package's type assertions, by position.
func (s *logSource) assertedInterfaces() map[token.Position]*types.Interface {
	all := map[token.Position]*types.Interface{}
	for e := range s.info.Types {
		if assertion, ok := e.(*ast.TypeAssertExpr); ok && assertion.Type != nil {
			if asserted, ok := s.info.TypeOf(assertion.Type).Underlying().(*types.Interface); ok {
				all[s.positions.Position(e.Pos())] = asserted
			}
		}
	}
	return all
}

// A package that programs can import is kept for ever, so a new one is internal unless it is added to the record.
func TestPublicPackagesStay(t *testing.T) {
	testtier.SkipUnderRace(t)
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
