package identity

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"
	"testing"
)

// Every parsed key has an ID, and its hash is in the input.
func FuzzKeyFile(f *testing.F) {
	hash := HashKey("secret")
	for _, text := range []string{
		"", "keys:", "keys: []", "keys:\n  - {sha256: " + hash + ", id: kim}",
		"keys:\n- sha256: " + hash + "\n  id: 7\n  attributes: {a: b}",
		"keys:\n- &a {sha256: 1}\n- *a", "---\n---\nkeys: null", "\t", "keys: [{", "? a\n: b", "!!map {}", "- |\n  a", "a: *b", "\xff: 1",
	} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		ring, err := parseKeys("keys.yaml", text, nil)
		if (ring == nil) != (err != nil) {
			t.Fatalf("parseKeys is %v, %v", ring, err)
		}
		for digest, owner := range ring {
			c := owner.caller
			if c.ID == "" || c.Anonymous || !strings.Contains(strings.ToLower(string(text)), hex.EncodeToString(digest[:])) {
				t.Errorf("%x is %+v's", digest[:], c)
			}
		}
	})
}

func TestKeyFileRejectsUnmarkedUTF16(t *testing.T) {
	if _, err := parseKeys("keys.yaml", []byte("[\x00]\x00"), nil); err == nil || !strings.Contains(err.Error(), "save the file as UTF-8") {
		t.Errorf("got %v, want an error about the encoding", err)
	}
}

// HashKey is plain SHA-256, so that other tools can compute it.
func TestHashKey(t *testing.T) {
	const want = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad" // FIPS 180-2, appendix B.1
	if got := HashKey("abc"); got != want || len(got) != 2*sha256.Size {
		t.Errorf("HashKey is %s, want %s", got, want)
	}
	for n := range 1000 {
		secret := strings.Repeat("k", n)
		if got, want := digestOf(secret), sha256.Sum256([]byte(secret)); got != want {
			t.Errorf("digestOf of %d bytes is %x, want %x", n, got, want)
		}
	}
}

// Typos are rejected rather than changing the tier. The same characters are valid inside strings.
func TestKeyFileTypos(t *testing.T) {
	hash := HashKey("secret")
	for text, want := range map[string]string{
		"- {sha256: " + hash +
			", id: u1  tier: gold}\n": "keys.yaml:1:82: a comma is missing before the next field name",
		"- {sha256: " + hash + ", id: u1, tier: “gold”}\n":                     "is a smart quote",
		"- sha256: " + hash + "\n  id: u1\n  tier: “gold”\n":                   "is a smart quote",
		"- sha256: " + hash + "\n  id: ‘u1’\n":                                 "is a smart quote",
		"- {sha256: " + hash + ", id: \"u1: a\", tier: \"“gold”\"}\n":          "",
		"- sha256: " + hash + "\n  id: Zoë “Z” O’Neil\n  attributes: {é: ü}\n": "",
	} {
		_, err := parseKeys("keys.yaml", []byte(text), nil)
		switch {
		case want == "" && err != nil:
			t.Errorf("%s is rejected: %v", text, err)
		case want != "" && (err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "gold")):
			t.Errorf("%s: %v, want %q and no part of the value", text, err, want)
		}
	}
}

func TestKeyFilePasteArtifacts(t *testing.T) {
	const fence, space = "this line is a Markdown code fence", "a non-breaking space"
	for text, want := range map[string]string{
		"```yaml\nkeys:\n  - sha256: HASH\n    id: kim\n```\n": "1:1: " + fence,
		"~~~\n- {sha256: HASH, id: kim}\n~~~\n":                "1:1: " + fence,
		"- sha256: HASH\n  id: kim\n```\n":                     "3:1: " + fence,
		"keys:\n__- sha256: HASH\n____id: kim\n":               "2:1: " + space,
		"- sha256: HASH\n__id: kim\n":                          "2:1: " + space,
		"-_sha256: HASH\n  id: kim\n":                          "1:2: " + space,
		"- sha256:_HASH\n  id: kim\n":                          "1:3: " + space,
		"- sha256: HASH\n  id:_kim\n":                          "2:3: " + space,
		"- {sha256: HASH,_id: kim}\n":                          "1:77: " + space,
	} {
		text = strings.NewReplacer("HASH", HashKey("secret"), "_", "\u00a0").Replace(text)
		if _, err := parseKeys("keys.yaml", []byte(text), nil); err == nil || !strings.HasPrefix(err.Error(), "keys.yaml:"+want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}
