// Package arrows checks the imports between the packages of this repository:
//
//	{cmd, e2e} -> transport -> internal -> cluster -> {bucket, ring}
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
	Pos token.Position // relative to the checked tree
	Why string         // the violated rule
}

// String formats v like a compiler error.
func (v Violation) String() string {
	return fmt.Sprintf("%s:%d: %s", v.Pos.Filename, v.Pos.Line, v.Why)
}

// A layer has the import rules for a directory tree, except for nested layers.
type layer struct {
	dir       string
	allowed   []string // trees of this module
	forbidden []string // import prefixes; overrides allowed
}

// layers lists nested layers before their parents.
func layers() []layer {
	const (
		grpc       = "google.golang.org/grpc"
		protobuf   = "google.golang.org/protobuf"
		memberlist = "github.com/hashicorp/memberlist"
		yaml       = "github.com/goccy/go-yaml"
		cel        = "cel.dev/cel-go"
		envoy      = "github.com/envoyproxy"
		prometheus = "github.com/prometheus" // package metrics provides the values for Prometheus
		otel       = "go.opentelemetry.io"   // package traces provides the spans for OpenTelemetry
	)
	var (
		engine   = []string{"cluster", "bucket", "ring"}
		internal = append([]string{"internal", "transport/noriapb", "transport/peerpb"}, engine...) // of transport, only messages
		all      = append([]string{"transport", "internal"}, engine...)
		parsing  = []string{"bucket", "internal/httpstatus", "internal/modeldate", "internal/money", "internal/textfile"}
		network  = []string{prometheus, otel, grpc, protobuf, memberlist, envoy, "net/http"}
	)
	return []layer{
		{dir: "bucket", forbidden: append([]string{yaml, cel}, network...)},
		{dir: "ring", forbidden: append([]string{yaml, cel}, network...)},
		{dir: "cluster", allowed: engine, forbidden: []string{prometheus, otel, grpc, protobuf, envoy, yaml, cel}},
		{dir: "internal/money", allowed: append([]string{"internal/policy/strict"}, parsing...), forbidden: append([]string{cel}, network...)},
		{dir: "internal/policy/xds", allowed: internal, forbidden: []string{memberlist}}, // receives Envoy's rules
		{dir: "internal/policy", allowed: parsing, forbidden: network},
		{dir: "internal/chaos/oracle", allowed: []string{"bucket"}, forbidden: []string{"testing"}}, // independent of what it judges
		{dir: "internal/testkit", allowed: internal},
		{dir: "internal", allowed: internal, forbidden: []string{memberlist, envoy, "testing"}},
		{dir: "transport/noriapb", forbidden: []string{memberlist, envoy}},
		{dir: "transport/gubernatorpb", forbidden: []string{memberlist, envoy}},
		{dir: "transport/peerpb", forbidden: []string{memberlist, envoy}},
		{dir: "transport/rls", allowed: all, forbidden: []string{memberlist}},
		{dir: "transport", allowed: all, forbidden: []string{memberlist, envoy}},
		{dir: "cmd", allowed: all},
		{dir: "e2e", allowed: all},
	}
}

// Check returns all violations in file and line order, or an error if a file cannot be read or
// parsed. It ignores tests, which may import any layer, and testdata, dot directories and nested
// modules.
func Check(tree fs.FS) ([]Violation, error) {
	var all []Violation
	err := fs.WalkDir(tree, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir():
			return skipDir(tree, name)
		case !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go"):
			return nil
		}
		found, err := checkFile(tree, name)
		all = append(all, found...)
		return err
	})
	return all, err
}

// skipDir returns fs.SkipDir for directories outside the module.
func skipDir(tree fs.FS, dir string) error {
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
		add(spec.Pos(), checkImport(path.Dir(name), imported))
	}
	if !mayReadProcess(name) {
		for _, use := range readsOfProcess(file) {
			add(use.Pos(), "os."+use.Sel.Name+": only cmd reads arguments and environment")
		}
	}
	return all, nil
}

// checkImport returns why dir must not import the package, or "".
func checkImport(dir, imported string) string {
	if readsFlags(imported) && !mayReadProcess(dir) {
		return "import of " + imported + ": only cmd reads flags"
	}
	at := slices.IndexFunc(layers(), func(r layer) bool { return within(dir, r.dir) })
	if at < 0 {
		if dir != "." && within(imported, Module) {
			return "folder " + dir + " is in no layer, so nothing says what it may import"
		}
		return ""
	}
	r := layers()[at]
	if slices.ContainsFunc(r.forbidden, func(no string) bool { return within(imported, no) }) {
		return fmt.Sprintf("import of %s: not in %s", strings.TrimPrefix(imported, Module+"/"), r.dir)
	}
	if own, ok := strings.CutPrefix(imported, Module+"/"); ok {
		if !slices.ContainsFunc(r.allowed, func(to string) bool { return within(own, to) }) && !within(own, r.dir) {
			return fmt.Sprintf("import of %s: %s may import %s", own, r.dir, joinNames(r.allowed))
		}
	}
	return ""
}

func joinNames(names []string) string {
	if len(names) == 0 {
		return "nothing of this module"
	}
	return strings.Join(names, ", ")
}

// within reports whether name is dir or below it.
func within(name, dir string) bool { return name == dir || strings.HasPrefix(name, dir+"/") }

// mayReadProcess reports whether a path may read flags, arguments and environment. e2e and chaos need
// them to start commands, and testtier to select tests.
func mayReadProcess(name string) bool {
	return within(name, "cmd") || within(name, "e2e") || within(name, "internal/chaos") || within(name, "internal/testkit/testtier")
}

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

func readsProcess(name string) bool {
	return slices.Contains([]string{"Args", "Environ", "ExpandEnv", "Getenv", "LookupEnv", "Setenv", "Unsetenv"}, name)
}

// nameOf returns file's name for the imported package, or "".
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
