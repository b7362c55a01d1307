package money

import (
	"errors"
	"fmt"
	"strings"

	"github.com/noriahq/noria/internal/policy/strict"
)

// A Mode is how a provider serves a call. Each field is the provider's name in lowercase, or "" if it is not specified.
type Mode struct{ Tier, Speed, Region string }

// fast is the only speed with a surcharge. All other multipliers belong to regions.
const fast = "fast"

// Multipliers are fixed-point numbers.
const (
	multiplierPlaces = 4
	multiplierOne    = 10_000
)

// WeightsIn is like Weights, and also applies the multipliers of m's speed and region to the token prices.
func (p *Price) WeightsIn(prompt int64, m Mode) Weights {
	w := p.Weights(prompt, p.tierOf(m))
	multiply(&w, p.multipliers[m.Speed])
	multiply(&w, p.multipliers[m.Region])
	return w
}

// MaxWeightsIn returns the highest prices that a request for m can get, like MaxWeights. Without a
// region, it assumes the most expensive, because the account's default may be any.
func (p *Price) MaxWeightsIn(prompt int64, m Mode) Weights {
	w, region := p.MaxWeights(prompt, m.Tier), p.multipliers[m.Region]
	if tier := p.tierOf(m); tier != m.Tier {
		raise(&w, new(p.MaxWeights(prompt, tier)))
	}
	for name, factor := range p.multipliers {
		if m.Region == "" && name != fast {
			region = max(region, factor)
		}
	}
	multiply(&w, p.multipliers[m.Speed])
	multiply(&w, region)
	return w
}

// tierOf returns the service tier that prices m. Fast mode without a multiplier uses the tier of
// that name, if there is one.
func (p *Price) tierOf(m Mode) string {
	if m.Speed == fast && p.multipliers[fast] == 0 {
		if tier := p.tierNamed(fast); tier != nil && tier.name == fast {
			return fast
		}
	}
	return m.Tier
}

// multiply multiplies the token prices in w, rounding up. It ignores the factor 0 of a missing multiplier.
func multiply(w *Weights, factor int64) {
	if factor == 0 {
		return
	}
	for k := range Seconds {
		w[k] = w[k]/multiplierOne*factor + (w[k]%multiplierOne*factor+multiplierOne-1)/multiplierOne
	}
}

// NewModeGap warns once about a missing speed or region multiplier, like NewGap.
func (p *Price) NewModeGap(m Mode) string {
	const advice = "%s %q has no multiplier and was charged at standard prices; import the prices again, or add it to the model's multipliers"
	switch isRegional := m.Region != "" && m.Region != "global" && m.Region != "not_available"; {
	case m.Speed == fast && p.multipliers[fast] == 0 && p.tierOf(m) != fast && p.isNewGap(gapSpeed):
		return fmt.Sprintf(advice, "speed", fast)
	case isRegional && p.multipliers[m.Region] == 0 && p.isNewGap(gapRegion):
		return fmt.Sprintf(advice, "region", strict.Clip(m.Region))
	}
	return ""
}

func (r *reader) readMultipliers(f strict.Field, path string) map[string]int64 {
	all := map[string]int64{}
	for _, entry := range r.entriesIn(f, path, "{fast: 2, us: 1.1}") {
		if !strict.IsName(entry.Name) || entry.Name != strings.ToLower(entry.Name) {
			r.fail(entry.Errorf("%s.multipliers has %q, expected fast or a region in lowercase, such as us", path, strict.Clip(entry.Name)))
			continue
		}
		all[entry.Name] = readValue(r, entry, path+".multipliers", parseMultiplier)
	}
	return all
}

// parseMultiplier accepts no discounts, so that a client gains nothing by naming a mode that the provider ignores.
func parseMultiplier(s string) (int64, error) {
	n, err := parseDecimal(s, multiplierPlaces)
	if err != nil || n < multiplierOne || n > 100*multiplierOne {
		return 0, errors.New("expected a factor from 1 to 100 with at most 4 decimal places, such as 1.1")
	}
	return n, nil
}
