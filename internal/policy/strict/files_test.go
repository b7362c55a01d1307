package strict

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// ParseFiles merges the files. If an entry is in two files, the error has both positions.
func TestParseFiles(t *testing.T) {
	for _, c := range []struct{ a, b, want string }{
		{"a: {b: 1}\nc: [d]\n", "a:\n  e: 2\nc:\n- f\ng: h\n", "{a: {b: 1, e: 2}, c: [d, f], g: h}"},
		{"a: {b: [1]}\n", "a: {b: [2]}\n", "{a: {b: [1, 2]}}"},
		{"", "a: b", "{a: b}"},
		{"a:\n", "a: {b: c}\n", "{a: {b: c}}"},
		{"a: {b: 1}\n", "\na:\n  b: 2\n", "b.yaml:3:3 a.b is already defined at a.yaml:1; define it in only one file"},
		{"a: {b: {c: 1}}\n", "a: {b: {d: 2}}\n", "b.yaml:1:5 a.b is already defined at a.yaml:1; define it in only one file"},
		{"a: b\n", "a: [c]\n", "b.yaml:1:1 a is already defined at a.yaml:1; define it in only one file"},
		{"a: b\nc\n", "\na: [", "a.yaml:2:1 "},
		{"a: b\r\n", "\r\na: [", "b.yaml:2:4 sequence end token ']' not found"},
	} {
		files, root, err := ParseFiles("dir", []string{"a.yaml", "b.yaml"}, [][]byte{[]byte(c.a), []byte(c.b)})
		got := plainText(root)
		if err != nil {
			var at *Error
			errors.As(err, &at)
			name, line := files.At(at.Line)
			got = fmt.Sprintf("%s:%d:%d %v", name, line, at.Column, at)
		}
		if !strings.HasPrefix(got, c.want) || err == nil && got != c.want {
			t.Errorf("%q and %q (-want +got):\n%s", c.a, c.b, cmp.Diff(c.want, got))
		}
	}
	files := Files{{Name: "dir"}, {Name: "a"}, {Name: "b", Above: 3}}
	for line, want := range map[int]string{0: "dir 0", 1: "a 1", 3: "a 3", 4: "b 1", 9: "b 6"} {
		if name, number := files.At(line); fmt.Sprint(name, " ", number) != want {
			t.Errorf("line %d is %s %d, want %s", line, name, number, want)
		}
	}
}
