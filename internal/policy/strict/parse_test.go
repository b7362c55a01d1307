package strict

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// dump renders n on one line, with positions.
func dump(n *Node) string {
	at := fmt.Sprintf("@%d:%d", n.Line, n.Column)
	switch n.Kind {
	case Mapping:
		var all []string
		for _, f := range n.Fields {
			all = append(all, fmt.Sprintf("%s@%d:%d: %s", f.Name, f.Line, f.Column, dump(f.Value)))
		}
		return "{" + strings.Join(all, ", ") + "}" + at
	case List:
		var all []string
		for _, item := range n.Items {
			all = append(all, dump(item))
		}
		return "[" + strings.Join(all, ", ") + "]" + at
	case Scalar:
		return fmt.Sprintf("%q", n.Text) + at
	default:
		return "-"
	}
}

func TestParse(t *testing.T) {
	for _, c := range []struct{ file, want string }{
		{"", "-"},
		{"# nothing\n", "-"},
		{"---\n", "-"},
		{"a: b\n", `{a@1:1: "b"@1:4}@1:1`},
		{
			"a: 0x10\nb: 1_000\nc: 1.50\nd: yes\ne: '1'\nf: true\n",
			`{a@1:1: "0x10"@1:4, b@2:1: "1_000"@2:4, c@3:1: "1.50"@3:4, d@4:1: "yes"@4:4, e@5:1: "1"@5:4, f@6:1: "true"@6:4}@1:1`,
		},
		{"a:\nb: ~\nc: null\n", `{a@1:1: -, b@2:1: -, c@3:1: -}@1:1`},
		{"a: [b, c]\n", `{a@1:1: ["b"@1:5, "c"@1:8]@1:4}@1:1`},
		{"a:\n  - b\n  - c: d\n", `{a@1:1: ["b"@2:5, {c@3:5: "d"@3:8}@3:5]@2:3}@1:1`},
		{"a: {b: c, d: {}}\n", `{a@1:1: {b@1:5: "c"@1:8, d@1:11: {}@1:14}@1:5}@1:1`},
		{"a: |\n  x\n  y\n", `{a@1:1: "x\ny"@1:4}@1:1`},
		{"\"a b\": c # d\n", `{a b@1:1: "c"@1:8}@1:1`},
	} {
		n, err := Parse([]byte(c.file))
		if err != nil {
			t.Errorf("Parse(%q): %v", c.file, err)
			continue
		}
		if diff := cmp.Diff(c.want, dump(n)); diff != "" {
			t.Errorf("Parse(%q) (-want +got):\n%s", c.file, diff)
		}
	}
}

func TestParseErrors(t *testing.T) {
	for file, want := range map[string]string{
		"a: &x b\nc: *x\n":                "1:4 anchors, aliases and tags are not supported here; 2:4 anchors, aliases and tags are not supported here",
		"a: !!str b\n":                    "1:4 anchors, aliases and tags are not supported here; quote values that start with !",
		"a: b\n---\nc: d\n":               "3:2 a second document starts here; only one is allowed",
		"5: a\n":                          `1:1 "5" is not a valid name`,
		"a:\n\tb: c\n":                    "2:1 tab in indentation: YAML requires spaces, so replace each tab with two",
		"a:\n\u00a0\u00a0b: c\n":          "2:1 a non-breaking space, which only looks like a space: use a regular space",
		"a:\n  b:\u00a0c\n":               "2:3 a non-breaking space after the colon, which only looks like a space: use a regular space",
		"a: “b”\n":                        `1:4 “ is a smart quote: use " instead`,
		"‘a’: b\n":                        "1:1 ‘ is a smart quote: use ' instead",
		"```yaml\na: b\n```\n":            "1:1 this line is a Markdown code fence, not YAML: delete it",
		"a: b\n```\n":                     "2:1 this line is a Markdown code fence, not YAML: delete it",
		"a: b\n'a': c\n":                  `2:1 mapping key "a" already defined at [1:1]`,
		"{a, \"a\"}":                      `1:5 duplicate name "a", first defined on line 1`,
		"{a: b,\n a}":                     `2:2 duplicate name "a", first defined on line 1`,
		strings.Repeat("[", 101):          "1:101 brackets are nested more than 100 deep",
		"a: " + strings.Repeat("x", 5000): "1:4097 line is longer than 4096 bytes; break it into several lines",
		strings.Repeat("- ", 70) + "a\n":  "1:131 mappings and lists are nested more than 64 deep",
		strings.Repeat("#\n", MaxText/2) + "a: b\n": "0:0 16777221 bytes, expected at most 16777216 (16 MiB)",
	} {
		_, err := Parse([]byte(file))
		if got := formatErrors(err); got != want {
			t.Errorf("Parse(%q...) says\n%s\nwant\n%s", Clip(file), got, want)
		}
	}
	_, err := Parse([]byte(strings.Repeat("- &a b\n", 100)))
	if got := strings.Count(formatErrors(err), ";"); got != maxErrors-1 {
		t.Errorf("%d errors are reported, want %d", got+1, maxErrors)
	}
}

func formatErrors(err error) string {
	all := []error{err}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		all = joined.Unwrap()
	}
	texts := make([]string, len(all))
	for i, err := range all {
		at := &Error{}
		errors.As(err, &at)
		texts[i] = fmt.Sprintf("%d:%d %v", at.Line, at.Column, err)
	}
	return strings.Join(texts, "; ")
}

func TestValues(t *testing.T) {
	whole, small, long, word := Whole(1, 1_000_000), Whole[int64](0, 9), Duration(0, 90*time.Minute), Choice("one", "two", "three")
	for _, c := range []struct{ got, want string }{
		{result(whole("1_000")), "1000"},
		{result(whole("0")), "expected a whole number from 1 to 1000000"},
		{result(whole("1.0")), "expected a whole number from 1 to 1000000"},
		{result(small("9")), "9"},
		{result(small("0x1")), "expected a whole number from 0 to 9"},
		{result(long("1h")), "1h0m0s"},
		{result(long("2h")), "expected a duration from 0s to 1h30m, such as 50ms or 10s"},
		{result(long("5")), "expected a duration from 0s to 1h30m, such as 50ms or 10s"},
		{result(word("TWO")), "two"},
		{result(word("tow")), `expected one, two or three, did you mean "two"?`},
		{result(word("x")), "expected one, two or three"},
		{result(YesNo("true")), "true"},
		{result(YesNo("yes")), "expected true or false"},
		{result(Text("")), "must not be empty"},
		{result(URL("https://a:1/b")), "https://a:1/b"},
		{result(URL("a")), "expected http:// or https:// and a host, such as http://127.0.0.1:9000"},
	} {
		if c.got != c.want {
			t.Errorf("got %q, want %q", c.got, c.want)
		}
	}
}

func result[T any](v T, err error) string {
	if err != nil {
		return err.Error()
	}
	return fmt.Sprint(v)
}

// For any file, Parse returns a tree without duplicate names, or an error.
func FuzzParse(f *testing.F) {
	for _, seed := range []string{
		"a: b\n", "a: [b, {c: d}]\n", "a: &x\n  b: *x\n", "--- |\n x\n", "? a\n: b\n", "{", "- - -", "a: >\n  b\n",
		"%YAML 1.2\n---\n", "<<: a", "!!x y", "\"\\x", ": :",
		"a:\n  - b\n  -\n    c: d\n", "a: b\na: c\n", "{a: b, a: c}", "{a, a}", "- a\n-\n- - b\n",
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		n, err := Parse(b)
		if err != nil {
			if err.Error() == "" {
				t.Error("an error has no text")
			}
			return
		}
		checkInvariants(t, n)
	})
}

func checkInvariants(t *testing.T, n *Node) {
	t.Helper()
	seen := map[string]bool{}
	for _, f := range n.Fields {
		if seen[f.Name] || f.Value == nil || f.Line < 1 || f.Column < 1 {
			t.Fatalf("field %+v occurs twice, or has no position", f)
		}
		seen[f.Name] = true
		checkInvariants(t, f.Value)
	}
	for _, item := range n.Items {
		checkInvariants(t, item)
	}
	if n.Is() == "" {
		t.Fatalf("%+v is nothing", n)
	}
}

// UTF-16 is accepted. Legacy encodings are errors in values, but not in comments.
func TestParseEncodings(t *testing.T) {
	wide := []byte("\xff\xfe")
	for _, c := range "a: [b, \u00f6]\r\n" {
		wide = append(wide, byte(c), byte(c>>8))
	}
	for in, want := range map[string]string{
		string(wide): "", "# f\xfcr\na: [b, \u00f6]\n": "", "a:\n  - b\n  - \xf6l\n": "invalid encoding: save the file as UTF-8",
		"\n\na\x00:\x00": "invalid encoding: save the file as UTF-8",
	} {
		root, err := Parse([]byte(in))
		switch {
		case want != "":
			var parseErr *Error
			if !errors.As(err, &parseErr) || parseErr.Error() != want || parseErr.Line != 3 {
				t.Errorf("%q: %v, want %s, in line 3", in, err, want)
			}
		case err != nil:
			t.Errorf("%q: %v", in, err)
		case root.Fields[0].Value.Items[1].Text != "\u00f6":
			t.Errorf("%q: %+v", in, root.Fields[0].Value)
		}
	}
}
