package strict

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

func minChunkConverter(anchors bool) *converter {
	t := &converter{chunkThreshold: 1, chunkSize: 1}
	if anchors {
		t.anchors, t.sizes, t.maxValues = map[string]*Node{}, map[*Node]subtreeSize{}, maxExpanded
	}
	return t
}

func TestChunkedParseMatchesWhole(t *testing.T) {
	for _, file := range []string{
		"a:\n  b: c\n  d:\n    e: [f, {g: h}]\n    i: j\nk: l\n",
		"# it's\n---\na: # b: c\n\n  # d\n  b:\n  - c\n  - d: e\n    f:\n      g: h\n  - - i\n    - j\nk:\nl: m # n\n",
		"- a:\n    b: c\n  d: e\n- f\n-\n  g: h\n",
		"a:\n- b: c\n  d: e\n- f\nb: |\n  x:\n    y\nc: d",
		"a:\n  b: 1\n  c: 2\n  b: 3\n",
		"a: b\nc:\n  d: &x e\n",
		"a:\r\n  b: c\r\n  d: e\r\nf: g\r\n",
		"a:\n  b: c\n---\nd: e\n",
		"a:\n  ? b\n  : c\n",
		"a:\n  b: \"x\n    y: z\"\n  c: d\n",
		"a: b\n  c: d\n",
		"a:\n    b: c\n  d: e\n",
		"a:\n  b: c\n  - d\n",
		"\"a\":\n  \"b c\":\n    d: e\n",
		"a:\n  b: ['x:y', {z: http://a:1}]\n",
	} {
		checkChunkedParse(t, file, false)
	}
	for _, file := range []string{
		"a: &x\n  b: c\nd:\n  e: *x\n  f:\n    <<: *x\n    g: h\n",
		"a:\n  - &x b\n  - *x\nc:\n  - *x\n",
		"a:\n  - *x\n",
	} {
		checkChunkedParse(t, file, true)
	}
}

// checkChunkedParse compares chunked and whole-file parsing.
func checkChunkedParse(t interface{ Errorf(string, ...any) }, file string, anchors bool) {
	whole := minChunkConverter(anchors)
	whole.chunkThreshold = len(file) + 10
	want, wantErr := parse([]byte(file), whole)
	got, err := parse([]byte(file), minChunkConverter(anchors))
	if (err == nil) != (wantErr == nil) || err == nil && dump(got) != dump(want) {
		t.Errorf("%q in chunks is\n%v, %v\nwant\n%v, %v", file, got, err, want, wantErr)
		return
	}
	if err != nil && strings.Split(formatErrors(err), " ")[0] != strings.Split(formatErrors(wantErr), " ")[0] {
		t.Errorf("%q in chunks says\n%s\nwant\n%s", file, formatErrors(err), formatErrors(wantErr))
	}
}

// Names are unique, because a duplicate may be reported at either occurrence.
func TestChunkedParseWithRandomNesting(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		var file strings.Builder
		var write func(indent, depth int)
		names := 0
		write = func(indent, depth int) {
			isList := rapid.Bool().Draw(r, "list")
			for range rapid.IntRange(1, 4).Draw(r, "entries") {
				file.WriteString(rapid.SampledFrom([]string{
					"", "", "", "\n", "# a: b\n", strings.Repeat(" ", indent) + "# c\n",
				}).Draw(r, "above"))
				file.WriteString(strings.Repeat(" ", indent))
				if isList {
					file.WriteString("- ")
				}
				if !isList || rapid.Bool().Draw(r, "mapping") {
					fmt.Fprintf(&file, "n%d:", names)
					names++
					if depth < 3 && rapid.Bool().Draw(r, "block") {
						file.WriteString(rapid.SampledFrom([]string{"\n", " # d\n", "  \n"}).Draw(r, "end"))
						write(indent+2+2*rapid.IntRange(0, 1).Draw(r, "further"), depth+1)
						continue
					}
					file.WriteString(" ")
				}
				file.WriteString(rapid.SampledFrom([]string{"a\n", "\"b: c\"\n", "[d, 'e']\n", "{f: g} # h\n", "5\n", "~\n"}).Draw(r,
					"value"))
			}
		}
		write(0, 0)
		checkChunkedParse(r, file.String(), false)
	})
}

func TestLargeFiles(t *testing.T) {
	testtier.Slow(t)
	const n = 8000
	var file strings.Builder
	file.WriteString("a:\n  b:\n")
	for i := range n {
		fmt.Fprintf(&file, "    name-%d: {c: d}\n", i)
	}
	root, err := Parse([]byte(file.String()))
	if err != nil {
		t.Fatal(err)
	}
	all := root.Fields[0].Value.Fields[0].Value.Fields
	if last := all[len(all)-1]; len(all) != n || last.Name != fmt.Sprintf("name-%d", n-1) || last.Line != n+2 {
		t.Errorf("%d entries, the last %s in line %d", len(all), last.Name, last.Line)
	}
	for more, want := range map[string]string{
		"    name-0: e\n":            fmt.Sprintf(`%d:5 duplicate name "name-0", first defined on line 3`, n+3),
		"    name: e\n    name: e\n": fmt.Sprintf(`%d:5 mapping key "name" already defined at [%d:5]`, n+4, n+3),
		"    name: [e\n":             fmt.Sprintf("%d:11 sequence end token ']' not found", n+3),
		"c:\n" + strings.Repeat("  - [dddddddddd, "+strings.Repeat("e, ", 1000)+"f]\n", 10) +
			"a: b\n": fmt.Sprintf("%d:1 mapping key \"a\" already defined at [1:1]", n+14),
		"c: [\n" + strings.Repeat("  dddddddd,\n", 100_000) + "]\n": fmt.Sprint(n+3,
			":1 the entry that starts here is longer than 1048576 bytes: write lists and mappings on multiple lines, without brackets"),
	} {
		_, err := Parse([]byte(file.String() + more))
		if diff := cmp.Diff(want, formatErrors(err)); diff != "" {
			t.Errorf("with %s (-want +got):\n%s", Clip(more), diff)
		}
	}
}
