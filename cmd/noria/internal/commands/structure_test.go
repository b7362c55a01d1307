package commands

import (
	"bytes"
	"encoding/json"
	"errors"
	"go/ast"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A type assertion in a port could silently turn a feature off for some limiters.
func TestOnlyMiddlewareDetectsOperations(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	t.Parallel()
	const module = "github.com/noriahq/noria"
	own, compiled := listPackages(t, module)
	lookup := func(path, name string) types.Type {
		p, err := compiled.Import(module + "/" + path)
		if err != nil {
			t.Fatal(err)
		}
		return p.Scope().Lookup(name).Type()
	}
	node := types.NewPointer(lookup("cluster", "Node"))
	for _, p := range own {
		if !strings.HasPrefix(p.ImportPath, module+"/transport/") || p.ImportPath == module+"/transport/middleware" {
			continue
		}
		for at, asserted := range readSource(t, p, compiled).assertedInterfaces() {
			if types.Implements(node, asserted) && !asserted.Empty() {
				t.Errorf("%s: a limiter may lack %s; add it to capability.Limiter", at, asserted)
			}
		}
	}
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

type listedPackage struct {
	ImportPath, Export, Name, Dir string
	GoFiles                       []string
}

// listPackages returns module's library packages, those matching patterns and their in-module
// imports, with an importer for all dependencies.
func listPackages(t *testing.T, module string, patterns ...string) (own []listedPackage, compiled types.Importer) {
	t.Helper()
	patterns = append(patterns, "./bucket/...", "./cluster/...", "./internal/...", "./ring/...", "./transport/...")
	list := exec.Command("go", append([]string{"list", "-export", "-deps", "-json=ImportPath,Export,Name,Dir,GoFiles"}, patterns...)...)
	list.Dir, list.Stderr = "../../../..", os.Stderr
	out, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}
	exports := map[string]string{}
	for decoder := json.NewDecoder(bytes.NewReader(out)); ; {
		var p listedPackage
		if err := decoder.Decode(&p); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		exports[p.ImportPath] = p.Export
		if strings.HasPrefix(p.ImportPath, module+"/") {
			own = append(own, p)
		}
	}
	return own, importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
}
