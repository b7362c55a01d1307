package commands

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/noriahq/noria/bucket/testtier"
)

// apiPackages are the packages that programs import, relative to the module. The API includes types of other packages
// that these refer to.
var apiPackages = []string{
	"bucket", "bucket/policy", "cluster", "cluster/discover", "cluster/limiter", "ring", "transport", "transport/api", "transport/auth",
	"transport/bearer", "transport/certs", "transport/client", "transport/console", "transport/gateway", "transport/gubernator", "transport/keys",
	"transport/metrics", "transport/middleware", "transport/noria", "transport/noria/noriatest", "transport/peer", "transport/rls",
	"transport/rls/descriptors", "transport/shed", "transport/socket", "transport/traces",
}

// The Go API keeps everything that programs may use: functions, constants, variables, and types with their fields and
// methods.
func TestAPIStays(t *testing.T) {
	testtier.SkipUnderRace(t)
	t.Parallel()
	const module = "github.com/noriahq/noria"
	a := &goAPI{module: module, names: map[*types.TypeName]string{}, described: map[*types.TypeName]bool{}}
	packages := loadPackages(t, module)
	for _, p := range packages {
		a.nameTypes(p)
	}
	for _, path := range apiPackages {
		p, ok := packages[module+"/"+path]
		if !ok {
			t.Errorf("package %s is gone, and programs import it", path)
			continue
		}
		a.describePackage(p)
	}
	onlyGrows(t, "api", a.lines)
}

// A listedPackage is a package as go list describes it.
type listedPackage struct {
	ImportPath, Export, Name, Dir string
	GoFiles                       []string

	unbuilt bool // its imports may be missing, so its types are incomplete
}

// listPackages returns the packages of module's libraries, those that match the further patterns, and all that they
// import from module. The importer has their types and those of their dependencies.
func listPackages(t *testing.T, module string, patterns ...string) (own []listedPackage, compiled types.Importer) {
	t.Helper()
	patterns = append(patterns, "./bucket/...", "./cluster/...", "./ring/...", "./transport/...")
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

// loadPackages returns all packages of module that programs can import, with type information.
func loadPackages(t *testing.T, module string) map[string]*types.Package {
	t.Helper()
	own, compiled := listPackages(t, module)
	packages := map[string]*types.Package{}
	for _, p := range own {
		if p.Name == "main" {
			continue
		}
		var err error
		if packages[p.ImportPath], err = compiled.Import(p.ImportPath); err != nil {
			t.Fatal(err)
		}
	}
	return packages
}

// A goAPI collects lines that describe exported names.
type goAPI struct {
	module    string
	names     map[*types.TypeName]string // types of the module
	described map[*types.TypeName]bool
	lines     []string
}

func (a *goAPI) add(format string, args ...any) {
	a.lines = append(a.lines, fmt.Sprintf(format, args...))
}

// path returns the path of p relative to the module.
func (a *goAPI) path(p *types.Package) string { return strings.TrimPrefix(p.Path(), a.module+"/") }

// nameTypes assigns names to the types of p, including those for which p has aliases. A type with several names gets
// the shortest. So a type that moves to a package below its old one, and leaves an alias there, keeps its name.
func (a *goAPI) nameTypes(p *types.Package) {
	for _, name := range p.Scope().Names() {
		object, ok := p.Scope().Lookup(name).(*types.TypeName)
		if !ok || !object.Exported() {
			continue
		}
		named, ok := types.Unalias(object.Type()).(*types.Named)
		if !ok || named.Obj().Pkg() == nil || !strings.HasPrefix(named.Obj().Pkg().Path(), a.module) {
			continue
		}
		long := a.path(p) + "." + name
		if old, there := a.names[named.Obj()]; !there || cmp.Or(cmp.Compare(len(long), len(old)), cmp.Compare(long, old)) < 0 {
			a.names[named.Obj()] = long
		}
	}
}

// describePackage adds the exported names of p.
func (a *goAPI) describePackage(p *types.Package) {
	for _, name := range p.Scope().Names() {
		object := p.Scope().Lookup(name)
		if !object.Exported() {
			continue
		}
		long := a.path(p) + "." + name
		switch o := object.(type) {
		case *types.Const:
			a.add("%s const %s", long, a.write(o.Type()))
		case *types.Var:
			a.add("%s var %s", long, a.write(o.Type()))
		case *types.Func:
			a.add("%s %s", long, a.write(o.Type()))
		case *types.TypeName:
			a.add("%s type", long)
			a.describe(o.Type())
		}
	}
}

// describe adds the fields and methods of t, if it is a type of the module that has not been described yet.
func (a *goAPI) describe(t types.Type) {
	named, ok := types.Unalias(t).(*types.Named)
	if !ok {
		return
	}
	named = named.Origin()
	object := named.Obj()
	name, ok := a.names[object]
	if !ok || a.described[object] {
		return
	}
	a.described[object] = true
	switch u := named.Underlying().(type) {
	case *types.Struct:
		a.add("%s struct", name)
		for f := range u.Fields() {
			if f.Exported() {
				a.add("%s.%s %s", name, f.Name(), a.write(f.Type()))
			}
		}
	default: // an interface is one line, because a new method breaks its implementations
		a.add("%s %s", name, a.write(u))
	}
	if types.IsInterface(named) {
		return
	}
	values := types.NewMethodSet(named)
	for m := range types.NewMethodSet(types.NewPointer(named)).Methods() {
		if !m.Obj().Exported() {
			continue
		}
		receiver := "*"
		if values.Lookup(m.Obj().Pkg(), m.Obj().Name()) != nil {
			receiver = ""
		}
		a.add("(%s%s).%s %s", receiver, name, m.Obj().Name(), a.write(m.Type()))
	}
}

// write formats t with the names of nameTypes, and describes the types of the module in it. It leaves out the names
// of parameters.
func (a *goAPI) write(t types.Type) string {
	switch t := t.(type) {
	case *types.Alias:
		return a.write(types.Unalias(t))
	case *types.Named:
		a.describe(t)
		name, ok := a.names[t.Origin().Obj()]
		if !ok {
			name = types.TypeString(t.Origin(), nil)
			if p := t.Obj().Pkg(); p != nil {
				name = p.Path() + "." + t.Obj().Name()
			}
		}
		var args []string
		for arg := range t.TypeArgs().Types() {
			args = append(args, a.write(arg))
		}
		if args != nil {
			name += "[" + strings.Join(args, ", ") + "]"
		}
		return name
	case *types.Pointer:
		return "*" + a.write(t.Elem())
	case *types.Slice:
		return "[]" + a.write(t.Elem())
	case *types.Array:
		return fmt.Sprintf("[%d]%s", t.Len(), a.write(t.Elem()))
	case *types.Map:
		return "map[" + a.write(t.Key()) + "]" + a.write(t.Elem())
	case *types.Chan:
		return []string{"chan ", "chan<- ", "<-chan "}[t.Dir()] + a.write(t.Elem())
	case *types.Signature:
		return "func" + a.writeSignature(t)
	case *types.Interface:
		var methods []string
		for m := range t.Methods() {
			methods = append(methods, m.Name()+a.writeSignature(m.Signature()))
		}
		slices.Sort(methods)
		return "interface{" + strings.Join(methods, "; ") + "}"
	default:
		return t.String()
	}
}

// writeSignature formats the parameters and results of s.
func (a *goAPI) writeSignature(s *types.Signature) string {
	list := func(tuple *types.Tuple) (all []string) {
		for v := range tuple.Variables() {
			all = append(all, a.write(v.Type()))
		}
		return all
	}
	params := list(s.Params())
	if s.Variadic() {
		params[len(params)-1] = "..." + strings.TrimPrefix(params[len(params)-1], "[]")
	}
	text := "(" + strings.Join(params, ", ") + ")"
	if s.Results().Len() > 0 {
		text += " (" + strings.Join(list(s.Results()), ", ") + ")"
	}
	return text
}
