package strict

import (
	"slices"

	"github.com/goccy/go-yaml/ast"
)

// maxShared is the maximum number of values after expanding all aliases. A file with more bytes may have as many values
// as bytes.
const maxShared = 100_000

// ParseShared is Parse for files with anchors, aliases and merge keys. It ignores tags. If a merge key adds a field
// with a name that the mapping also has, the later field counts. A Node that is referenced by an alias is in the tree
// several times, with the position of its anchor.
func ParseShared(b []byte) (*Node, error) {
	return parse(b, &tree{anchors: map[string]*Node{}, weights: map[*Node]weight{}, values: max(maxShared, len(b))})
}

// A weight is the size of a Node, including all nodes below it.
type weight struct{ nodes, depth int }

// weigh records the weight of the given Node and returns that Node. If it is too large, weigh records an error at the
// position of the second argument, and returns an Empty node.
func (t *tree) weigh(made *Node, at ast.Node) *Node {
	if t.anchors == nil || t.weights[made].nodes > 0 {
		return made
	}
	w := weight{nodes: 1}
	add := func(n *Node) {
		below := t.weights[n]
		w.nodes, w.depth = w.nodes+below.nodes, max(w.depth, below.depth+1)
	}
	for _, item := range made.Items {
		add(item)
	}
	for _, f := range made.Fields {
		add(f.Value)
	}
	if w.nodes > t.values || w.depth > maxNodes {
		t.addError(t.errorAtNode(at, "aliases expand to more than %d values or %d nesting levels", t.values, maxNodes))
		made, w = &Node{Line: made.Line, Column: made.Column}, weight{nodes: 1}
	}
	t.weights[made] = w
	return made
}

// resolveShared returns the node for an anchor, an alias or a tag.
func (t *tree) resolveShared(n ast.Node, depth int) *Node {
	switch n := n.(type) {
	case *ast.TagNode:
		return t.convert(n.Value, depth+1)
	case *ast.AnchorNode:
		made := t.convert(n.Value, depth+1)
		t.anchors[n.Name.GetToken().Value] = made
		return made
	case *ast.AliasNode:
		name := n.Value.GetToken().Value
		if made := t.anchors[name]; made != nil {
			return made
		}
		t.addError(t.errorAtNode(n, "alias %q refers to no earlier anchor", Clip(name)))
	}
	return &Node{}
}

// mergeFields adds the fields of the merge key e to the given Node, and records their names in the map merged.
func (t *tree) mergeFields(made *Node, e *ast.MappingValueNode, merged map[string]bool, depth int) {
	from := t.convert(e.Value, depth+1)
	all := []*Node{from}
	if from.Kind == List {
		all = slices.Clone(from.Items)
		slices.Reverse(all) // the first mapping takes precedence
	}
	for _, one := range all {
		if one.Kind != Mapping {
			t.addError(t.errorAtNode(e.Key, "<< has %s, expected an alias of a mapping, or a list of them", one.Is()))
			continue
		}
		for _, f := range one.Fields {
			made.dropField(f.Name)
			made.Fields = append(made.Fields, f)
			merged[f.Name] = true
		}
	}
}

// dropField removes the field called name.
func (n *Node) dropField(name string) {
	n.Fields = slices.DeleteFunc(n.Fields, func(f Field) bool { return f.Name == name })
}
