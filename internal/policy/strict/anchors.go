package strict

import (
	"slices"

	"github.com/goccy/go-yaml/ast"
)

// maxExpanded bounds the values after alias expansion. Larger files may have one value per byte.
const maxExpanded = 100_000

// ParseShared is Parse with anchors, aliases and merge keys. It ignores tags. When a merge repeats
// a name, the later field wins. Aliases share their anchor's Node and position.
func ParseShared(b []byte) (*Node, error) {
	return parse(b, &converter{anchors: map[string]*Node{}, sizes: map[*Node]subtreeSize{}, maxValues: max(maxExpanded, len(b))})
}

type subtreeSize struct{ nodes, depth int }

// checkExpansion records node's size and returns it, or reports an oversized node and returns an Empty one.
func (t *converter) checkExpansion(node *Node, at ast.Node) *Node {
	if t.anchors == nil || t.sizes[node].nodes > 0 {
		return node
	}
	w := subtreeSize{nodes: 1}
	add := func(n *Node) {
		below := t.sizes[n]
		w.nodes, w.depth = w.nodes+below.nodes, max(w.depth, below.depth+1)
	}
	for _, item := range node.Items {
		add(item)
	}
	for _, f := range node.Fields {
		add(f.Value)
	}
	if w.nodes > t.maxValues || w.depth > maxNodeDepth {
		t.addError(t.errorAtNode(at, "aliases expand to more than %d values or %d nesting levels", t.maxValues, maxNodeDepth))
		node, w = &Node{Line: node.Line, Column: node.Column}, subtreeSize{nodes: 1}
	}
	t.sizes[node] = w
	return node
}

// resolveAlias returns the node for an anchor, an alias or a tag.
func (t *converter) resolveAlias(n ast.Node, depth int) *Node {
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

// mergeFields applies the merge key e and records the added names in merged.
func (t *converter) mergeFields(node *Node, e *ast.MappingValueNode, merged map[string]bool, depth int) {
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
			node.dropField(f.Name)
			node.Fields = append(node.Fields, f)
			merged[f.Name] = true
		}
	}
}

func (n *Node) dropField(name string) {
	n.Fields = slices.DeleteFunc(n.Fields, func(f Field) bool { return f.Name == name })
}
