package money

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/noriahq/noria/internal/policy/strict"
	"github.com/noriahq/noria/internal/textfile"
)

// A model's entry may have further prices for service tiers, and for steps: prompts above a given
// length.

// explicitPrices are the prices set in one mapping of the file.
type explicitPrices Weights

const unset = -1

// readPrices returns f's prices, or nil on error, and the fields named in more. f must set every
// token price that model does, so a more expensive step or tier cannot inherit a lower one by
// accident. model is nil for the model's own entry.
func (r *reader) readPrices(f strict.Field, path string, model *explicitPrices, more ...string) (*explicitPrices, map[string]strict.Field) {
	if f.Value.Kind != strict.Mapping {
		r.fail(f.Errorf("%s is %s, expected prices such as {input: 2.50, output: 10}", path, describe(f.Value)))
		return nil, nil
	}
	var own explicitPrices
	var known []string
	for k := range Kinds {
		own[k], known = unset, append(known, k.String())
	}
	known = append(known, more...)
	others, before := map[string]strict.Field{}, len(r.errs)
	for _, g := range f.Value.Fields {
		switch k := slices.Index(known, g.Name); {
		case strings.HasPrefix(g.Name, stepPrefix) && slices.Contains(more, stepExample): // readSteps reads it
		case k < 0:
			r.fail(unknownField(g, path, known))
		case k < int(Kinds):
			own[k] = readValue(r, g, path, func(s string) (int64, error) { return parsePrice(s, Kind(k)) })
			if own[k] > 0 && own[k] < minPlausiblePrice(Kind(k)) {
				r.lowPrices = append(r.lowPrices,
					g.Value.Errorf("%s.%s is %s, so budgets would be charged almost nothing%s",
						path, g.Name, g.Value.Text, perTokenHint(g.Value.Text)))
			}
		default:
			others[g.Name] = g
		}
	}
	if len(r.errs) > before {
		return nil, nil
	}
	if err := own.checkComplete(model); err != nil {
		r.fail(f.Errorf("%s %w", path, err))
		return nil, nil
	}
	return &own, others
}

func unknownField(f strict.Field, path string, known []string) error {
	hint := cmp.Or(strict.DidYouMean(f.Name, known, "%s"), ", expected "+strings.Join(known, ", "))
	if typo := textfile.ColonSlip(f.Name); typo != "" {
		hint = ": " + typo
	}
	return f.Errorf("unknown field %s.%s%s", path, strict.Clip(f.Name), hint)
}

// parsePrice converts a price per million tokens, or per unit, to 10^-12 dollars each.
func parsePrice(s string, k Kind) (int64, error) {
	places, scale, per := 6, int64(1e6), "million tokens"
	if k >= Seconds {
		places, scale, per = 12, 1e12, "unit"
	}
	n, err := parseDecimal(s, places)
	switch {
	case errors.Is(err, errTooLarge), n > maxDollars*scale:
		return 0, fmt.Errorf("expected at most %d dollars", maxDollars)
	case err != nil && k < Seconds && perTokenHint(s) != "":
		return 0, fmt.Errorf("%w%s", err, perTokenHint(s))
	case err != nil:
		return 0, fmt.Errorf("%w; the price is per %s", err, per)
	}
	return n, nil
}

// minPlausiblePrice returns the threshold below which a price is probably per token. No model costs
// $1,000 per million tokens, or under a tenth of a cent. Cache reads cost a tenth as much.
func minPlausiblePrice(k Kind) int64 {
	switch {
	case k >= Seconds:
		return 0
	case k == Cached:
		return 100
	}
	return 1000
}

func perTokenHint(s string) string {
	dollars, err := strconv.ParseFloat(s, 64)
	if isTiny := err == nil && dollars >= 1e-12 && dollars < 0.001; !isTiny {
		return ""
	}
	million := strconv.FormatFloat(math.Round(dollars*1e12)/1e6, 'f', -1, 64)
	return "; the price is per million tokens: if this is a per-token price, use " + million
}

func (s *explicitPrices) checkComplete(model *explicitPrices) error {
	for k := range Seconds {
		switch {
		case s[k] != unset:
		case k == Input, k == Output:
			return fmt.Errorf("has no %s price: set it in dollars per million tokens, or set %[1]s: 0 if they are free", k)
		case model != nil && model[k] != unset:
			return fmt.Errorf("has no %s price, but the model does: set all of the model's token prices here too", k)
		}
	}
	return nil
}

// complete fills in unset prices: token kinds from a more general kind, and others from outer or as 0.
func (s *explicitPrices) complete(outer *explicitPrices) Weights {
	w := Weights(*s)
	for k := range Kinds {
		switch {
		case w[k] != unset:
		case k == CacheWriteLong:
			w[k] = w[CacheWrite]
		case k < Output:
			w[k] = w[Input]
		case k < Seconds:
			w[k] = w[Output]
		default:
			w[k] = max(outer[k], 0)
		}
	}
	return w
}
