package money

import (
	"math"
	"math/bits"
)

// This file defines and weighs the kinds of usage that model providers price. Policies set
// weights by kind, and the gateway reads counts from responses.

// A Kind is something that a provider prices. Kinds do not overlap: each token belongs to one of them.
type Kind uint8

// The kinds. Later releases may add kinds before Kinds.
const (
	Input          Kind = iota // input tokens of no other kind
	Cached                     // input tokens read from a cache
	CacheWrite                 // input tokens cached for minutes
	CacheWriteLong             // input tokens cached for an hour or more
	InputAudio                 // audio input tokens
	Output                     // output tokens of no other kind
	Reasoning                  // reasoning output tokens
	OutputAudio                // audio output tokens
	Seconds                    // seconds of audio or video, rounded up
	Images                     // generated images
	Searches                   // searches that the provider ran

	Kinds // the number of kinds
)

// String returns the name of k in policies, logs and metrics.
func (k Kind) String() string {
	names := [Kinds]string{
		"input", "cached", "cache_write", "cache_write_long", "input_audio", "output", "reasoning", "output_audio",
		"seconds", "images", "searches",
	}
	if k >= Kinds {
		return "unknown"
	}
	return names[k]
}

// Counts are amounts of usage by kind. None is negative.
type Counts [Kinds]int64

// InputTokens returns the sum of all kinds of input tokens.
func (c *Counts) InputTokens() int64 { return sum(c[Input:Output]) }

// OutputTokens returns the sum of all kinds of output tokens.
func (c *Counts) OutputTokens() int64 { return sum(c[Output:Seconds]) }

// Tokens returns the sum of all kinds of tokens.
func (c *Counts) Tokens() int64 { return sum(c[:Seconds]) }

// Add adds more to c, saturating on overflow.
func (c *Counts) Add(more *Counts) {
	for k := range c {
		c[k] = sum([]int64{c[k], more[k]})
	}
}

// sum saturates on overflow.
func sum(counts []int64) (total int64) {
	for _, n := range counts {
		total += min(n, math.MaxInt64-total)
	}
	return total
}

// WeightOne is the weight of a unit that costs one token of a limit.
const WeightOne = 1000

// Weights are the costs of one unit of each kind, in thousandths of a limit's token. With 0 a kind
// is free. None is negative.
type Weights [Kinds]int64

// Cost returns the weighted sum of c, rounded up, or the largest int64 if it overflows.
func (w *Weights) Cost(c *Counts) int64 {
	var t Total
	t.Add(w, c)
	return t.Cost()
}

// A Total adds up counts with different weights, and rounds once. The zero value is 0.
type Total struct{ hi, lo uint64 }

// Add adds c with the weights w.
func (t *Total) Add(w *Weights, c *Counts) {
	for k, n := range c {
		if n <= 0 || w[k] <= 0 {
			continue
		}
		hi, lo := bits.Mul64(uint64(w[k]), uint64(n))
		var carry uint64
		t.lo, carry = bits.Add64(t.lo, lo, 0)
		t.hi = min(t.hi+hi+carry, WeightOne) // from One on, the cost overflows anyway
	}
}

// Cost returns the total in tokens of a limit, rounded up, or the largest int64 if it overflows.
func (t *Total) Cost() int64 {
	lo, carry := bits.Add64(t.lo, WeightOne-1, 0)
	hi := t.hi + carry
	if hi >= WeightOne {
		return math.MaxInt64
	}
	n, _ := bits.Div64(hi, lo, WeightOne)
	return int64(min(n, math.MaxInt64))
}
