package policy

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// modelPolicy has one limit with that condition, keyed by model.
func modelPolicy(when string) string {
	return fmt.Sprintf(`models: {sonnet: claude-s}
limits: {l: {key: model, limit: 1/s, when: %q}}
routes: {r: {kind: openai, upstreams: "http://up", limits: [l]}}
`, when)
}

// keysOfModel returns the keys that a POST to /v1 for model meets.
func keysOfModel(t rapid.TB, p *Policy, model string) []string {
	t.Helper()
	var m Met
	if err := p.Routes[0].Meet(&Attributes{Method: "POST", Path: "/V1", Model: p.ModelName(model)}, &m); err != nil {
		t.Fatal(err)
	}
	return m.Keys(nil)
}

func TestConditionsCoverDatedNames(t *testing.T) {
	const may, august = "gpt-4o-2024-05-13", "gpt-4o-2024-08-06"
	all := []string{"gpt-4o", may, august, "gpt-4o@20240806", "gpt-4o-mini", "gpt-4o-0806", "claude-s-20250514"}
	for when, want := range map[string][]string{
		`model == "gpt-4o"`:                   all[:4],
		`model.matches("^gpt-4o$")`:           all[:4],
		`model == "gpt-4o" && path == "/v1"`:  all[:4],
		`model != "gpt-4o" ? false : true`:    all[:4],
		`model in ["gpt-4o", "` + may + `"]`:  all[:4],
		`model == "sonnet"`:                   {"claude-s-20250514"},
		`model == "` + may + `"`:              {may},
		`size(model) == 6`:                    {"gpt-4o"},
		`!(model in ["gpt-4o"])`:              all[1:],
		`!model.startsWith("gpt-4o-")`:        {"gpt-4o", "gpt-4o@20240806", "claude-s-20250514"},
		`!(model in ["` + august + `"])`:      slices.Delete(slices.Clone(all), 2, 3),
		`model == "gpt-4o" && ` + onlyUndated: {"gpt-4o"},

		`model.endsWith("4o") && model != "` + august + `"`: {"gpt-4o", may, "gpt-4o@20240806"},
	} {
		p := parseFragment(t, modelPolicy(when), nil)
		var got []string
		for _, model := range all {
			keys := keysOfModel(t, p, model)
			if len(keys) > 0 {
				got = append(got, model)
			}
			if len(keys) > 0 && !strings.HasSuffix(keys[0], ":"+model) {
				t.Errorf("%s: %s has the key %q, want its own name", when, model, keys[0])
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s applies to %q, want %q", when, got, want)
		}
	}
}

// onlyUndated is the changelog's way to exempt all dated names.
const onlyUndated = `!model.matches("[-@]20[0-9-]+$")`

// A release without this rule hashes no further line.
func TestHashShowsCoveredDates(t *testing.T) {
	for when, want := range map[string]int{`model == "a"`: 1, `model == "a" && ` + onlyUndated: 0, `model.startsWith("a")`: 0} {
		if got := parseFragment(t, modelPolicy(when), nil).defaultMatching(); len(got) != want {
			t.Errorf("%s adds the lines %q, want %d", when, got, want)
		}
	}
}

// A modelFormula is a generated condition with its meaning, and the meaning of each literal in it.
type modelFormula struct {
	text     string
	holds    func(model string) bool
	literals []func(model string) bool
}

func drawModelFormula(t *rapid.T, depth int) modelFormula {
	switch shape := rapid.IntRange(0, min(depth, 1)*3).Draw(t, "shape"); shape {
	case 0:
		text := rapid.SampledFrom([]string{"a", "a-b", "b", "a-2024-05-13", "a-20240806", "b@20240806", "a-", "-2024", "06"}).Draw(t, "text")
		tests := map[string]func(string, string) bool{
			"model == %q": func(a, b string) bool { return a == b }, "model.contains(%q)": strings.Contains,
			"model.startsWith(%q)": strings.HasPrefix, "model.endsWith(%q)": strings.HasSuffix,
		}
		form := rapid.SampledFrom(slices.Sorted(maps.Keys(tests))).Draw(t, "test")
		holds := func(model string) bool { return tests[form](model, text) }
		return modelFormula{fmt.Sprintf(form, text), holds, []func(string) bool{holds}}
	case 1:
		f := drawModelFormula(t, depth-1)
		return modelFormula{"!(" + f.text + ")", func(model string) bool { return !f.holds(model) }, f.literals}
	default:
		f, g, isAnd := drawModelFormula(t, depth-1), drawModelFormula(t, depth-1), shape == 2
		return modelFormula{
			"(" + f.text + map[bool]string{true: " && ", false: " || "}[isAnd] + g.text + ")",
			func(model string) bool {
				return f.holds(model) && g.holds(model) || !isAnd && (f.holds(model) || g.holds(model))
			},
			slices.Concat(f.literals, g.literals),
		}
	}
}

// A condition applies to a dated name if it does so as written, or if it applies to the undated name
// and none of its literals matches only the dated one. Other names are unaffected.
func TestDatedNamesFollowTheRule(t *testing.T) {
	a := &builder{policy: &Policy{}}
	rapid.Check(t, func(t *rapid.T) {
		f := drawModelFormula(t, 3)
		c, err := a.compileCondition("limit l", f.text)
		if err != nil {
			t.Fatal(err)
		}
		for _, base := range []string{"a", "a-b", "b"} {
			for _, date := range []string{"", "-2024-05-13", "-20240806", "@20240806"} {
				model := base + date
				isMentioned := slices.ContainsFunc(f.literals, func(matches func(string) bool) bool { return matches(model) && !matches(base) })
				want := f.holds(model) || f.holds(base) && !isMentioned
				if got, err := c.evalDates(request{Attributes: &Attributes{Model: model}}); got != want || err != nil {
					t.Fatalf("%s for %s: %t, %v; want %t", f.text, model, got, err, want)
				}
			}
		}
	})
}
