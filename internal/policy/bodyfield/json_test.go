package bodyfield

import (
	"bytes"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// modelMembers splits valid JSON with encoding/json, which is slow for many members.
func modelMembers(content []byte) (names []string, values []json.RawMessage) {
	d := json.NewDecoder(bytes.NewReader(content))
	if first, _ := d.Token(); first != json.Delim('{') {
		return nil, nil
	}
	for d.More() {
		var value json.RawMessage
		name, _ := d.Token()
		d.Decode(&value)
		names, values = append(names, name.(string)), append(values, value)
	}
	return names, values
}

// modelLookup is findMember on top of modelMembers.
func modelLookup(content []byte, name string) (value string, err error) {
	names, values := modelMembers(content)
	first, nested, _ := strings.Cut(name, ".")
	isMeant := func(s string) bool { return strings.EqualFold(s, name) || strings.EqualFold(s, first) }
	switch i := slices.IndexFunc(names, isMeant); {
	case i < 0:
		return "", ErrMissing
	case slices.ContainsFunc(names[i+1:], isMeant):
		return "", ErrRepeated
	case names[i] == name:
		if values[i][0] != '"' || json.Unmarshal(values[i], &value) != nil {
			return "", ErrNotString
		}
		return value, nil
	case names[i] == first:
		return modelLookup(values[i], nested)
	}
	return "", ErrSpelling
}

func pick(t *rapid.T, label string, from ...string) string {
	return rapid.SampledFrom(from).Draw(t, label)
}

func drawSpace(t *rapid.T) string { return pick(t, "space", "", "", " ", "\r\n\t") }

func drawString(t *rapid.T) string {
	pieces := rapid.SampledFrom([]string{
		"a", "é", "😀", ",", ":", "{", "}", "[", "]", " ", `\"`, `\\`, `\/`, `\b`, `\f`, `\n`, `\r`, `\t`,
		`\u0000`, `\u00E9`, `\ud83d`, `\uDE00`, `\ud83d\ude00`, `\ufffd`, "u0041",
	})
	return `"` + strings.Join(rapid.SliceOfN(pieces, 0, 5).Draw(t, "string"), "") + `"`
}

func drawObject(t *rapid.T, depth int) string {
	members := make([]string, rapid.IntRange(0, 4).Draw(t, "members"))
	for i := range members {
		name := pick(t, "name", `"user"`, `"\u0075ser"`, `"email"`, `"e\u006Dail"`, `"Uſer"`, `"user.email"`, "")
		if name == "" {
			name = drawString(t)
		}
		members[i] = drawSpace(t) + name + drawSpace(t) + ":" + drawSpace(t) + drawValue(t, depth) + drawSpace(t)
	}
	return "{" + strings.Join(members, ",") + drawSpace(t) + "}"
}

func drawValue(t *rapid.T, depth int) string {
	switch kind := pick(t, "kind", "string", "object", "array", "scalar"); {
	case kind == "scalar":
		return pick(t, "scalar", "0", "-1.5e999", "true", "null", "[]")
	case kind == "string" || depth == 0:
		return drawString(t)
	case kind == "array":
		return "[" + drawValue(t, depth-1) + "," + drawValue(t, depth-1) + "]"
	}
	return drawObject(t, depth-1)
}

// Names and lookups agree with encoding/json.
func TestJSONAgreesWithModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		for range 10 {
			content := drawSpace(t) + drawObject(t, 2) + drawSpace(t)
			b, _, _ := Read(nil, "", strings.NewReader(content))
			names, _ := modelMembers([]byte(content))
			if !slices.Equal(b.Names(), names) {
				t.Fatalf("%s has the names %q, want %q", content, b.Names(), names)
			}
			for _, name := range append(names, "user", "user.email", "user.user.email") {
				got, err := findMember(b.object, name)
				if want, wantErr := modelLookup([]byte(content), name); got != want || !errors.Is(err, wantErr) {
					t.Fatalf("%q in %s: %q, %v; want %q, %v", name, content, got, err, want, wantErr)
				}
			}
		}
	})
}

// largeObjects returns bodies of the largest size in which user.email is ann.
func largeObjects() map[string]string {
	fill := func(before, repeated, after string) string {
		return before + strings.Repeat(repeated, (MaxSize-len(before)-len(after))/len(repeated)) + after
	}
	const user = `"user":{"email":"ann"}}`
	return map[string]string{
		"one string": fill(`{"x":"`, "x", `",`+user),
		"members":    fill("{", `"a":1,`, user),
		"escapes":    fill("{", `"\n":1,`, user),
		"arrays":     fill("{", `"":[],`, user),
		"nested":     fill(`{"user":{`, `"a":1,`, `"email":"ann"}}`),
	}
}

// Any number of members is accepted, and none costs an allocation.
func TestJSONMembersAreCheap(t *testing.T) {
	testtier.SkipUnderRace(t)
	for name, content := range largeObjects() {
		allocations := testing.AllocsPerRun(1, func() {
			if got, err := lookup(typeJSON, "", content, "user.email"); got != "ann" {
				t.Errorf("%s: %q, %v; want ann", name, got, err)
			}
		})
		if allocations > 100 {
			t.Errorf("%s: %v allocations, want at most 100", name, allocations)
		}
	}
}

func BenchmarkLargeJSON(b *testing.B) {
	for name, content := range largeObjects() {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				lookup(typeJSON, "", content, "user.email")
			}
		})
	}
}
