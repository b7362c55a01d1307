package policy

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// maxModelPatterns bounds the wildcard patterns, which ModelName scans per call.
const maxModelPatterns = 1000

// modelNames holds the models section.
type modelNames struct {
	written map[string][]value // patterns by name, with the name itself first

	exact       map[string]string // names by lowercase alias
	patterns    []modelPattern    // most specific first
	keepsPrefix bool              // a condition or a weight relies on Google's prefixes
}

// A modelPattern contains at least one wildcard.
type modelPattern struct {
	text   string   // lowercase
	pieces [][]byte // text, split at *
	name   string
}

// ModelName returns a model's canonical name for keys, conditions, weights, logs and metrics. It is
// idempotent.
//
// It strips Google's prefixes, such as publishers/google/models/, unless conditions or weights use
// one. It then applies the most specific alias in the models section, ignoring ASCII case.
func (p *Policy) ModelName(named string) string {
	m := &p.models
	if !m.keepsPrefix {
		named = BareModelName(named)
	}
	if len(m.exact) == 0 || named == "" || len(named) > maxValue {
		return named
	}
	lower := appendLower(make([]byte, 0, 256), named)
	if name, ok := m.exact[string(lower)]; ok {
		return name
	}
	for i := range m.patterns {
		if m.patterns[i].matches(lower) {
			return m.patterns[i].name
		}
	}
	return named
}

// BareModelName returns model without the prefixes of Google's resource names.
func BareModelName(model string) string {
	rest := model
	for {
		collection, after, _ := strings.Cut(rest, "/")
		switch {
		case after == "":
			return model
		case collection == "models":
			model, rest = after, after
		case collection == "projects", collection == "locations", collection == "publishers":
			_, rest, _ = strings.Cut(after, "/")
		default:
			return model
		}
	}
}

func appendLower(dst []byte, s string) []byte {
	for _, c := range []byte(s) {
		if 'A' <= c && c <= 'Z' {
			c += 'a' - 'A'
		}
		dst = append(dst, c)
	}
	return dst
}

// matches requires a lowercase model.
func (p *modelPattern) matches(model []byte) bool {
	last := len(p.pieces) - 1
	model, ok := bytes.CutPrefix(model, p.pieces[0])
	for i := 1; ok && i < last; i++ {
		_, model, ok = bytes.Cut(model, p.pieces[i])
	}
	return ok && bytes.HasSuffix(model, p.pieces[last])
}

func (m *modelNames) field() field {
	return omitFromHashIf(field{
		name: "models", usage: "case-insensitive aliases for this model; * matches any text", placeholder: "MODEL",
		schema: valueSpec{kind: "pattern"},
		checkName: func(s string) error {
			if strings.Contains(s, "*") {
				return errors.New("a model name cannot contain *; put patterns in its value")
			}
			return checkLabel(s)
		},
		putList: func(name value, patterns []value) []error {
			setEntry(&m.written, name.text, append([]value{name}, patterns...))
			errs := make([]error, len(patterns))
			for i, v := range patterns {
				if v.text == "" || strings.ContainsFunc(v.text, func(r rune) bool { return r < ' ' || r == ',' }) {
					errs[i] = errors.New("expected a name, a pattern such as gpt-4o-20*, or a list such as [a, b]")
				}
			}
			return errs
		},
		canon: func() string { return fmt.Sprintf("%q", m.exact) + m.patternsText() },
	}, "map[]")
}

func (m *modelNames) patternsText() string {
	var all []byte
	for _, p := range m.patterns {
		all = fmt.Appendf(all, " %q:%q", p.text, p.name)
	}
	return string(all)
}

// checkModels validates the models section and builds ModelName's tables.
func (a *builder) checkModels() {
	m := &a.policy.models
	m.keepsPrefix = a.policy.usesResourceNames()
	owners := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(m.written)) {
		for _, v := range m.written[name] {
			text := string(appendLower(nil, v.text))
			switch owner, isTaken := owners[text]; {
			case isTaken && owner != name:
				a.reportValue(field{}, v, []string{"models", name},
					fmt.Errorf("already an alias of %s; list it under only one model", owner))
			case isTaken:
			case !m.keepsPrefix && BareModelName(v.text) != v.text:
				a.reportValue(field{}, v, []string{"models", name},
					fmt.Errorf("the prefix is stripped before matching; use %s", BareModelName(v.text)))
			case strings.Contains(text, "*"):
				m.patterns = append(m.patterns, modelPattern{text, bytes.Split([]byte(text), []byte("*")), name})
			default:
				setEntry(&m.exact, text, name)
			}
			owners[text] = name
		}
	}
	if len(m.patterns) > maxModelPatterns {
		a.addErrorf(position{}, "models has %d patterns with *, expected at most %d", len(m.patterns), maxModelPatterns)
	}
	slices.SortFunc(m.patterns, func(a, b modelPattern) int {
		return cmp.Or(cmp.Compare(len(b.text)-len(b.pieces), len(a.text)-len(a.pieces)), cmp.Compare(a.text, b.text))
	})
	m.written = nil
}

// usesResourceNames reports whether a weight or model condition mentions Google's resource names.
func (p *Policy) usesResourceNames() bool {
	has := func(text string) bool {
		return strings.Contains(text, "models/") || strings.Contains(text, "publishers/") || strings.Contains(text, "projects/")
	}
	is := slices.ContainsFunc(p.conditions(), func(c *condition) bool { return c.usesAttribute("model") && has(c.text) })
	p.eachWeight(func(_, model string) { is = is || has(model) })
	return is
}

func (p *Policy) eachWeight(visit func(owner, model string)) {
	each := func(kind, name string, weights map[string]Weights) {
		for _, model := range slices.Sorted(maps.Keys(weights)) {
			visit(kind+" "+name, model)
		}
	}
	for _, l := range p.Limits {
		each("limit", l.Name, l.weights.main)
	}
	for _, r := range p.Routes {
		each("route", r.Name, r.LLM.Weights)
	}
}

// checkWeights rejects weights for a model's alias.
func (a *builder) checkWeights() {
	a.policy.eachWeight(func(owner, model string) {
		if why := a.policy.whyNoModel(equals, model); why != "" && model != defaultTier && !strings.HasSuffix(model, "*") {
			a.addErrorIn(sectionOf(owner), "%s has weights for %q, which never apply: %s", owner, model, why)
		}
	})
}

// checkModelSpaces rejects what is probably two model names.
func (a *builder) checkModelSpaces() {
	p := a.policy
	check := func(owner, model string) {
		if strings.ContainsFunc(model, isBlank) {
			a.addErrorIn(sectionOf(owner), "%s: the model name %q contains white space; write each model separately, "+
				"or match a name that has a space with *", owner, model)
		}
	}
	for _, alias := range slices.Sorted(maps.Keys(p.models.exact)) {
		check("models", alias)
	}
	for _, pattern := range p.models.patterns {
		check("models", pattern.text)
	}
	for _, r := range p.Routes {
		for _, u := range r.Upstreams {
			if m := r.mappings[u]; m != nil {
				for _, model := range m.Models {
					check("route "+r.Name, model)
				}
			}
		}
	}
	p.eachWeight(check)
}

// whyNoModel explains why no model can equal text, or returns "".
func (p *Policy) whyNoModel(test, text string) string {
	if name := p.ModelName(text); test == equals && name != text {
		return withSuggestion("the models section maps that model to another name", name)
	}
	return ""
}
