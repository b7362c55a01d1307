package policy

import (
	"fmt"
	"maps"
	"regexp"
	"slices"

	"cel.dev/cel-go/common/ast"

	"github.com/noriahq/noria/internal/policy/strict"
)

// A tierRef is a reference to a tier in a condition or a scheduler weight.
type tierRef struct {
	source  string // such as "the condition of limit user"
	text    string
	pattern *regexp.Regexp // nil for an exact match on text
	negated bool
}

func (t tierRef) matches(tier string) bool {
	if t.pattern == nil {
		return t.text == tier
	}
	return t.pattern.MatchString(tier)
}

func tierRefsOf(p *Policy) (all []tierRef) {
	for _, s := range p.Schedulers {
		for _, tier := range slices.Sorted(maps.Keys(s.weights)) {
			if tier != defaultTier {
				all = append(all, tierRef{source: "scheduler " + s.Name, text: tier})
			}
		}
	}
	forms := map[string]string{startsWith: "^%s", endsWith: "%s$", contains: "%s"}
	for _, when := range p.conditions() {
		scope{}.walk(when.tree.Expr(), func(e ast.Expr, s scope) {
			c, ok := s.asComparison(e)
			if !ok || c.variable != "identity.tier" {
				return
			}
			for _, text := range c.texts {
				t := tierRef{source: "the condition of " + when.owner, text: text, negated: c.negated}
				if form, ok := forms[c.test]; ok {
					text = fmt.Sprintf(form, regexp.QuoteMeta(text))
				}
				if c.test != equals {
					t.pattern, _ = regexp.Compile(text) // a bad pattern is logged at evaluation
				}
				all = append(all, t)
			}
		})
	}
	return all
}

func (i *Identities) isTierReferenced(tier string) bool {
	return slices.ContainsFunc(i.tierRefs, func(t tierRef) bool { return t.matches(tier) })
}

// ChooseTier picks one of a caller's tiers, or "" if there are none. It prefers the order of Tiers,
// then tiers that conditions test, then alphabetical order.
//
// hidden is a discarded tier that only conditions name and that they will not see, or "".
func (i *Identities) ChooseTier(all []string) (tier, hidden string) {
	tested := slices.DeleteFunc(slices.Clone(all), func(t string) bool { return !i.isTierReferenced(t) || slices.Contains(i.Tiers, t) })
	slices.Sort(tested)
	tested = slices.Compact(tested)
	switch at := slices.IndexFunc(i.Tiers, func(t string) bool { return slices.Contains(all, t) }); {
	case at >= 0:
		tier = i.Tiers[at]
	case len(tested) > 0:
		tier, tested = tested[0], tested[1:]
	case len(all) > 0:
		tier = slices.Min(all)
	}
	if len(tested) > 0 {
		hidden = tested[0]
	}
	return tier, hidden
}

// DoubtTestedTiers warns about tiers that conditions test but neither limits nor API keys (ofKeys)
// define. It returns nil if tiers have another source or no limit has tiers.
func (i *Identities) DoubtTestedTiers(ofKeys []string) (all []string) {
	if i.JWT != nil || i.Header != nil || len(i.Tiers) == 0 {
		return nil
	}
	known := slices.Concat(i.Tiers, ofKeys, []string{i.AnonymousTier, ""})
	for _, t := range i.tierRefs {
		// whyUnlikely reports the last case
		if t.negated || t.pattern != nil || slices.Contains(known, t.text) || i.whyNoTier(equals, t.text) != "" {
			continue
		}
		all = append(all, fmt.Sprintf("%s refers to tier %q, which no API key or limit defines%s",
			t.source, strict.Clip(t.text), strict.DidYouMean(t.text, ofKeys, "%s")))
	}
	return all
}
