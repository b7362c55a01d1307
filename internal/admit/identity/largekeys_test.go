package identity

import (
	"bytes"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Errors have positions and no secrets, without the library parsing the whole file.
func TestLargeKeyFileErrors(t *testing.T) {
	testtier.Slow(t)
	const n = 12_000
	all := string(manyKeys(n))
	if len(all) <= maxKeyEntry {
		t.Fatal("the file is a small one")
	}
	edit := func(old, now string) string { return strings.Replace(all, old, now, 1) }
	appended := "sha256: " + HashKey("secret") + "\n    id: kim\n"
	for name, c := range map[string]struct{ text, want string }{
		"none":       {all + "  - " + appended, ""},
		"an odd one": {edit("id: user5000\n", "id: \"user\\x35000\"\n"), ""},
		"notes": {
			edit("id: user5000\n    tier: free\n", "id: \"user\\x35000\"\n"+strings.Repeat("# secret\n", maxKeyEntry/8)), "",
		},
		"unknown field": {edit("id: user5000\n", "idd: user5000\n"), "keys.yaml:15003:5: unknown field idd, did you mean id?"},
		"plaintext key": {
			edit("id: user5000\n", "id: user5000\n    key: secret\n"),
			"keys.yaml:15004:5: unknown field key: plaintext keys are not stored; use sha256: with the output of noria config hash-key",
		},
		"open quote": {edit("id: user5000\n", "id: \"secret\n"), "keys.yaml:15003:9: invalid YAML"},
		"tab": {
			edit("    id: user5000\n", "\tid: secret\n"),
			"keys.yaml:15003:1: tab in indentation: YAML requires spaces, so replace each tab with two",
		},
		"twice":                {all + "  - " + appended + "  - " + appended, "keys.yaml:36004:11: duplicate of the key on line 36002"},
		"not below the dashes": {all + "- " + appended, "keys.yaml:36002:1: invalid YAML"},
		"another field":        {all + "more: 1\n", "keys.yaml:36002:1: unknown field more, expected keys"},
		"name of the list":     {edit("keys:", "kesy:"), "keys.yaml:1:1: unknown field kesy, expected keys"},
		"first dash": {
			edit("  - sha256", "- sha256"),
			"keys.yaml:2: the entry that starts here exceeds 1048576 bytes; align the dashes of all entries in one column",
		},
		"all": {strings.ReplaceAll(all, "tier:", "teir:"), "and more"},
	} {
		ring, err := parseKeys("keys.yaml", []byte(c.text), nil)
		switch {
		case c.want == "" && (err != nil || len(ring) < n):
			t.Errorf("%s: %d keys, %v", name, len(ring), err)
		case c.want != "" && (err == nil || !strings.HasSuffix(err.Error(), c.want) || strings.Contains(err.Error(), "secret")):
			t.Errorf("%s: %v, want %s", name, err, c.want)
		}
	}
}

// A file that is not a list is read whole, up to a maximum size.
func TestKeyFileWithoutList(t *testing.T) {
	testtier.Slow(t)
	text := append([]byte(`{"keys": [`+"\n"), bytes.Repeat([]byte(" \n"), maxYAMLInput/2)...)
	if _, err := parseKeys("keys.yaml", append(text, "]}"...), nil); err == nil ||
		!strings.Contains(err.Error(), "keys.yaml exceeds 16777216 bytes, so it must be a list under keys:") {
		t.Errorf("a long one: %v", err)
	}
	text = append(text[:100:100], `{"sha256": "`+HashKey("secret")+`", "id": "kim"}]}`...)
	if ring, err := parseKeys("keys.yaml", text, nil); err != nil || len(ring) != 1 {
		t.Errorf("a short one: %d keys, %v", len(ring), err)
	}
}
