package keyparts_test

import (
	"strings"
	"testing"
	"unicode"

	"github.com/noriahq/noria/bucket/keyparts"
)

// Keys consist of length-prefixed parts. "0!" marks a namesake: a token or proxy identity whose ID
// collides with an API key's. Keys that start with "rls" come from Envoy's rate limit service API.

func TestShow(t *testing.T) {
	for key, want := range map[string]string{
		"6:tokens3:ann6:gpt-4o": "tokens: ann / gpt-4o",
		"6:global":              "global: (all callers)",
		"4$team4:acme":          "team: acme",
		"4:user0!3:ann2:de":     "user: ann (namesake) / de",
		"4:user11@203.0.113.7":  "user: (address 203.0.113.7)",
		"4:team3=ann2:de":       "team: (caller ann) / de",
		"4:team3~ann2:de":       "team: (caller ann) (namesake) / de",
		"4:team10+0123456789":   "team: (caller #01234567)",
		"4:team10^0123456789":   "team: (caller #01234567) (namesake)",
		"4:user0-":              "user: (missing)",
		"4:user0:":              `user: ""`,
		"4:user5:a / b":         `user: "a / b"`,
		"4:user5:\x1b[2J\n":     `user: "\x1b[2J\n"`,
		"4:user43#" + strings.Repeat("Ab", 22)[:43]: "user: #AbAbAbAb",
		"rls4:shop4:user3:ann4:path2:/a":            "shop: user=ann path=/a",
		"rls4:shop4:path3*/a*":                      "shop: path=/a* (shared)",
		"rls4:shop6/minute4:user3:ann":              "shop: user=ann (per minute)",
	} {
		if got := keyparts.Show(key); got != want {
			t.Errorf("Show(%q) = %s, want %s", key, got, want)
		}
	}
}

func TestShowKeepsUnstructuredKeys(t *testing.T) {
	for _, key := range []string{
		"", "ann", "user:42", "2:42", "7:ann", "4:user3:anna", "4:user3?ann", "4:user0!", "4:user1+a", "0:", "rls", "rls#AbAb", "rls4:shop4:user",
	} {
		if got := keyparts.Show(key); got != key {
			t.Errorf("Show(%q) = %s, want the key", key, got)
		}
	}
}

// A key in parts has no character that a terminal would interpret.
func FuzzShow(f *testing.F) {
	f.Add("6:tokens3:ann9#\n23456789")
	f.Add("rls1:\x1b1/\r1:\t1*\x9b")
	f.Fuzz(func(t *testing.T, key string) {
		if got := keyparts.Show(key); got != key && strings.ContainsFunc(got, func(r rune) bool { return !unicode.IsPrint(r) }) {
			t.Errorf("Show(%q) = %q", key, got)
		}
	})
}
