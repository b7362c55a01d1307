package core

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"strings"
	"testing"
)

// Core stays small enough to read: a new feature gets its own type and state.
func TestCoreMethodCount(t *testing.T) {
	const maxMethods = 200
	names, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	count := 0
	for _, name := range names {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, decl := range file.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok && f.Recv != nil && strings.TrimPrefix(types.ExprString(f.Recv.List[0].Type), "*") == "Core" {
				count++
			}
		}
	}
	if count == 0 || count > maxMethods {
		t.Errorf("Core has %d methods, expected 1 to %d; move state and its methods to a separate type", count, maxMethods)
	}
}
