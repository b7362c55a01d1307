package money

import (
	"fmt"
	"strconv"

	"github.com/goccy/go-yaml"

	"github.com/noriahq/noria/bucket/usage"
)

// A Price is what the usage of one model costs. It is immutable.
type Price struct {
	// MaxOutput is the number of tokens in the model's longest answer, or 0 if that is unknown.
	MaxOutput int64

	base usage.Weights
}

// Weights returns the prices of a call whose prompt has that many tokens, cached ones included. serviceTier is the provider's name
// of the tier that served the call, or "". Costs under the result are amounts of money.
func (p *Price) Weights(prompt int64, serviceTier string) usage.Weights { return p.base }

// Dearest is Weights for a reservation. serviceTier is the tier that the request names, or "". The result has the highest price
// of each kind that such a call can get.
func (p *Price) Dearest(prompt int64, serviceTier string) usage.Weights { return p.base }

// Prices are the prices of models. They are immutable. A nil *Prices has none.
type Prices struct {
	byModel map[string]*Price
	highest *Price
}

// Highest returns the price with the dearest output, or nil if there are none. The gateway charges it for usage of a model without
// a price, if it learns of that model too late to refuse the call.
func (p *Prices) Highest() *Price {
	if p == nil {
		return nil
	}
	return p.highest
}

// Of returns the price of a model, or else the stated default, or else nil. isNamed is false for the default. Of allocates nothing.
func (p *Prices) Of(model string) (price *Price, isNamed bool) {
	if p == nil {
		return nil, false
	}
	if price = p.byModel[model]; price != nil {
		return price, true
	}
	return p.byModel["default"], false
}

// ParsePrices parses a file of prices. The path is for error messages.
func ParsePrices(path string, text []byte) (*Prices, error) {
	var read map[string]map[string]float64
	if err := yaml.Unmarshal(text, &read); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	all := &Prices{byModel: map[string]*Price{}}
	for model, fields := range read {
		p := &Price{MaxOutput: int64(fields["max_output"])}
		for k := range usage.Seconds {
			perMillion, ok := fields[k.String()]
			if !ok && k < usage.Output {
				perMillion = fields["input"]
			} else if !ok {
				perMillion = fields["output"]
			}
			n, _ := Parse(strconv.FormatFloat(perMillion, 'f', 6, 64))
			p.base[k] = n / 1000
		}
		all.byModel[model] = p
		if all.highest == nil || p.base[usage.Output] > all.highest.base[usage.Output] {
			all.highest = p
		}
	}
	return all, nil
}
