// Package arrows checks the imports between the packages of this repository:
//
//	cmd -> transport -> cluster -> {bucket, ring}      bucket/policy -> bucket
//
// It reads the imports of every file, whatever its build tags, and needs no build.
package arrows

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
)

// Module is the path of the checked module.
const Module = "github.com/noriahq/noria"

// A Violation is one forbidden import or call.
type Violation struct {
	Pos token.Position // of the import or the call, with the file name relative to the checked tree
	Why string         // the violated rule
}

// String formats v like a compiler error.
func (v Violation) String() string {
	return fmt.Sprintf("%s:%d: %s", v.Pos.Filename, v.Pos.Line, v.Why)
}

// A room has the import rules for a folder. They also apply to its subfolders, except for those that have their own room.
type room struct {
	dir   string
	own   []string // folders of this module that it may import, with their subfolders
	never []string // imports that are forbidden, with their subfolders, even if the field own allows them
}

// rooms returns the rooms. A nested room comes before the room that contains it.
func rooms() []room {
	const (
		grpc       = "google.golang.org/grpc"
		protobuf   = "google.golang.org/protobuf"
		memberlist = "github.com/hashicorp/memberlist"
		yaml       = "github.com/goccy/go-yaml"
		cel        = "github.com/google/cel-go"
		money      = Module + "/bucket/money"  // reads its prices with the parser of policies
		policy     = Module + "/bucket/policy" // would bring yaml and cel into programs that embed a node
		envoy      = "github.com/envoyproxy"
		prometheus = "github.com/prometheus" // package metrics provides the values for Prometheus
		otel       = "go.opentelemetry.io"   // package traces provides the spans for OpenTelemetry
	)
	return []room{
		{dir: "bucket/money", own: []string{"bucket"}, never: []string{prometheus, otel, grpc, protobuf, memberlist, envoy, "net/http", cel}},
		{dir: "bucket/policy", own: []string{"bucket"}, never: []string{prometheus, otel, grpc, protobuf, memberlist, envoy, "net/http"}},
		{dir: "bucket", never: []string{prometheus, otel, grpc, protobuf, memberlist, envoy, "net/http", yaml, cel, policy, money}},
		{dir: "ring", never: []string{prometheus, otel, grpc, protobuf, memberlist, envoy, "net/http", yaml, cel}},
		{dir: "cluster", own: []string{"cluster", "bucket", "ring"}, never: []string{prometheus, otel, grpc, protobuf, envoy, yaml, cel, policy, money}},
		{dir: "transport/noriapb", own: []string{"transport/noriapb"}, never: []string{memberlist, envoy}},
		{dir: "transport/gubernatorpb", own: []string{"transport/gubernatorpb"}, never: []string{memberlist, envoy}},
		{dir: "transport/peerpb", own: []string{"transport/peerpb"}, never: []string{memberlist, envoy}},
		{dir: "transport/rls/descriptors", own: []string{"transport/rls/descriptors", "transport/internal/fit", "bucket"}, never: []string{grpc, protobuf, memberlist, envoy, "net/http"}},
		{dir: "transport/rls", own: []string{"transport", "cluster", "bucket", "ring"}, never: []string{memberlist}}, // except for cmd, only this package uses Envoy's messages
		{dir: "transport", own: []string{"transport", "cluster", "bucket", "ring"}, never: []string{memberlist, envoy}},
		// e2e/bench, e2e/chaos and e2e/oracle are part of the product, because noria bench, chaos and judge use them.
		// Only they and the rooms that they may import are linked into the binary, and none of these imports testing.
		{dir: "cmd", own: []string{"cmd", "transport", "cluster", "bucket", "ring", "e2e/bench", "e2e/chaos", "e2e/oracle"}},
		{dir: "e2e/chaos", own: []string{"e2e/chaos", "e2e/oracle", "e2e/internal", "transport", "cluster", "bucket", "ring"}, never: []string{"testing"}},
		{dir: "e2e/bench", own: []string{"e2e/internal", "transport/noriapb"}, never: []string{"testing"}},
		{dir: "e2e/internal", own: []string{"cluster", "transport/noriapb"}, never: []string{"testing"}},
		{dir: "e2e/oracle", own: []string{"e2e/oracle", "bucket"}, never: []string{"testing"}},
		{dir: "e2e", own: []string{"e2e", "transport", "cluster", "bucket", "ring"}},
	}
}

// Check returns all violations in the tree, in order of files and lines. It ignores tests, because a test may import
// packages of any layer. It also ignores folders named testdata, folders whose names start with a dot, and nested modules.
// It returns an error if a file cannot be read or parsed.
func Check(tree fs.FS) ([]Violation, error) {
	var all []Violation
	err := fs.WalkDir(tree, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir():
			return skipFolder(tree, name)
		case !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go"):
			return nil
		}
		found, err := checkFile(tree, name)
		all = append(all, found...)
		return err
	})
	return all, err
}

// skipFolder returns fs.SkipDir for folders whose files do not belong to the module.
func skipFolder(tree fs.FS, dir string) error {
	base := path.Base(dir)
	if dir == "." {
		return nil
	}
	if strings.HasPrefix(base, ".") || base == "testdata" || base == "node_modules" {
		return fs.SkipDir
	}
	if _, err := fs.Stat(tree, path.Join(dir, "go.mod")); err == nil {
		return fs.SkipDir
	}
	return nil
}

// checkFile returns the violations in one file.
func checkFile(tree fs.FS, name string) ([]Violation, error) {
	src, err := fs.ReadFile(tree, name)
	if err != nil {
		return nil, err
	}
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, name, src, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	var all []Violation
	add := func(pos token.Pos, why string) {
		if why != "" {
			all = append(all, Violation{Pos: files.Position(pos), Why: why})
		}
	}
	for _, spec := range file.Imports {
		imported, err := strconv.Unquote(spec.Path.Value)
		if err != nil {
			return nil, err
		}
		add(spec.Pos(), judgeImport(path.Dir(name), imported))
	}
	if !mayReadProcess(name) {
		for _, use := range readsOfProcess(file) {
			add(use.Pos(), "os."+use.Sel.Name+": only cmd reads arguments and environment")
		}
	}
	return all, nil
}

// judgeImport returns the reason why a file in dir must not import the given package, or "" if the import is allowed.
func judgeImport(dir, imported string) string {
	if readsFlags(imported) && !mayReadProcess(dir) {
		return "import of " + imported + ": only cmd reads flags"
	}
	at := slices.IndexFunc(rooms(), func(r room) bool { return within(dir, r.dir) })
	if at < 0 {
		if dir != "." && within(imported, Module) {
			return "folder " + dir + " is in no room, so nothing says what it may import"
		}
		return ""
	}
	r := rooms()[at]
	if slices.ContainsFunc(r.never, func(no string) bool { return within(imported, no) }) {
		return fmt.Sprintf("import of %s: not in %s", strings.TrimPrefix(imported, Module+"/"), r.dir)
	}
	if own, ok := strings.CutPrefix(imported, Module+"/"); ok {
		if !slices.ContainsFunc(r.own, func(to string) bool { return within(own, to) }) && !within(own, r.dir) {
			return fmt.Sprintf("import of %s: %s may import %s", own, r.dir, joinNames(r.own))
		}
	}
	return ""
}

// joinNames formats names for an error message.
func joinNames(names []string) string {
	if len(names) == 0 {
		return "nothing of this module"
	}
	return strings.Join(names, ", ")
}

// within reports whether name is dir or below it.
func within(name, dir string) bool { return name == dir || strings.HasPrefix(name, dir+"/") }

// mayReadProcess reports whether a file or folder may read flags, arguments and environment. Tests of real processes
// may, because they start commands. So may testtier, which selects tests by environment variables.
func mayReadProcess(name string) bool {
	return within(name, "cmd") || within(name, "e2e") || within(name, "bucket/testtier")
}

// readsFlags reports whether a package reads the command line.
func readsFlags(imported string) bool {
	return imported == "flag" || within(imported, "github.com/spf13")
}

// readsOfProcess returns the places where file reads its process's arguments or environment.
func readsOfProcess(file *ast.File) []*ast.SelectorExpr {
	name := nameOf(file, "os")
	if name == "" {
		return nil
	}
	var uses []*ast.SelectorExpr
	ast.Inspect(file, func(n ast.Node) bool {
		if use, ok := n.(*ast.SelectorExpr); ok {
			if pkg, ok := use.X.(*ast.Ident); ok && pkg.Name == name && readsProcess(use.Sel.Name) {
				uses = append(uses, use)
			}
		}
		return true
	})
	return uses
}

// readsProcess reports whether os.name reads the process's arguments or environment.
func readsProcess(name string) bool {
	return slices.Contains([]string{"Args", "Environ", "ExpandEnv", "Getenv", "LookupEnv", "Setenv", "Unsetenv"}, name)
}

// nameOf returns the name by which file refers to the imported package, or "" if it does not import it.
func nameOf(file *ast.File, imported string) string {
	for _, spec := range file.Imports {
		if spec.Path.Value != strconv.Quote(imported) {
			continue
		}
		if spec.Name != nil {
			return spec.Name.Name
		}
		return path.Base(imported)
	}
	return ""
}
