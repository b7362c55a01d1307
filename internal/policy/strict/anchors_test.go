package strict

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// plainText returns n on one line, without positions.
func plainText(n *Node) string {
	var all []string
	switch n.Kind {
	case Mapping:
		for _, f := range n.Fields {
			all = append(all, f.Name+": "+plainText(f.Value))
		}
		return "{" + strings.Join(all, ", ") + "}"
	case List:
		for _, item := range n.Items {
			all = append(all, plainText(item))
		}
		return "[" + strings.Join(all, ", ") + "]"
	case Scalar:
		return n.Text
	default:
		return "-"
	}
}

// Aliases and merge keys expand as in Envoy's ratelimit service.
func TestParseShared(t *testing.T) {
	for file, want := range map[string]string{
		"a: &x b\nc: *x\n":                                 "{a: b, c: b}",
		"a: &x {b: c}\nd: *x\n":                            "{a: {b: c}, d: {b: c}}",
		"a: &x\n  b: c\nd: [*x, *x]\n":                     "{a: {b: c}, d: [{b: c}, {b: c}]}",
		"a: &x {b: 1, c: 2}\nd: {<<: *x, b: 3}\n":          "{a: {b: 1, c: 2}, d: {c: 2, b: 3}}",
		"a: &x {b: 1, c: 2}\nd: {b: 3, <<: *x}\n":          "{a: {b: 1, c: 2}, d: {b: 1, c: 2}}",
		"a: &x {b: 1}\nc: &y {b: 2}\nd:\n  <<: [*x, *y]\n": "{a: {b: 1}, c: {b: 2}, d: {b: 1}}",
		"a: &x 1\nb: &x 2\nc: *x\n":                        "{a: 1, b: 2, c: 2}",
		"a: !!str 5\n":                                     "{a: 5}",
		"\uFEFFa: b\r\nc: d\r\n":                           "{a: b, c: d}",
	} {
		n, err := ParseShared([]byte(file))
		if err != nil {
			t.Errorf("ParseShared(%q): %v", file, err)
			continue
		}
		if diff := cmp.Diff(want, plainText(n)); diff != "" {
			t.Errorf("ParseShared(%q) (-want +got):\n%s", file, diff)
		}
	}
}

// Aliases cannot expand a small file to a huge one, and cannot refer to themselves.
func TestParseSharedErrors(t *testing.T) {
	bomb := "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n"
	for i := range 8 {
		bomb += fmt.Sprintf("a%d: &a%d [%s*a%d]\n", i+1, i+1, strings.Repeat(fmt.Sprintf("*a%d, ", i), 9), i)
	}
	deep := "a0: &a0 []\n"
	for i := range 100 {
		deep += fmt.Sprintf("a%d: &a%d [*a%d]\n", i+1, i+1, i)
	}
	for file, want := range map[string]string{
		bomb:                            "more than 100000 values",
		deep:                            "more than 100000 values or 64 nesting levels",
		"a: *x\n":                       `1:4 alias "x" refers to no earlier anchor`,
		"a: &x [*x]\n":                  `alias "x" refers to no earlier anchor`,
		"a: &x 5\nb: {<<: *x}\n":        `2:5 << has "5", expected an alias of a mapping`,
		"a: &x {b: c, b: d}\n":          "already defined",
		"a: {<<: {b: c}, b: d, b: e}\n": "already defined",
	} {
		if _, err := ParseShared([]byte(file)); err == nil || !strings.Contains(formatErrors(err), want) {
			t.Errorf("ParseShared(%q...) says\n%v\nwant\n%s", Clip(file), err, want)
		}
	}
}

// For any file, ParseShared returns a tree of limited size, or an error.
func FuzzParseShared(f *testing.F) {
	for _, seed := range []string{
		"a: &x b\nc: *x\n", "a: &x {b: c}\nd: {<<: *x, b: 3}\n", "a: &x [*x]\n", "<<: [a]", "&a {<<: *a}", "a: &x\n",
		"a: !!x &y\nb: *y\n", "? &a b\n: *a\n",
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		n, err := ParseShared(b)
		if err != nil {
			return
		}
		nodes := 0
		var count func(*Node, int)
		count = func(n *Node, depth int) {
			nodes++
			if nodes > maxExpanded || depth > maxNodeDepth+1 {
				t.Fatalf("more than %d nodes, or %d levels", nodes, depth)
			}
			for _, f := range n.Fields {
				count(f.Value, depth+1)
			}
			for _, item := range n.Items {
				count(item, depth+1)
			}
		}
		count(n, 0)
	})
}
