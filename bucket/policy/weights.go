package policy

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/noriahq/noria/bucket/usage"
)

// A weightTable has the weights of a route or a limit, by the names and patterns of models.
type weightTable struct {
	main map[string]Weights
	more map[string]usage.Weights // entries that state another kind than those in main; unsetWeight for the kinds that they omit
}

// unsetWeight stands for a weight that the file does not have.
const unsetWeight = -1

// Weigh returns the weights of a model's tokens. Route.WeightsOf has those of all kinds of usage.
func (l *LLM) Weigh(model string) Weights {
	w, _ := weightTable{main: l.Weights}.find(model)
	return Weights{Input: w[usage.Input], Output: w[usage.Output], Cached: w[usage.Cached]}
}

// WeightsOf returns the weights with which l counts a model's usage on r. A limit with weights uses only its own. Other limits, and
// a nil l, use those of r. model is a result of Policy.ModelName. isNamed reports whether an entry other than default matched.
// WeightsOf allocates nothing.
func (r *Route) WeightsOf(l *Limit, model string) (w usage.Weights, isNamed bool) {
	if l != nil && l.weights.main != nil {
		return l.weights.find(model)
	}
	return weightTable{r.LLM.Weights, r.LLM.moreWeights}.find(model)
}

// HasFreeModel reports whether there is a model whose usage costs nothing under l, a limit of r.
func (r *Route) HasFreeModel(l *Limit) bool {
	entries := r.LLM.Weights
	if l.weights.main != nil {
		entries = l.weights.main
	}
	for name := range entries {
		if w, _ := r.WeightsOf(l, name); w == (usage.Weights{}) {
			return true
		}
	}
	return false
}

// find returns the weights of a model, and reports whether an entry other than default has them.
func (t weightTable) find(model string) (w usage.Weights, isNamed bool) {
	entry := t.entryOf(model)
	main, ok := t.main[entry]
	if !ok {
		main = Weights{PlainWeight, PlainWeight, PlainWeight}
	}
	if w, ok = t.more[entry]; !ok {
		w = noWeights()
	}
	w[usage.Input], w[usage.Output], w[usage.Cached] = main.Input, main.Output, main.Cached
	fillWeights(&w)
	return w, entry != defaultTier
}

// entryOf returns the model's own name if t has it, or else the longest matching name with * at its end, or else default.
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

// noWeights returns weights that are all unset.
func noWeights() (w usage.Weights) {
	for k := range w {
		w[k] = unsetWeight
	}
	return w
}

// fillWeights replaces the unset weights in w by their defaults.
func fillWeights(w *usage.Weights) {
	for k := range usage.Kinds {
		if w[k] == unsetWeight {
			w[k] = defaultWeight(w, k)
		}
	}
}

// defaultWeight returns the default of the kind k. It reads only earlier kinds in w.
func defaultWeight(w *usage.Weights, k usage.Kind) int64 {
	switch k {
	case usage.Input, usage.Output:
		return PlainWeight
	case usage.Cached, usage.CacheWrite, usage.InputAudio:
		return w[usage.Input]
	case usage.CacheWriteLong:
		return w[usage.CacheWrite]
	case usage.Reasoning, usage.OutputAudio:
		return w[usage.Output]
	default:
		return 0
	}
}

// weightsField returns a field with weights by model, which it stores in the two maps of a weightTable.
func weightsField(meaning string, main *map[string]Weights, more *map[string]usage.Weights) field {
	return field{name: "weights", usage: meaning, names: "MODEL", goodName: isModel, entry: func(model value) ([]field, func(place)) {
		w := noWeights()
		return weightFields(&w), func(place) {
			others := w
			others[usage.Input], others[usage.Output], others[usage.Cached] = unsetWeight, unsetWeight, unsetWeight
			if others != noWeights() {
				setEntry(more, model.text, others)
			}
			fillWeights(&w)
			setEntry(main, model.text, Weights{Input: w[usage.Input], Output: w[usage.Output], Cached: w[usage.Cached]})
		}
	}}
}

// setEntry sets an entry of *m, which may be nil.
func setEntry[V any](m *map[string]V, name string, v V) {
	if *m == nil {
		*m = map[string]V{}
	}
	(*m)[name] = v
}

// weightFields returns the table of a model's weights.
func weightFields(w *usage.Weights) []field {
	token := func(k usage.Kind, byDef, what string) field {
		return scalarField(k.String(), "tokens charged per "+what, form{kind: "weight", pattern: weightPattern}, &w[k], byDef, parseWeight)
	}
	piece := func(k usage.Kind, what string) field {
		return scalarField(k.String(), "tokens charged per "+what, form{kind: "large weight", pattern: largeWeightPattern}, &w[k], "0", parseLargeWeight)
	}
	newer := func(k usage.Kind, f field) field { // as newerField, with a default that depends on other fields
		f.hashed = func(canon string) (string, bool) { return canon, w[k] != defaultWeight(w, k) }
		return f
	}
	table := []field{
		token(usage.Input, "1", "input token"),
		token(usage.Output, "1", "output token"),
		token(usage.Cached, "", "input token read from the upstream's cache (default: same as input)"),
		newer(usage.CacheWrite, token(usage.CacheWrite, "", "input token written to the upstream's cache (default: same as input)")),
		newer(usage.CacheWriteLong, token(usage.CacheWriteLong, "", "input token cached for an hour or more (default: same as cache_write)")),
		newer(usage.InputAudio, token(usage.InputAudio, "", "audio input token (default: same as input)")),
		newer(usage.Reasoning, token(usage.Reasoning, "", "reasoning token (default: same as output)")),
		newer(usage.OutputAudio, token(usage.OutputAudio, "", "audio output token (default: same as output)")),
		newer(usage.Seconds, piece(usage.Seconds, "second of audio or video")),
		newer(usage.Images, piece(usage.Images, "generated image")),
		newer(usage.Searches, piece(usage.Searches, "provider-run search")),
	}
	w[usage.Seconds], w[usage.Images], w[usage.Searches] = unsetWeight, unsetWeight, unsetWeight // scalarField has stored their defaults
	return table
}

// isModel returns an error if s cannot be the name of a model, or a pattern with * at its end.
func isModel(s string) error {
	if strings.Contains(strings.TrimSuffix(s, "*"), "*") {
		return errors.New("* is only allowed at the end")
	}
	return isLabel(s)
}

// Patterns that match the weight of a token, and that of a larger unit.
const (
	weightPattern      = `^[0-9]{1,3}(\.[0-9]{1,3})?$`
	largeWeightPattern = `^[0-9]{1,10}(\.[0-9]{1,3})?$`
)

// parseWeight parses the weight of a token and returns it in thousandths.
func parseWeight(s string) (int64, error) { return parseThousandths(s, "999") }

// parseLargeWeight parses the weight of a second, an image or a search, and returns it in thousandths.
func parseLargeWeight(s string) (int64, error) { return parseThousandths(s, "9999999999") }

// parseThousandths parses a number that has no more digits before its point than most has.
func parseThousandths(s, most string) (int64, error) {
	whole, part, point := strings.Cut(s, ".")
	if len(whole) >= 1 && len(whole) <= len(most) && len(part) <= 3 && (!point || part != "") {
		if n, err := strconv.ParseUint(whole+part+"000"[len(part):], 10, 63); err == nil {
			return int64(n), nil
		}
	}
	return 0, fmt.Errorf("expected a number from 0 to %s with at most three decimal places, such as 1 or 0.25", most)
}
