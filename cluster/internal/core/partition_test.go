package core

import (
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"go/types"
	"testing"

	"github.com/noriahq/noria/ring"
)

type presence uint8

const (
	never presence = iota
	may
	always
)

// checkGroups returns an error if q has a group that its state forbids, or lacks one that it needs.
// Any state permits the groups that are not listed, because copies arrive at any time after a split brain.
func (q *partition) checkGroups() error {
	type states [4]presence
	for _, g := range [...]struct {
		name  string
		isSet bool
		in    states
	}{
		{"outgoing handoff", q.outgoing().get() != outgoingHandoff{}, states{holding: may, stale: may, sending: always}},
		{"receiver", q.outgoing().get().receiver != nil, states{holding: may, stale: may, sending: always}},
		{"receiver's term", q.outgoing().get().term != 0, states{stale: may, sending: always}},
		{"handoff in flight", q.outgoing().get().parcels != 0, states{sending: may}},
		{"frozen copy", q.frozen().get() != frozenCopy{}, states{stale: always, sending: always}},
		{"replication", q.replication.get() != replication{}, states{holding: may, stale: may, sending: may}},
		{"handoff receipt", q.receipt.get() != handoffReceipt{}, states{absent: may, stale: may, sending: may}},
		{"pending branch", q.branchBase().get() != version{}, states{holding: may}},
		{"closure", q.closure != notClosed, states{holding: may}},
		{"merged copies", q.claim().get().mergedTerms != nil, states{absent: may, stale: may, sending: may}},
		{"remains of a replica", !q.replica.get().Exists() && q.replica.get() != localReplica{}, states{}},
		{"offer of no saved copy", !q.saved().get().Exists() && q.saved().get().offeredTo != nil, states{}},
		{"empty transition", q.transition.value != nil && q.transition.get() == transition{}, states{}},
		{"complete incoming handoff", q.incoming().get() != nil && q.incoming().get().chunks.left == 0, states{}},
	} {
		if want := g.in[q.state]; want != may && g.isSet != (want == always) {
			return fmt.Errorf("%s: %v in state %d, want %v: %+v", g.name, g.isSet, q.state, !g.isSet, *q)
		}
	}
	return nil
}

// checkPartitions runs checkGroups, and verifies the counters that summarize all partitions.
func checkPartitions(n *Core) error {
	held, saved := 0, 0
	for p := range n.parts {
		q := &n.parts[p]
		if err := q.checkGroups(); err != nil {
			return fmt.Errorf("%s, partition %d: %w", n.Self, p, err)
		}
		if holder, _ := n.Holder(ring.Partition(p)); holder == n.Self && q.state != holding {
			return fmt.Errorf("%s routes partition %d to itself, but does not hold it", n.Self, p)
		}
		if q.state == holding {
			held++
		}
		if q.saved().get().Exists() {
			saved++
		}
	}
	if held != n.held || saved != n.saved.unmerged {
		return fmt.Errorf("%s counts %d held and %d saved partitions, and has %d and %d", n.Self, n.held, n.saved.unmerged, held, saved)
	}
	return nil
}

// Only a group's own methods assign to its fields. The compiler cannot enforce that within a package.
func TestGroupsOwnTheirFields(t *testing.T) {
	dir, err := build.ImportDir(".", 0)
	if err != nil {
		t.Fatal(err)
	}
	fset, info := token.NewFileSet(), &types.Info{Uses: map[*ast.Ident]types.Object{}}
	var files []*ast.File
	for _, name := range dir.GoFiles {
		file, err := parser.ParseFile(fset, name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
	}
	pkg, _ := (&types.Config{Error: func(error) {}}).Check("core", fset, files, info) // the imports are not needed
	owners, writes := groupFields(pkg), 0
	for _, file := range files {
		for _, decl := range file.Decls {
			for _, field := range writtenFields(decl) {
				owner, isOwned := owners[info.Uses[field]]
				if !isOwned {
					continue
				}
				writes++
				if f := decl.(*ast.FuncDecl); f.Recv == nil || types.ExprString(f.Recv.List[0].Type) != "*"+owner {
					t.Errorf("%v: %s writes %s.%s; use a method of that type", fset.Position(field.Pos()), f.Name, owner, field)
				}
			}
		}
	}
	if writes == 0 {
		t.Error("found no assignment to any group")
	}
}

// groupFields maps the fields of partition's groups to the names of their types.
func groupFields(pkg *types.Package) map[types.Object]string {
	owners := map[types.Object]string{}
	for _, parent := range []string{"partition", "transition"} {
		for group := range pkg.Scope().Lookup(parent).Type().Underlying().(*types.Struct).Fields() {
			typ := group.Type()
			if named, ok := typ.(*types.Named); ok && named.Obj().Name() == "sparse" {
				typ = named.TypeArgs().At(0)
			}
			if pointer, ok := typ.(*types.Pointer); ok {
				typ = pointer.Elem()
			}
			name := types.TypeString(typ, types.RelativeTo(pkg))
			if s, ok := typ.Underlying().(*types.Struct); ok && name != "member" {
				for field := range s.Fields() {
					owners[field] = name
				}
			}
		}
	}
	return owners
}

// writtenFields returns the fields on the path to each target of an assignment in decl.
func writtenFields(decl ast.Decl) (fields []*ast.Ident) {
	var add func(target ast.Expr)
	add = func(target ast.Expr) {
		switch e := target.(type) {
		case *ast.SelectorExpr:
			fields = append(fields, e.Sel)
			add(e.X)
		case *ast.IndexExpr:
			add(e.X)
		}
	}
	for node := range ast.Preorder(decl) {
		switch s := node.(type) {
		case *ast.IncDecStmt:
			add(s.X)
		case *ast.AssignStmt:
			for _, target := range s.Lhs {
				add(target)
			}
		}
	}
	return fields
}
