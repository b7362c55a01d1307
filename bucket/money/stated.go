package money

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/noriahq/noria/bucket/policy/strict"
	"github.com/noriahq/noria/bucket/policy/textfile"
	"github.com/noriahq/noria/bucket/usage"
)

// stated are the prices that one mapping of the file has.
type stated usage.Weights

// unstated stands for a price that a mapping lacks.
const unstated = -1

// readStated reads the prices in f, and returns them with the fields whose names are in more. The prices are nil if f has a mistake.
// f must have all prices of tokens that model has, so that a dearer step or tier cannot keep a lower price by an oversight. model is
// nil for the model's own entry.
func (r *reader) readStated(f strict.Field, path string, model *stated, more ...string) (*stated, map[string]strict.Field) {
	if f.Value.Kind != strict.Mapping {
		r.fail(f.Errorf("%s is %s, expected prices such as {input: 2.50, output: 10}", path, describe(f.Value)))
		return nil, nil
	}
	var own stated
	var known []string
	for k := range usage.Kinds {
		own[k], known = unstated, append(known, k.String())
	}
	known = append(known, more...)
	others, before := map[string]strict.Field{}, len(r.wrong)
	for _, g := range f.Value.Fields {
		switch k := slices.Index(known, g.Name); {
		case strings.HasPrefix(g.Name, stepPrefix) && slices.Contains(more, stepExample): // readSteps reads it
		case k < 0:
			r.fail(unknownField(g, path, known))
		case k < int(usage.Kinds):
			own[k] = readValue(r, g, path, func(s string) (int64, error) { return parsePrice(s, usage.Kind(k)) })
			if own[k] > 0 && own[k] < leastLikely(usage.Kind(k)) {
				r.tiny = append(r.tiny, g.Value.Errorf("%s.%s is %s, so budgets would be charged almost nothing%s", path, g.Name, g.Value.Text, perTokenHint(g.Value.Text)))
			}
		default:
			others[g.Name] = g
		}
	}
	if len(r.wrong) > before {
		return nil, nil
	}
	if err := own.checkComplete(model); err != nil {
		r.fail(f.Errorf("%s %w", path, err))
		return nil, nil
	}
	return &own, others
}

// unknownField returns the error about f, a field of the mapping at path whose name is not known.
func unknownField(f strict.Field, path string, known []string) error {
	hint := cmp.Or(strict.DidYouMean(f.Name, known, "%s"), ", expected "+strings.Join(known, ", "))
	if slip := textfile.ColonSlip(f.Name); slip != "" {
		hint = ": " + slip
	}
	return f.Errorf("unknown field %s.%s%s", path, strict.Clip(f.Name), hint)
}

// parsePrice parses the price of a million tokens, or of one piece, and returns it as step has it.
func parsePrice(s string, k usage.Kind) (int64, error) {
	places, scale, per := 6, int64(1e6), "million tokens"
	if k >= usage.Seconds {
		places, scale, per = 12, 1e12, "unit"
	}
	n, err := parseDecimal(s, places)
	switch {
	case errors.Is(err, errTooLarge), n > maxDollars*scale:
		return 0, fmt.Errorf("expected at most %d dollars", maxDollars)
	case err != nil && k < usage.Seconds && perTokenHint(s) != "":
		return 0, fmt.Errorf("%w%s", err, perTokenHint(s))
	case err != nil:
		return 0, fmt.Errorf("%w; the price is per %s", err, per)
	}
	return n, nil
}

// leastLikely returns the price, as step has it, below which one of the kind k was probably written for one token. No model costs
// $1,000 for a million tokens, or less than a tenth of a cent. Cache reads cost a tenth as much.
func leastLikely(k usage.Kind) int64 {
	switch {
	case k >= usage.Seconds:
		return 0
	case k == usage.Cached:
		return 100
	}
	return 1000
}

// perTokenHint returns the end of a message about the price s if that may be for one token, and otherwise "".
func perTokenHint(s string) string {
	dollars, err := strconv.ParseFloat(s, 64)
	if isTiny := err == nil && dollars >= 1e-12 && dollars < 0.001; !isTiny {
		return ""
	}
	million := strconv.FormatFloat(math.Round(dollars*1e12)/1e6, 'f', -1, 64)
	return "; the price is per million tokens: if this is a per-token price, use " + million
}

// checkComplete returns an error if s lacks input, output, or a price of tokens that model has. model may be nil.
func (s *stated) checkComplete(model *stated) error {
	for k := range usage.Seconds {
		switch {
		case s[k] != unstated:
		case k == usage.Input, k == usage.Output:
			return fmt.Errorf("has no %s price: set it in dollars per million tokens, or set %[1]s: 0 if they are free", k)
		case model != nil && model[k] != unstated:
			return fmt.Errorf("has no %s price, but the model does: set all of the model's token prices here too", k)
		}
	}
	return nil
}

// complete returns the prices of all kinds. An unstated kind of tokens has the price of a more general kind. An unstated kind of
// pieces has its price in outer, or else none.
func (s *stated) complete(outer *stated) usage.Weights {
	w := usage.Weights(*s)
	for k := range usage.Kinds {
		switch {
		case w[k] != unstated:
		case k == usage.CacheWriteLong:
			w[k] = w[usage.CacheWrite]
		case k < usage.Output:
			w[k] = w[usage.Input]
		case k < usage.Seconds:
			w[k] = w[usage.Output]
		default:
			w[k] = max(outer[k], 0)
		}
	}
	return w
}
