package policy

import (
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/money"
)

// Warnings returns a policy's lint warnings.

// ModelName picks the most specific pattern, is idempotent and does not allocate.
func TestModelName(t *testing.T) {
	p := parseFragment(t, string(testdata(t, "models.yaml")), nil)
	for named, want := range map[string]string{
		"": "", "GPT-4o": "gpt-4o", "gpt-4o-2024-08-06": "gpt-4o", "gpt-4o-mini": "GPT", "gpt": "GPT", "Other": "Other",
		"us.anthropic.Claude-4-sonnet-v1": "sonnet", "a": "a", "aa": "sonnet", "gpt-tie": "tie",
		"models/gpt-4o": "gpt-4o", "models/models/x": "x", "models/": "models/", "publishers/google/models/x": "x",
		"projects/p/locations/l/publishers/google/models/x": "x",
		"projects/p/locations/l/endpoints/1":                "projects/p/locations/l/endpoints/1",
		"accounts/fireworks/models/x":                       "accounts/fireworks/models/x",
	} {
		if got := p.ModelName(named); got != want || p.ModelName(got) != got {
			t.Errorf("%q is %q and then %q, want %q", named, got, p.ModelName(got), want)
		}
		if n := testing.AllocsPerRun(5, func() { p.ModelName(named) }); n > 0 {
			t.Errorf("%q takes %v allocations", named, n)
		}
	}
	part, err := p.PartOf(parseFragment(t, "limits: {l: {key: model, limit: 1/s}}", nil).Limits[0], "model", "GPT-4o")
	if part.Value != "gpt-4o" || err != nil {
		t.Errorf("the part for GPT-4o is %v, %v", part, err)
	}
}

// A policy that relies on Google's prefixes keeps them.
func TestModelPrefixStays(t *testing.T) {
	for text, want := range map[string]string{
		`limits: {l: {limit: deny, when: 'model == "models/x"'}}`:             "models/x",
		`routes: {r: {kind: openai, llm: {weights: {models/x: {input: 2}}}}}`: "models/x",
		`limits: {l: {limit: deny, when: 'path == "/v1/models/x"'}}`:          "x",
	} {
		if got := parseFragment(t, text, nil).ModelName("models/x"); got != want {
			t.Errorf("%s: %q, want %q", text, got, want)
		}
	}
}

// Errors and warnings suggest a fix.
func TestModelMistakes(t *testing.T) {
	for text, want := range map[string]string{
		"models: {a: x*, b: X*}": "already an alias of a;",
		"models: {a: b, b: c}":   "already an alias of a;",
		"models: {a*: b}":        "a model name cannot contain *",
		"models: {a: 'b, c'}":    "or a list",
		"models: {a: models/b*}": "use b*",
		"limits: {l: {limit: 1/s, weights: {default: {input: 2}}}}":                                 "weights require unit: llm_tokens",
		"limits: {l: {unit: llm_tokens, limit: 1/s, weights: {a: {images: 10000000000}}}}":          "from 0 to 9999999999",
		"models: {a: a-*}\nlimits: {l: {unit: llm_tokens, limit: 1/s, weights: {a-1: {input: 2}}}}": `another name; use "a"`,
		"models: {a: a-*}\nlimits: {l: {limit: 1/s, when: 'model == \"A\"'}}":                       `another name; use "a"`,
	} {
		var got string
		if p, err := Parse("f", []byte(text), nil); err != nil {
			got = err.Error()
		} else {
			got = strings.Join(p.Warnings(), "\n")
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: %q, want %q in it", text, got, want)
		}
	}
}

// A limit has its own weights or those of the route, and omitted kinds have their defaults.
func TestWeightsOf(t *testing.T) {
	r := parseFragment(t, string(testdata(t, "models.yaml")), nil).Routes[0]
	for _, c := range []struct {
		limit   int
		model   string
		want    money.Weights
		isNamed bool
	}{
		{0, "x", money.Weights{2000, 2000, 3000, 3000, 2000, 5000, 5000, 5000}, false},
		{0, "sonnet", money.Weights{1000, 1000, 1000, 0, 5000, 1000, 7000, 8000, 500, 1e12, 11000}, true},
		{1, "sonnet", money.Weights{1000, 1000, 1000, 1000, 1000}, false},
		{2, "gpt-4o", money.Weights{1000, 2000, 3000, 4000, 5000, 6000, 7000, 8000, 9000, 10000, 11000}, true},
		{2, "x", money.Weights{1000, 1000, 1000, 1000, 1000, 1000, 1000, 1000}, false},
	} {
		l := r.Limits[c.limit]
		if got, isNamed := r.WeightsOf(l, c.model); got != c.want || isNamed != c.isNamed {
			t.Errorf("%s under %s: %v, %v, want %v, %v", c.model, l.Name, got, isNamed, c.want, c.isNamed)
		}
		if n := testing.AllocsPerRun(5, func() { r.WeightsOf(l, c.model) }); n > 0 {
			t.Errorf("%s under %s takes %v allocations", c.model, l.Name, n)
		}
	}
	byHand := Route{LLM: LLM{Weights: map[string]Weights{"a": {Input: 1, Output: 2, Cached: 3}}}}
	if got, _ := byHand.WeightsOf(nil, "a"); got != (money.Weights{1, 3, 1, 1, 1, 2, 2, 2}) {
		t.Errorf("weights that a program has set are %v", got)
	}
}

// The hash ignores explicit defaults and the order and case of patterns.
func TestHashOfModels(t *testing.T) {
	const route = "\nroutes: {r: {kind: openai, llm: {weights: {a: {output: 4"
	a := parseFragment(t, "models: {a: [b*, c]}"+route+"}}}}}", nil)
	if b := parseFragment(t, "models: {a: [C, a, B*]}"+route+", reasoning: 4, images: 0}}}}}", nil); a.Hash != b.Hash {
		t.Errorf("the hashes are %x and %x", a.Hash, b.Hash)
	}
}
