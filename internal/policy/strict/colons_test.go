package strict

import (
	"regexp"
	"strconv"
	"strings"
	"testing"
)

func TestColonsInListsAreLiteral(t *testing.T) {
	for _, s := range []string{
		"http://10.1.0.1:8000", "10.0.0.1:7946", "localhost:80", "a:b", "a:b:c", "fd00::/8", "::1", "::ffff:10.0.0.1",
		"dns://x.example:5", "const.a:b",
		"12:30", "it's:5", `a"b:c`, "ü:ö", "\uE000:1", "x#y:z", "http://a/b:c#d",
	} {
		for _, file := range []string{
			"{x: [TEXT]}", "{x: [TEXT, b]}", "{x: [b, TEXT]}", "{x: [b,\n  TEXT ,c]}", "{y: {x: [TEXT]}}",
			"{y: [{x: [TEXT]}]}", "x: [TEXT]", "{x: [ TEXT ], y: z}",
			"# it's [ {\n{x: [TEXT]} # it's", "{w: 'a]', x: [TEXT]}", "{w: \"a\\\"]\", x: [TEXT]}",
		} {
			if strings.HasPrefix(s, ":") && file == "x: [TEXT]" { // a list outside of braces is left to the parser
				continue
			}
			n, err := Parse([]byte(strings.ReplaceAll(file, "TEXT", s)))
			if err != nil {
				t.Errorf("%s with %s: %v", file, s, err)
				continue
			}
			if got := dump(n); !strings.Contains(got, strconv.Quote(s)+"@") {
				t.Errorf("%s with %s is %s", file, s, got)
			}
		}
	}
}

func TestColonsAfterNamesSeparate(t *testing.T) {
	for file, want := range map[string]string{
		"{x: [a: b]}":                     `{x@1:2: [{a@1:6: "b"@1:9}@1:6]@1:5}@1:2`,
		"{x: [{a: b, c:d}]}":              `{x@1:2: [{a@1:7: "b"@1:10, c@1:13: "d"@1:15}@1:7]@1:5}@1:2`,
		"{x: [http://a:1, b], y: 5, z:1}": `{x@1:2: ["http://a:1"@1:6, "b"@1:18]@1:5, y@1:22: "5"@1:25, z@1:28: "1"@1:30}@1:2`,
		`{x: ["a": b]}`:                   `{x@1:2: [{a@1:6: "b"@1:11}@1:6]@1:5}@1:2`,
	} {
		n, err := Parse([]byte(file))
		if err != nil {
			t.Errorf("%s: %v", file, err)
		} else if got := dump(n); got != want {
			t.Errorf("%s is %s, want %s", file, got, want)
		}
	}
}

// A name with colons in braces is one name, as in block style. A colon without a space after it still ends other names.
func TestColonsInNames(t *testing.T) {
	positions := regexp.MustCompile(`@\d+:\d+`)
	for file, quoted := range map[string]string{
		"{llama3:8b: 1}":                 `{"llama3:8b": 1}`,
		"{a: 1, ft:gpt:acme::id: 2}":     `{a: 1, "ft:gpt:acme::id": 2}`,
		"w: {llama3:8b: {input: 2}}":     `w: {"llama3:8b": {input: 2}}`,
		"w: {llama3:8b:{input: 2}}":      `w: {"llama3:8b": {input: 2}}`,
		"{a: [{b:c: d}], e:f: [g:h]}":    `{a: [{"b:c": d}], "e:f": ["g:h"]}`,
		"{ # one\n  a:b: 1,\n  c:d: 2 }": `{"a:b": 1, "c:d": 2}`,
		"{a:b : 1, c : 2}":               `{"a:b": 1, c: 2}`,
		"{limit:100/m}":                  `{limit: "100/m"}`,
		"{listen:host:80, b: 1}":         `{listen: "host:80", b: 1}`,
		"{when:a ? b : c}":               `{when: "a ? b : c"}`,
		`{a: "x,y:z: 1", b: '{c:d: e}'}`: `{a: 'x,y:z: 1', b: "{c:d: e}"}`,
	} {
		var read [2]string
		for i, s := range []string{file, quoted} {
			n, err := Parse([]byte(s))
			if err != nil {
				t.Fatalf("%s: %v", s, err)
			}
			read[i] = positions.ReplaceAllString(dump(n), "")
		}
		if read[0] != read[1] {
			t.Errorf("%s is %s, want %s", file, read[0], read[1])
		}
	}
}
