package identity

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

// To save memory, a key file that is a plain YAML list (a keyList) is parsed entry by entry. The
// result must equal the YAML library's for the whole file.

// parseByEntry returns false if text is not a keyList.
func parseByEntry(text []byte) (ring keyRing, ok bool, err error) {
	l, ok := splitList(text)
	if !ok {
		return nil, false, nil
	}
	f := newKeyFileParser("keys.yaml", text, nil)
	f.readEntries(&l)
	ring, err = f.result()
	return ring, true, err
}

func parseWhole(text []byte) (keyRing, error) {
	f := newKeyFileParser("keys.yaml", text, nil)
	f.parseYAML(text, 0)
	return f.result()
}

func callersOf(ring keyRing) map[string]string {
	all := map[string]string{}
	for digest, owner := range ring {
		all[fmt.Sprintf("%x", digest)] = fmt.Sprintf("%+q", fmt.Sprintf("%+v %d", *owner.caller, owner.expires))
	}
	return all
}

func genValue() *rapid.Generator[string] {
	text := rapid.StringOfN(rapid.SampledFrom([]rune("aaZ09   _-./@+=~:,#'\"{}[]()$;&*!|>%?\\\u00f6\u00a0\u0085\u2028\ufeff\t")), 1, 6, -1)
	return rapid.Custom(func(t *rapid.T) string {
		s := text.Draw(t, "text")
		switch rapid.IntRange(0, 59).Draw(t, "form") {
		case 0:
			return `"` + strings.NewReplacer(`"`, `\"`, `\`, `\\`).Replace(s) + `"`
		case 1:
			return `"` + s + `"`
		case 2:
			return "'" + strings.ReplaceAll(s, "'", "''") + "'"
		case 3:
			return s
		case 4:
			return rapid.SampledFrom([]string{
				"null", "~", "true", "0x1F", "007", "1_000", "1e5", ".inf", "2026-01-02", "12:30", "user:42", "a b",
				"a  b", "a: b", "a #b", "a#b", "https://h/p?a=b#c",
				"-", "- a", "", "[a]", "{a: b}", "&a b", "*a", "!!str a", "|\n        a", ">\n        a\n        b",
				"\"a\n        b\"", "a\n        b", "'a\n\n  b'", "<<",
			}).Draw(t, "special")
		default:
			return rapid.SampledFrom([]string{
				"kim", "user1", "free", "J\u00f6rg", "Joe's & Sons, Inc.", "a (b)", "a@b.example", "42",
			}).Draw(t, "usual")
		}
	})
}

func genEntry(t *rapid.T, indent string) string {
	value := genValue()
	rarely := func(odd ...string) string { // returns "" most of the time
		return rapid.SampledFrom(append(make([]string, 8*len(odd)), odd...)).Draw(t, "rarely")
	}
	quote := rarely("'", `"`)
	hash := rapid.StringMatching("[0-9a-f]{64}|[0-9]{64}|[0-9A-F]{64}").Draw(t, "hash")
	fields := []string{"sha256: " + quote + hash[len(rarely("1")):] + quote, "id: " + value.Draw(t, "id")}
	for _, name := range []string{"tier", `"org"`} {
		if rapid.Bool().Draw(t, name) {
			fields = append(fields, name+rarely("s")+": "+value.Draw(t, "value"))
		}
	}
	if rapid.Bool().Draw(t, "expires") {
		end := rapid.SampledFrom([]string{
			"2030-01-31", "2030-01-31T18:00:00Z", "2030-01-31T18:00:00.5+01:00", "1960-01-01", "9999-12-31",
		}).Draw(t, "end")
		fields = append(fields, "expires: "+quote+end+rarely("x", " 18:00")+quote)
	}
	var attributes []string
	for i := range rapid.IntRange(0, 2).Draw(t, "attributes") {
		attributes = append(attributes,
			rapid.SampledFrom([]string{"a", "my name", "'c'", `"d"`, "null", "7", "e:f"}).Draw(t, "attribute")+
				strings.Repeat("x", i)+": "+value.Draw(t, "its value"))
	}
	note := func() string { return rarely(" # it's", " #", "  ", "\n# - a: [", "\n      # b", "\n", "\n   ") }
	if form := rapid.IntRange(0, 6).Draw(t, "form of the entry"); form == 0 {
		return fmt.Sprintf("%s- {\"sha256\":%q,\"id\":%q}", indent, hash, value.Draw(t, "JSON"))
	} else if form < 3 {
		if len(attributes) > 0 {
			fields = append(fields, "attributes: {"+strings.Join(attributes, ", ")+"}")
		}
		comma := rapid.SampledFrom([]string{", ", ",", " , ", ",\n" + indent + "  "}).Draw(t, "comma")
		return indent + "- {" + strings.Join(rapid.Permutation(fields).Draw(t, "order"), comma) + "}" + note()
	}
	if len(attributes) > 0 {
		inner := "\n" + indent + rapid.SampledFrom([]string{"    ", "      ", "     ", "   "}).Draw(t, "inner blanks")
		fields = append(fields, "attributes:"+note()+inner+strings.Join(attributes, inner))
	}
	blanks := rapid.SampledFrom([]string{" ", " ", " ", "   ", "\n" + indent + "  "}).Draw(t, "behind the dash")
	between := "\n" + indent + "  "
	if blanks == "   " {
		between += "  "
	}
	for i := range fields {
		fields[i] += note()
	}
	return indent + "-" + blanks + strings.Join(rapid.Permutation(fields).Draw(t, "order"), between)
}

func genFile(t *rapid.T) []byte {
	indent := rapid.SampledFrom([]string{"", "  ", "    "}).Draw(t, "blanks")
	text := rapid.SampledFrom([]string{
		"keys:\n", "keys:\n", "keys: # all\n\n", "# all\nkeys:\n  # first\n", "---\nkeys:\n", "", "\"keys\":\n",
		"keys:\n", "keys:\n", "keyz:\n", "keys: null\n", "keys:  \n", "---\n",
	}).Draw(t, "head")
	for range rapid.IntRange(0, 4).Draw(t, "entries") {
		text += genEntry(t, indent) + "\n"
	}
	text += rapid.SampledFrom([]string{
		"", "", "", "", "", "", "", "", "", "", "", "", "more: 1\n", "---\nkeys: []\n", "...\n", "# end", "keys: []\n",
		" - a\n", "- a", "  - a: b\n",
	}).Draw(t, "end")
	if rapid.Bool().Draw(t, "no line at the end") {
		text = strings.TrimSuffix(text, "\n")
	}
	if rapid.IntRange(0, 3).Draw(t, "lines") == 0 {
		text = strings.ReplaceAll(text, "\n", "\r\n")
	}
	return []byte(text)
}

func TestParseByEntryMatchesLibrary(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		text := genFile(t)
		want, wantErr := parseWhole(text)
		got, ok, err := parseByEntry(text)
		if !ok {
			return
		}
		if (err == nil) != (wantErr == nil) {
			t.Fatalf("%s\nentry by entry: %v\nwhole: %v", text, err, wantErr)
		}
		if diff := cmp.Diff(callersOf(want), callersOf(got)); diff != "" {
			t.Fatalf("%s\n(-whole +entry by entry):\n%s", text, diff)
		}
	})
}

// The entries partition the file, start at the reported lines, and parse as the whole does.
func FuzzKeyList(f *testing.F) {
	hash, other := HashKey("secret"), HashKey("other")
	for _, text := range []string{
		"keys:\n  - sha256: " + hash + "\n    id: kim\n  - {sha256: " + other + ", id: tom, attributes: {a: b}}\n",
		"# all\r\n---\r\nkeys: # c\r\n- id: \"a b\" # c\r\n  sha256: '" + hash + "'\r\n  attributes:\r\n    a: b\r\n",
		"-\n  sha256: " + hash + "\n  id: |\n    kim\n- {\"sha256\":\"" + other + "\",\"id\":\"tom\"}",
		"keys:\n- a\n---\n- b", "keys:\n  -\n {sha256: " + hash + ", id: kim}", "- id: \"a\n- b\"\n  sha256: " + hash,
		"keys:\n- \"a\n- b\"", "keyz:\n- a", "a: [\n- b",
	} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		l, ok := splitList(text)
		if !ok {
			return
		}
		parts := slices.Clone(l.head)
		for line, entry := range l.all() {
			if at := 1 + bytes.Count(parts, []byte("\n")); at != line || !isDash(entry, l.indent) {
				t.Fatalf("%q begins in line %d by its number, and in fact in line %d", entry, line, at)
			}
			parts = append(parts, entry...)
		}
		if !bytes.Equal(parts, text) {
			t.Fatalf("the parts are %q", parts)
		}
		want, wantErr := parseWhole(text)
		got, _, err := parseByEntry(text)
		if err != nil && wantErr == nil { // the library accepts quotes that end in the next entry, which is not valid YAML
			got, err = parseKeys("keys.yaml", text, nil)
		}
		if (err == nil) != (wantErr == nil) {
			t.Fatalf("entry by entry: %v\nwhole: %v", err, wantErr)
		}
		if diff := cmp.Diff(callersOf(want), callersOf(got)); diff != "" {
			t.Fatalf("(-whole +entry by entry):\n%s", diff)
		}
	})
}
