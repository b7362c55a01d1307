package commands

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Log and access log keys keep their names and JSON types. The test reads the source, because most
// messages need a failure to appear. To reword a message other than "ready", edit the record too.
func TestLogStays(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	t.Parallel()
	const module = "github.com/noriahq/noria"
	own, compiled := listPackages(t, module, "./cmd/noria")
	all := &program{compiled: compiled, sources: map[string]*logSource{}}
	for _, p := range own { // dependencies come first
		all.sources[p.ImportPath] = readSource(t, p, all)
	}
	all.link()
	var lines []string
	for _, p := range own {
		if path := strings.TrimPrefix(p.ImportPath, module+"/"); !strings.HasPrefix(path, "e2e/") {
			path, _, _ = strings.Cut(path, "/internal/") // a move among internal packages changes no line
			lines = append(lines, all.sources[p.ImportPath].logLines(path)...)
		}
	}
	for _, one := range settings.PortTable() { // their names are keys that logSource cannot follow
		lines = append(lines, `"ready" `+one.Name+" string")
	}
	checkAppendOnly(t, "log", lines)
}

// A program is an importer that prefers parsed packages, so they share objects.
type program struct {
	compiled types.Importer
	sources  map[string]*logSource
}

func (p *program) Import(path string) (*types.Package, error) {
	if s := p.sources[path]; s != nil {
		return s.types, nil
	}
	return p.compiled.Import(path)
}

// link lets each source follow messages and attributes through the other packages.
func (p *program) link() {
	info, values := newTypeInfo(), map[types.Object][]ast.Expr{}
	for _, s := range p.sources {
		maps.Copy(info.Types, s.info.Types)
		maps.Copy(info.Defs, s.info.Defs)
		maps.Copy(info.Uses, s.info.Uses)
		for to, from := range s.values {
			values[to] = append(values[to], from...)
		}
		s.info, s.values = info, values
	}
}

func newTypeInfo() types.Info {
	return types.Info{Types: map[ast.Expr]types.TypeAndValue{}, Defs: map[*ast.Ident]types.Object{}, Uses: map[*ast.Ident]types.Object{}}
}

// A logSource finds the logging calls in a package.
type logSource struct {
	t         *testing.T
	info      types.Info
	types     *types.Package
	positions *token.FileSet
	calls     []*ast.CallExpr
	values    map[types.Object][]ast.Expr // possible values of each variable, parameter, field and result
}

// readSource parses p and checks its types.
func readSource(t *testing.T, p listedPackage, compiled types.Importer) *logSource {
	t.Helper()
	s := &logSource{t: t, values: map[types.Object][]ast.Expr{}, info: newTypeInfo()}
	set, files := token.NewFileSet(), make([]*ast.File, len(p.GoFiles))
	s.positions = set
	var err error
	for i, name := range p.GoFiles {
		if files[i], err = parser.ParseFile(set, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution); err != nil {
			t.Fatal(err)
		}
	}
	config := types.Config{Importer: compiled}
	if s.types, err = config.Check(p.ImportPath, set, files, &s.info); err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		for n := range ast.Preorder(file) {
			s.recordValues(n)
		}
	}
	return s
}

// object returns the variable, field or function that e names, or nil.
func (s *logSource) object(e ast.Expr) types.Object {
	switch e := e.(type) {
	case *ast.Ident:
		return s.info.ObjectOf(e)
	case *ast.SelectorExpr:
		return s.info.ObjectOf(e.Sel)
	}
	return nil
}

// recordValues records the values that n assigns, passes or returns.
func (s *logSource) recordValues(n ast.Node) {
	add := func(to types.Object, values ...ast.Expr) {
		if to != nil {
			s.values[to] = append(s.values[to], values...)
		}
	}
	switch n := n.(type) {
	case *ast.AssignStmt:
		for i, value := range n.Rhs {
			add(s.object(n.Lhs[i]), value)
		}
	case *ast.RangeStmt:
		if list, ok := n.X.(*ast.CompositeLit); ok {
			add(s.object(n.Value), list.Elts...)
		}
	case *ast.CompositeLit:
		fields, _ := s.info.TypeOf(n).Underlying().(*types.Struct)
		for i, value := range n.Elts {
			if pair, ok := value.(*ast.KeyValueExpr); ok {
				add(s.object(pair.Key), pair.Value)
			} else if fields != nil {
				add(fields.Field(i), value)
			}
		}
	case *ast.FuncDecl:
		for inner := range ast.Preorder(n) {
			if r, ok := inner.(*ast.ReturnStmt); ok && len(r.Results) == 1 {
				add(s.object(n.Name), r.Results[0])
			}
		}
	case *ast.CallExpr:
		if f, ok := s.object(n.Fun).(*types.Func); ok {
			s.calls = append(s.calls, n)
			for i := range min(len(n.Args), fixedParams(f)) {
				add(f.Signature().Params().At(i), n.Args[i])
			}
		}
	}
}

func fixedParams(f *types.Func) int {
	if f.Signature().Variadic() {
		return f.Signature().Params().Len() - 1
	}
	return f.Signature().Params().Len()
}

// messageParam returns the index of f's message parameter, or -1. Logging methods have a msg,
// message or text parameter and variadic attributes.
func messageParam(f *types.Func) int {
	params := slices.Collect(f.Signature().Params().Variables())
	if f.Signature().Recv() == nil || !f.Signature().Variadic() ||
		!slices.Contains([]string{"[]any", "[]log/slog.Attr"}, params[len(params)-1].Type().String()) {
		return -1
	}
	return slices.IndexFunc(params, func(p *types.Var) bool { return slices.Contains([]string{"msg", "message", "text"}, p.Name()) })
}

// sources returns e and all expressions from which its value may come.
func (s *logSource) sources(e ast.Expr) []ast.Expr {
	all := []ast.Expr{e}
	for i := 0; i < len(all); i++ {
		next := s.values[s.object(all[i])]
		if call, ok := all[i].(*ast.CallExpr); ok {
			next = s.values[s.object(call.Fun)]
			if s.object(call.Fun) == types.Universe.Lookup("append") {
				next = call.Args[:1]
			}
		}
		for _, e := range next {
			if !slices.Contains(all, e) {
				all = append(all, e)
			}
		}
	}
	return all
}

// texts returns the constant strings that e may be.
func (s *logSource) texts(e ast.Expr) (all []string) {
	for _, from := range s.sources(e) {
		if v := s.info.Types[from].Value; v != nil && v.Kind() == constant.String {
			all = append(all, constant.StringVal(v))
		}
	}
	return all
}

// keys returns the keys and types of attributes. spread means that the last is a slice.
func (s *logSource) keys(args []ast.Expr, spread bool) (all []string) {
	for i := 0; i < len(args); i++ {
		switch call, isCall := args[i].(*ast.CallExpr); {
		case spread && i == len(args)-1:
			all = append(all, s.keysOfSlice(args[i])...)
		case isCall && s.info.TypeOf(call).String() == "log/slog.Attr":
			all = append(all, s.keys(call.Args, false)...)
		case i+1 < len(args):
			for _, key := range s.texts(args[i]) {
				all = append(all, s.inJSON(key, s.info.TypeOf(args[i+1]))...)
			}
			i++
		}
	}
	return all
}

func (s *logSource) keysOfSlice(e ast.Expr) (all []string) {
	for _, from := range s.sources(e) {
		switch from := from.(type) {
		case *ast.CompositeLit:
			all = append(all, s.keys(from.Elts, false)...)
		case *ast.CallExpr:
			if s.object(from.Fun) == types.Universe.Lookup("append") {
				all = append(all, s.keys(from.Args[1:], from.Ellipsis.IsValid())...)
			}
		}
	}
	return all
}

// inJSON returns the keys and types that the logger writes for an attribute.
func (s *logSource) inJSON(key string, of types.Type) (all []string) {
	if of.String() != "time.Duration" {
		return []string{key + " " + jsonType(of)}
	}
	var text bytes.Buffer
	cli.Logging{Format: "json"}.Logger(&text).Info("", key, time.Second)
	var line map[string]any
	if err := json.Unmarshal(text.Bytes(), &line); err != nil {
		s.t.Fatal(err)
	}
	for name, value := range line {
		if _, isNumber := value.(float64); isNumber {
			all = append(all, name+" number")
		}
	}
	return all
}

// jsonType returns the type that values of a Go type have in the log. Errors, times and addresses are strings.
func jsonType(of types.Type) string {
	switch under := of.Underlying().(type) {
	case *types.Slice:
		return "array"
	case *types.Basic:
		if under.Info()&types.IsNumeric != 0 {
			return "number"
		} else if under.Info()&types.IsBoolean != 0 {
			return "boolean"
		}
	}
	return "string"
}

// logLines returns a line per message, message key and logger key.
func (s *logSource) logLines(path string) (lines []string) {
	for _, call := range s.calls {
		f, _ := s.object(call.Fun).(*types.Func)
		var heads []string
		if at := messageParam(f); at >= 0 {
			for _, message := range s.texts(call.Args[at]) {
				heads = append(heads, fmt.Sprintf("%q", message))
			}
			lines = append(lines, heads...)
		} else if f.FullName() == "(*log/slog.Logger).With" {
			heads = []string{"logger of " + path}
		}
		for _, head := range heads {
			for _, key := range s.keys(call.Args[fixedParams(f):], call.Ellipsis.IsValid()) {
				lines = append(lines, head+" "+key)
			}
		}
	}
	if line := s.types.Scope().Lookup("LogLine"); line != nil {
		lines = append(lines, jsonFields("access log ", line.Type())...)
	}
	return lines
}

// jsonFields lists a struct's JSON field names and types, recursively.
func jsonFields(prefix string, of types.Type) (lines []string) {
	if p, ok := of.(*types.Pointer); ok {
		of = p.Elem()
	}
	fields, ok := of.Underlying().(*types.Struct)
	for i := 0; ok && i < fields.NumFields(); i++ {
		tag, isTagged := strings.CutPrefix(fields.Tag(i), `json:"`)
		if !isTagged {
			continue
		}
		name := prefix + tag[:strings.IndexAny(tag, `,"`)]
		inner := jsonFields(name+".", fields.Field(i).Type())
		if len(inner) == 0 {
			inner = []string{name + " " + jsonType(fields.Field(i).Type())}
		}
		lines = append(lines, inner...)
	}
	return lines
}
