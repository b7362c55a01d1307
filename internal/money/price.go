package money

import (
	"cmp"
	"fmt"
	"math"
	"strings"
	"sync/atomic"
)

// A Price is what the usage of one model costs. It is safe for concurrent use, and its prices never change.
type Price struct {
	// MaxOutput is the model's maximum response length in tokens, or 0 if unknown.
	MaxOutput int64

	// Name is the name of the entry in lowercase, including any * at its end.
	Name string

	// SearchesPerPrompt reports whether all searches of one call are billed as one.
	SearchesPerPrompt bool

	multipliers map[string]int64 // of token prices, by speed or region

	standard   steps
	tiers      []serviceTier
	isExplicit [Kinds]bool   // kinds that the model's own entry has
	reported   atomic.Uint32 // a bit for each gap that NewGap has returned
}

// A step has the prices for prompts longer than above tokens, in 10^-12 dollars per unit:
// thousandths of the smallest amount, as Weights requires.
type step struct {
	above   int64
	weights Weights
}

// steps are sorted by prompt length. The first is the default.
type steps []step

func (s steps) at(prompt int64) *step {
	i := len(s) - 1
	for i > 0 && prompt <= s[i].above {
		i--
	}
	return &s[i]
}

// raiseUpTo raises w to the highest prices up to that prompt length.
func (s steps) raiseUpTo(w *Weights, prompt int64) {
	for i := 0; i < len(s) && (i == 0 || s[i].above < prompt); i++ {
		raise(w, &s[i].weights)
	}
}

func raise(w, least *Weights) {
	for k := range w {
		w[k] = max(w[k], least[k])
	}
}

// A serviceTier has the prices of a provider's tier, such as priority.
type serviceTier struct {
	name   string
	isAuto bool // the provider may choose it for calls that name no tier
	steps  steps
}

func isStandard(name string) bool {
	return name == "default" || name == "standard" || name == "standard_only" || name == "on_demand"
}

// isProviderChoice reports whether name leaves the choice of a tier to the provider.
func isProviderChoice(name string) bool {
	return name == "" || name == "auto" || strings.HasSuffix(name, "unspecified")
}

func (p *Price) tierNamed(name string) *serviceTier {
	for i := range p.tiers {
		if p.tiers[i].name == name {
			return &p.tiers[i]
		}
	}
	if plain, isVertex := strings.CutPrefix(name, "on_demand_"); isVertex {
		return p.tierNamed(plain)
	}
	if name == "fast" { // OpenAI's other name for it
		return p.tierNamed("priority")
	}
	return nil
}

// Weights returns a call's prices, whose costs are money amounts. prompt includes cached tokens.
// serviceTier is the lowercase name of the serving tier, or "". Unknown tiers get standard prices.
func (p *Price) Weights(prompt int64, serviceTier string) Weights {
	standard, tier := p.standard.at(prompt), p.tierNamed(serviceTier)
	if tier == nil {
		return standard.weights
	}
	own := tier.steps.at(prompt)
	w := own.weights
	if own.above < standard.above { // the tier has no prices for so long a prompt
		raise(&w, &standard.weights)
	}
	return w
}

// promptMargin is the safety factor that MaxWeights applies to prompt estimates.
const promptMargin = 2

// MaxWeights returns the highest price of each kind that a call can get, for a reservation. The prompt
// may be up to twice the estimate. serviceTier is the requested tier, or "". The caller decides
// which kinds apply.
func (p *Price) MaxWeights(prompt int64, serviceTier string) (w Weights) {
	prompt = min(prompt, math.MaxInt64/promptMargin) * promptMargin
	p.standard.raiseUpTo(&w, prompt) // providers fall back to it from any tier
	for i := range p.tiers {
		if tier := &p.tiers[i]; p.mayServe(tier, serviceTier) {
			tier.steps.raiseUpTo(&w, prompt)
		}
	}
	return w
}

func (p *Price) mayServe(tier *serviceTier, requested string) bool {
	if named := p.tierNamed(requested); named != nil {
		return named == tier
	}
	if isProviderChoice(requested) {
		return tier.isAuto
	}
	return !isStandard(requested) && requested != "flex" // an unknown name may be another one for any tier
}

func (p *Price) costsMoreThan(other *Price) bool {
	a, b := &p.standard[0].weights, &other.standard[0].weights
	return cmp.Or(cmp.Compare(a[Output], b[Output]), cmp.Compare(a[Input], b[Input])) > 0
}

// Has reports whether the model's own entry sets a price for k, which may be 0.
func (p *Price) Has(k Kind) bool { return p.isExplicit[k] }

// Gaps in a model's prices. Lower values are usage kinds without a price.
const (
	gapNoUnits = Kinds + iota
	gapUnknownTier
	gapAutoTier
	gapSpeed
	gapRegion
)

// isNewGap records gap, and reports whether it is new.
func (p *Price) isNewGap(gap Kind) bool { return p.reported.Or(1<<gap)&(1<<gap) == 0 }

// NewGap returns a warning, once per type, if p lacks a price that a call needed, and otherwise "".
// c is the call's usage, and the tiers are from its request and response.
func (p *Price) NewGap(c *Counts, requested, served string) string {
	isNew := p.isNewGap
	for k := Seconds; k < Kinds; k++ {
		if c[k] > 0 && !p.isExplicit[k] && isNew(k) {
			return fmt.Sprintf("%s have no price and were not charged; add %[1]s to the model's entry, or set %[1]s: 0", k)
		}
	}
	w, tier := p.Weights(c.InputTokens(), served), p.tierNamed(served)
	switch {
	case c.Tokens() > 0 && w.Cost(c) == 0 && w[Seconds]+w[Images] > 0 && isNew(gapNoUnits):
		return "the response reported no seconds or images and was not charged; add input and output prices"
	case tier == nil && !isStandard(served) && !isProviderChoice(served) && isNew(gapUnknownTier):
		return "the service tier has no prices and was charged at standard prices; add it to the model's service_tiers"
	case tier != nil && !p.mayServe(tier, requested) &&
		tier.steps[0].weights[Output] > p.standard[0].weights[Output] && isNew(gapAutoTier):
		return "the provider chose a more expensive service tier than the call reserved; set auto: true on that tier"
	}
	return ""
}
