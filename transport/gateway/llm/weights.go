package llm

import (
	"math"
	"math/bits"
	"strings"
)

// One is the weight of a token that counts once.
const One = 1000

// Free is the weight of a token that does not count.
const Free = -1

// Weights are the weights of tokens on a limit, in thousandths: with 4000 a token counts four times. Zero means One.
type Weights struct {
	Input, Output int64

	// Cached is the weight of input that was read from a cache. Such input does not count as Input.
	Cached int64
}

// Cost returns the weighted sum of the tokens in u, rounded up. It is never negative.
func (w Weights) Cost(u Usage) int64 {
	cached := min(max(u.Cached, 0), max(u.Input, 0))
	var sum weightedSum
	sum.add(weightFactor(w.Input), u.Input-cached)
	sum.add(weightFactor(w.Output), u.Output)
	sum.add(weightFactor(w.Cached), cached)
	return sum.thousandth()
}

// Estimate returns the expected maximum cost of c: its prompt and its maximum output.
func (w Weights) Estimate(c Call) int64 {
	return w.Cost(Usage{Input: c.Prompt, Output: c.MaxOutput})
}

// weightFactor converts w, a field of Weights, to a factor in thousandths.
func weightFactor(w int64) uint64 {
	switch {
	case w == 0:
		return One
	case w < 0:
		return 0
	}
	return uint64(w)
}

// weightedSum is a sum of up to three products of 63-bit numbers. It cannot overflow.
type weightedSum struct{ hi, lo uint64 }

// add adds weight times tokens. A negative number of tokens adds nothing.
func (t *weightedSum) add(weight uint64, tokens int64) {
	if tokens <= 0 {
		return
	}
	hi, lo := bits.Mul64(weight, uint64(tokens))
	var carry uint64
	t.lo, carry = bits.Add64(t.lo, lo, 0)
	t.hi, _ = bits.Add64(t.hi, hi, carry)
}

// thousandth returns t divided by One, rounded up, or the largest int64 if the result overflows.
func (t *weightedSum) thousandth() int64 {
	lo, carry := bits.Add64(t.lo, One-1, 0)
	hi := t.hi + carry
	if hi >= One {
		return math.MaxInt64
	}
	n, _ := bits.Div64(hi, lo, One)
	return int64(min(n, math.MaxInt64))
}

// Models are the weights of models by name. A name that ends in * stands for all names with that beginning. With a nil map,
// every token of every model counts once.
type Models map[string]Weights

// Of returns the weights of a model: the entry with its exact name, or else the longest matching entry that ends in *, or
// else the zero Weights.
func (m Models) Of(model string) Weights {
	if w, ok := m[model]; ok {
		return w
	}
	var found Weights
	longest := -1
	for name, w := range m {
		begin, open := strings.CutSuffix(name, "*")
		if open && len(begin) > longest && strings.HasPrefix(model, begin) {
			found, longest = w, len(begin)
		}
	}
	return found
}
