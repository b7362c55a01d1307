package policy

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/noriahq/noria/internal/money"
)

// A weightTable holds weights by model name or pattern.
type weightTable struct {
	main map[string]Weights
	more map[string]money.Weights // usage kinds beyond those in main; unsetWeight if omitted
}

const unsetWeight = -1

// Weigh returns the weights of a model's tokens. Route.WeightsOf has those of all kinds of usage.
func (l *LLM) Weigh(model string) Weights {
	w, _ := weightTable{main: l.Weights}.find(model)
	return Weights{Input: w[money.Input], Output: w[money.Output], Cached: w[money.Cached]}
}

// WeightsOf returns l's weights for model, or r's if l is nil or has none. model must come from
// Policy.ModelName. isNamed reports whether a non-default entry matched. It does not allocate.
func (r *Route) WeightsOf(l *Limit, model string) (w money.Weights, isNamed bool) {
	if l != nil && l.weights.main != nil {
		return l.weights.find(model)
	}
	return weightTable{r.LLM.Weights, r.LLM.moreWeights}.find(model)
}

// HasFreeModel reports whether some model costs nothing under r's limit l.
func (r *Route) HasFreeModel(l *Limit) bool {
	entries := r.LLM.Weights
	if l.weights.main != nil {
		entries = l.weights.main
	}
	for name := range entries {
		if w, _ := r.WeightsOf(l, name); w == (money.Weights{}) {
			return true
		}
	}
	return false
}

func (t weightTable) find(model string) (w money.Weights, isNamed bool) {
	entry := t.entryOf(model)
	main, ok := t.main[entry]
	if !ok {
		main = Weights{PlainWeight, PlainWeight, PlainWeight}
	}
	if w, ok = t.more[entry]; !ok {
		w = unsetWeights()
	}
	w[money.Input], w[money.Output], w[money.Cached] = main.Input, main.Output, main.Cached
	fillDefaultWeights(&w)
	return w, entry != defaultTier
}

// entryOf returns the exact entry, else the longest wildcard prefix, else default.
func (t weightTable) entryOf(model string) string {
	if _, ok := t.main[model]; ok && model != defaultTier {
		return model
	}
	best, most := defaultTier, -1
	for name := range t.main {
		if begin, ok := strings.CutSuffix(name, "*"); ok && len(begin) > most && strings.HasPrefix(model, begin) {
			best, most = name, len(begin)
		}
	}
	return best
}

func unsetWeights() (w money.Weights) {
	for k := range w {
		w[k] = unsetWeight
	}
	return w
}

func fillDefaultWeights(w *money.Weights) {
	for k := range money.Kinds {
		if w[k] == unsetWeight {
			w[k] = defaultWeight(w, k)
		}
	}
}

// defaultWeight reads only kinds before k in w.
func defaultWeight(w *money.Weights, k money.Kind) int64 {
	switch k {
	case money.Input, money.Output:
		return PlainWeight
	case money.Cached, money.CacheWrite, money.InputAudio:
		return w[money.Input]
	case money.CacheWriteLong:
		return w[money.CacheWrite]
	case money.Reasoning, money.OutputAudio:
		return w[money.Output]
	default:
		return 0
	}
}

func weightsField(meaning string, main *map[string]Weights, more *map[string]money.Weights) field {
	return field{
		name: "weights", usage: meaning, placeholder: "MODEL", checkName: checkModelPattern,
		entry: func(model value) ([]field, func(position)) {
			w := unsetWeights()
			return weightFields(&w), func(position) {
				others := w
				others[money.Input], others[money.Output], others[money.Cached] = unsetWeight, unsetWeight, unsetWeight
				if others != unsetWeights() {
					setEntry(more, model.text, others)
				}
				fillDefaultWeights(&w)
				setEntry(main, model.text, Weights{Input: w[money.Input], Output: w[money.Output], Cached: w[money.Cached]})
			}
		},
	}
}

// setEntry sets an entry of *m, which may be nil.
func setEntry[V any](m *map[string]V, name string, v V) {
	if *m == nil {
		*m = map[string]V{}
	}
	(*m)[name] = v
}

func weightFields(w *money.Weights) []field {
	token := func(k money.Kind, defaultText, what string) field {
		return scalarField(k.String(), "tokens charged per "+what, valueSpec{kind: "weight", pattern: weightPattern},
			&w[k], defaultText, parseWeight)
	}
	piece := func(k money.Kind, what string) field {
		return scalarField(k.String(), "tokens charged per "+what,
			valueSpec{kind: "large weight", pattern: largeWeightPattern}, &w[k], "0", parseLargeWeight)
	}
	newer := func(k money.Kind, f field) field { // as omitFromHashIf, with a default that depends on other fields
		f.hashed = func(canon string) (string, bool) { return canon, w[k] != defaultWeight(w, k) }
		return f
	}
	table := []field{
		token(money.Input, "1", "input token"),
		token(money.Output, "1", "output token"),
		token(money.Cached, "", "input token read from the upstream's cache (default: same as input)"),
		newer(money.CacheWrite, token(money.CacheWrite, "", "input token written to the upstream's cache (default: same as input)")),
		newer(money.CacheWriteLong,
			token(money.CacheWriteLong, "", "input token cached for an hour or more (default: same as cache_write)")),
		newer(money.InputAudio, token(money.InputAudio, "", "audio input token (default: same as input)")),
		newer(money.Reasoning, token(money.Reasoning, "", "reasoning token (default: same as output)")),
		newer(money.OutputAudio, token(money.OutputAudio, "", "audio output token (default: same as output)")),
		newer(money.Seconds, piece(money.Seconds, "second of audio or video")),
		newer(money.Images, piece(money.Images, "generated image")),
		newer(money.Searches, piece(money.Searches, "provider-run search")),
	}
	w[money.Seconds], w[money.Images], w[money.Searches] = unsetWeight, unsetWeight, unsetWeight // scalarField has stored their defaults
	return table
}

func checkModelPattern(s string) error {
	if strings.Contains(strings.TrimSuffix(s, "*"), "*") {
		return errors.New("* is only allowed at the end")
	}
	return checkLabel(s)
}

const (
	weightPattern      = `^[0-9]{1,3}(\.[0-9]{1,3})?$`
	largeWeightPattern = `^[0-9]{1,10}(\.[0-9]{1,3})?$`
)

// parseWeight returns thousandths.
func parseWeight(s string) (int64, error) { return parseThousandths(s, "999") }

// parseLargeWeight is parseWeight for seconds, images and searches.
func parseLargeWeight(s string) (int64, error) { return parseThousandths(s, "9999999999") }

// parseThousandths accepts at most len(most) integer digits.
func parseThousandths(s, most string) (int64, error) {
	whole, part, point := strings.Cut(s, ".")
	if len(whole) >= 1 && len(whole) <= len(most) && len(part) <= 3 && (!point || part != "") {
		if n, err := strconv.ParseUint(whole+part+"000"[len(part):], 10, 63); err == nil {
			return int64(n), nil
		}
	}
	return 0, fmt.Errorf("expected a number from 0 to %s with at most three decimal places, such as 1 or 0.25", most)
}
