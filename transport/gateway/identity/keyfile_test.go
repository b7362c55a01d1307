package identity

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"
	"testing"

	"github.com/noriahq/noria/bucket/policy/textfile"
)

// For any text parseKeys returns keys or an error. Each key has a caller with an ID, and its hash is in the text.
func FuzzKeyFile(f *testing.F) {
	hash := HashKey("secret")
	for _, text := range []string{
		"", "keys:", "keys: []", "keys:\n  - {sha256: " + hash + ", id: kim}", "keys:\n- sha256: " + hash + "\n  id: 7\n  attributes: {a: b}",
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
			if c.ID == "" || c.Anonymous || !strings.Contains(strings.ToLower(string(textfile.UTF8(text))), hex.EncodeToString(digest[:])) {
				t.Errorf("%x is %+v's", digest[:], c)
			}
		}
	})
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

// Typing mistakes in a value are refused at their position, rather than giving the caller another tier. The same characters
// within a text are accepted.
func TestKeyFileSlips(t *testing.T) {
	hash := HashKey("secret")
	for text, want := range map[string]string{
		"- {sha256: " + hash + ", id: u1  tier: gold}\n":                       "keys.yaml:1:82: a comma is missing in this value",
		"- {sha256: " + hash + ", id: u1, tier: “gold”}\n":                     "is a quote of a word processor",
		"- sha256: " + hash + "\n  id: u1\n  tier: “gold”\n":                   "is a quote of a word processor",
		"- sha256: " + hash + "\n  id: ‘u1’\n":                                 "is a quote of a word processor",
		"- {sha256: " + hash + ", id: \"u1: a\", tier: \"“gold”\"}\n":          "",
		"- sha256: " + hash + "\n  id: Zoë “Z” O’Neil\n  attributes: {é: ü}\n": "",
	} {
		_, err := parseKeys("keys.yaml", []byte(text), nil)
		switch {
		case want == "" && err != nil:
			t.Errorf("%s is refused: %v", text, err)
		case want != "" && (err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "gold")):
			t.Errorf("%s: %v, want %q and no part of the value", text, err, want)
		}
	}
}
