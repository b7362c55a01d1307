package policy

import (
	"strings"
	"testing"
)

func withModels(models string) string {
	return "models: {gpt-4o: gpt-4o-20*}\nroutes: {r: {kind: openai, upstreams: [{url: 'http://a', models: " + models + "}]}}"
}

func TestOwnName(t *testing.T) {
	p := mustParse(t, withModels(`{"*": small, "gpt-*": "gpt-*", "gpt-5*": five, gpt-4o: eu-4o, gpt-4o-2024: old}`), nil)
	u := p.Routes[0].UpstreamAt(0)
	for requested, want := range map[string]string{
		"gpt-4o": "eu-4o", "gpt-4o-2025": "eu-4o", "gpt-4o-2024": "old", "gpt-5-mini": "five", "gpt-3": "gpt-3", "other": "small",
		"models/gpt-5": "five", "": "",
	} {
		if got := u.OwnName(requested, p.ModelName(requested)); got != want {
			t.Errorf("%q is served as %q, want %q", requested, got, want)
		}
	}
	u = mustParse(t, withModels("{a: b}"), nil).Routes[0].UpstreamAt(0)
	if !u.Serves("a") || u.Serves("b") || u.OwnName("c", "c") != "c" {
		t.Errorf("a mapping does not restrict the models to its keys: %+v", u)
	}
}

func TestOwnNamesAreHashedAndOverridden(t *testing.T) {
	list, mapped := mustParse(t, withModels("[a]"), nil), mustParse(t, withModels("{a: b}"), nil)
	if other := mustParse(t, withModels("{a: c}"), nil); list.Hash == mapped.Hash || other.Hash == mapped.Hash {
		t.Error("the hash ignores the upstream's names")
	}
	overridden := mustParse(t, withModels("{a: b}"), map[string]string{"NORIA_ROUTES_R_UPSTREAMS_0_MODELS": "a"})
	if names := overridden.Routes[0].UpstreamAt(0).OwnNames; names != nil {
		t.Errorf("a list in a variable leaves the names %v", names)
	}
}

func TestInvalidOwnNames(t *testing.T) {
	for text, want := range map[string]string{
		withModels("{}"):           "is empty",
		withModels("{a: [b, c]}"):  "models.a is a list, expected a single value",
		withModels("[a: b]"):       "expected one mapping",
		withModels("{a: }"):        "expected a single value",
		withModels("{a: ''}"):      "expected the upstream's name",
		withModels("{a: ..}"):      "expected the upstream's name",
		withModels("{a: 'b, c'}"):  "expected the upstream's name",
		withModels("{'a*': 'b*'}"): "or a* to leave the names unchanged",
		withModels("{'*a': b}"):    "a prefix with * only at the end",

		withModels("{" + strings.Repeat("a", 257) + ": b}"):             "can never apply",
		withModels("{a: " + strings.Repeat("b", 257) + "}"):             "257 bytes",
		"routes: {r: {upstreams: [{url: 'http://a', models: {a: b}}]}}": "requires kind openai or anthropic",
	} {
		if _, err := Parse("noria.yaml", []byte(text), nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}

func TestOwnNameThatNeverAppliesIsReported(t *testing.T) {
	for route, want := range map[string]string{
		"path: /openai/deployments/a, upstreams: [{url: 'http://u', models: {a: b, c: d}}]":      `for "c" never applies`,
		"upstreams: [{url: 'http://u/openai/deployments/x', models: {a: b, c: x, d: d}}]":        `for "a" never applies`,
		"upstream_path: /openai/deployments/x/y, upstreams: [{url: 'http://u', models: {a: b}}]": `deployment x;`,
		"path: /openai/deployments, upstreams: [{url: 'http://u', models: {a: b}}]":              "",
	} {
		wantFinding(t, "routes: {r: {kind: openai, "+route+"}}", want)
	}
}
