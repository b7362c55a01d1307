package policy

import (
	"net/url"
	"strings"
	"testing"

	"golang.org/x/text/unicode/norm"
	"pgregory.net/rapid"
)

// All spellings of a name have one key, which a lookup by any of them finds.
func TestNFKCKeyMatchesItsLookup(t *testing.T) {
	p := withLimit(t, "key", "nfkc(trim(lower(body.user)))")
	padding := strings.Repeat("\u3000", maxNFKCBytes)
	for name, spellings := range map[string][]string{
		"admin":  {"ａｄｍｉｎ", " ＡDMIN\t", "𝐀dmⅰn", "ªdmİn", padding + "ａdmin" + padding, "\U0001CCD6dmin"},
		"sz09":   {"\uA7F1\U0001CCEF\U0001CCF0\U0001CCF9"},
		"fiänna": {"ﬁA\u0308nna"},
		"ǰ":      {"J\u030C"},
		"\u0308": {"¨"}, // a space and the accent

		strings.Repeat("a", 254): {strings.Repeat("𝐚", 254)},
	} {
		for _, spelling := range append(spellings, name) {
			key := matchedLimits(t, p, requestOf(t, "body user="+url.QueryEscape(spelling)))[0]
			part, err := p.PartOf(p.Limits[0], "body.user", spelling)
			if want := string(appendHash(nil, name)); !strings.HasSuffix(key, want) || !strings.HasSuffix(want, "#"+part.Value) || err != nil {
				t.Errorf("%.20q has the key %s, and a lookup finds %v, %v; want %s", spelling, key, part, err, want)
			}
		}
	}
}

// Whichever of these steps an application takes, in any order, it does not change a name's key.
func TestKeyFunctionsCoverApplications(t *testing.T) {
	all := keyFunctions{nfkc: true, trim: true, lower: true}
	steps := rapid.SampledFrom([]func(string) string{strings.TrimSpace, strings.ToLower, norm.NFKC.String, norm.NFC.String, norm.NFD.String})
	names := rapid.StringOfN(rapid.RuneFrom([]rune("aAjJäÄａＡℌﬁ㎒ǅΣς¨ \u00a0\u3000\u200b\u0308\u030c\u0323\u1100\u1161ｶﾞ")), 0, 8, -1)
	rapid.Check(t, func(t *rapid.T) {
		name := names.Draw(t, "name")
		read := name
		for _, step := range rapid.SliceOfN(steps, 1, 4).Draw(t, "steps") {
			read = step(read)
		}
		if got, want := all.normalize(name), all.normalize(read); got != want {
			t.Fatalf("%+q has the key %+q, but is read as %+q with the key %+q", name, got, read, want)
		}
	})
}

func TestNFKCIsBounded(t *testing.T) {
	long := strings.Repeat("\uFDFA", maxNFKCBytes/3+1) // each becomes 18 characters
	if got := (keyFunctions{nfkc: true}).normalize(long); got != long {
		t.Errorf("%d bytes become %d, want them unchanged", len(long), len(got))
	}
}

// nfkc is opt-in, and its place among the other functions does not matter.
func TestNFKCSyntax(t *testing.T) {
	for text, want := range map[string]string{
		"nfkc(lower(trim(body.user)))": "lower(trim(nfkc(body.user)))",
		"trim(lower(body.user))":       "lower(trim(body.user))",
		"nfkc(segment.2)":              "nfkc(segment.2)",
		"nfkc(lower(path))":            "use nfkc(segment.NUMBER)",
		"nfkc(client.ip)":              "use client.ip",
		"nfkc(nfkc(body.user))":        "such as nfkc(header.X-User)",
		"NFKC(body.user)":              "did you mean nfkc(PART)?",
	} {
		if p, err := parsePart(text); err == nil && p.String() != want || err != nil && !strings.HasSuffix(err.Error(), want) {
			t.Errorf("%s: %s, %v; want %s", text, p, err, want)
		}
	}
	if got := (keyFunctions{trim: true, lower: true}).normalize(" Ａdmin"); got != "ａdmin" {
		t.Errorf("without nfkc, the key is %q, want ａdmin", got)
	}
}
