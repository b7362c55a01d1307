// Package contract_test checks names.txt, the list of the Go names that users may rely on.
package contract_test

import (
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
)

const (
	module = "github.com/noriahq/noria/"
	root   = "../.."
)

// A source type-checks this repository's packages without compiling them. It leaves the types of
// other modules invalid, and ignores the resulting errors, which is much faster than loading them.
type source struct {
	files    *token.FileSet
	packages map[string]*types.Package
}

// Import implements types.Importer.
func (s *source) Import(importPath string) (*types.Package, error) {
	dir, isOwn := strings.CutPrefix(importPath, module)
	if !isOwn {
		return nil, fs.ErrNotExist
	}
	if p := s.packages[dir]; p != nil {
		return p, nil
	}
	p, err := s.check(dir, nil)
	s.packages[dir] = p
	return p, err
}

// check reads the package in dir. It checks function bodies only if info is not nil.
func (s *source) check(dir string, info *types.Info) (*types.Package, error) {
	listed, err := build.ImportDir(filepath.Join(root, dir), 0)
	if err != nil {
		return nil, err
	}
	files := make([]*ast.File, len(listed.GoFiles))
	for i, name := range listed.GoFiles {
		if files[i], err = parser.ParseFile(s.files, filepath.Join(listed.Dir, name), nil, parser.SkipObjectResolution); err != nil {
			return nil, err
		}
	}
	config := types.Config{Importer: s, IgnoreFuncBodies: info == nil, Error: func(error) {}}
	p, _ := config.Check(module+dir, s.files, files, info)
	return p, nil
}

// lookup returns what a name such as "bucket.Decision.Allowed" refers to, or nil.
func (s *source) lookup(name string) types.Object {
	dir, rest, _ := strings.Cut(name, ".")
	p, err := s.Import(module + dir)
	if err != nil {
		return nil
	}
	first, member, isMember := strings.Cut(rest, ".")
	found := p.Scope().Lookup(first)
	if found != nil && isMember {
		found, _, _ = types.LookupFieldOrMethod(found.Type(), true, nil, member)
	}
	return found
}

// A contract is names.txt, and the source that it describes. Its tests must not run in parallel.
type contract struct {
	source
	names    []string
	packages []string // directories
	listed   map[types.Object]bool
}

var load = sync.OnceValues(func() (*contract, error) {
	text, err := os.ReadFile("names.txt")
	if err != nil {
		return nil, err
	}
	c := &contract{
		source: source{token.NewFileSet(), map[string]*types.Package{}},
		names:  strings.Fields(string(text)), listed: map[types.Object]bool{},
	}
	for _, name := range c.names {
		dir, _, _ := strings.Cut(name, ".")
		if _, err := c.Import(module + dir); err != nil {
			return nil, err
		}
		c.packages, c.listed[c.lookup(name)] = append(c.packages, dir), true
	}
	c.packages = slices.Compact(c.packages)
	return c, nil
})

func readContract(t *testing.T) *contract {
	t.Helper()
	c, err := load()
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// Each listed name exists, and users can import the types in its signature.
func TestListedNamesExist(t *testing.T) {
	c := readContract(t)
	hidden := regexp.MustCompile(regexp.QuoteMeta(module) + `(\w+/)*internal/[\w/.]+`)
	for _, name := range c.names {
		switch found := c.lookup(name).(type) {
		case nil:
			t.Errorf("%s is missing: restore it, or withdraw it with an upgrade step in the changelog", name)
		case *types.TypeName: // its members are listed separately
		default:
			if mention := hidden.FindString(found.Type().String()); mention != "" {
				t.Errorf("%s mentions %s, which users cannot import", name, mention)
			}
		}
	}
}

func TestExamplesUseListedNames(t *testing.T) {
	const examples = "transport/noria/examples/"
	c := readContract(t)
	programs, _ := filepath.Glob(filepath.Join(root, examples, "*", "*.go"))
	for i, file := range programs {
		programs[i] = examples + filepath.Base(filepath.Dir(file))
	}
	uses := 0
	for _, dir := range slices.Compact(programs) {
		info := &types.Info{Uses: map[*ast.Ident]types.Object{}}
		if _, err := c.check(dir, info); err != nil {
			t.Fatal(err)
		}
		for at, used := range info.Uses {
			if p := used.Pkg(); p == nil || !strings.HasPrefix(p.Path(), module) || strings.HasPrefix(p.Path(), module+examples) {
				continue
			}
			uses++
			if !c.listed[used] {
				t.Errorf("%s: %s of package %s is not in names.txt", c.files.Position(at.Pos()), at.Name, used.Pkg().Name())
			}
		}
	}
	if uses == 0 {
		t.Errorf("found no use of Noria in %s", examples)
	}
}

// The manual writes a name as noria.Start, noria.Config.Join or Fleet.Close. Words that do not
// resolve in a listed package, such as the methods of variables, are not checked.
func TestManualShowsListedNames(t *testing.T) {
	c := readContract(t)
	pages, _ := filepath.Glob(filepath.Join(root, "docs", "*", "*.md"))
	qualified, shown := regexp.MustCompile(`\b(\w+)\.([A-Z]\w*(?:\.[A-Z]\w*)?)`), 0
	for _, page := range append(pages, filepath.Join(root, "README.md")) {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		if filepath.Base(filepath.Dir(page)) == "background" || strings.HasPrefix(filepath.Base(page), "upgrading") {
			continue // these pages name the implementation, and what has been withdrawn
		}
		for _, match := range qualified.FindAllStringSubmatch(string(text), -1) {
			meanings := c.meanings(match[1], match[2])
			shown += len(meanings)
			if len(meanings) > 0 && !slices.ContainsFunc(meanings, func(o types.Object) bool { return c.listed[o] }) {
				t.Errorf("%s shows %s, which is not in names.txt", page, match[0])
			}
		}
	}
	if shown == 0 {
		t.Error("found no Go name in the manual")
	}
}

// meanings returns what name may refer to after qualifier, which is a listed package or a type in one.
func (c *contract) meanings(qualifier, name string) (all []types.Object) {
	for _, dir := range c.packages {
		full := dir + "." + name
		if token.IsExported(qualifier) {
			member, _, _ := strings.Cut(name, ".")
			full = dir + "." + qualifier + "." + member
		} else if path.Base(dir) != qualifier {
			continue
		}
		if found := c.lookup(full); found != nil {
			all = append(all, found)
		}
	}
	return all
}
