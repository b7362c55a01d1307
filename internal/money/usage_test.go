package money

import (
	"math"
	"testing"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

func TestCost(t *testing.T) {
	testtier.SkipUnderRace(t)
	for _, c := range []struct {
		name    string
		weights Weights
		counts  Counts
		want    int64
	}{
		{
			"each kind has its weight",
			Weights{Input: WeightOne, Reasoning: 4 * WeightOne, Searches: 500 * WeightOne},
			Counts{Input: 10, Reasoning: 5, Searches: 2},
			1030,
		},
		{"a kind without a weight is free", Weights{Input: WeightOne}, Counts{Input: 1, Output: 99}, 1},
		{"the sum is rounded up once", Weights{Input: 100, Cached: 100}, Counts{Input: 3, Cached: 3}, 1},
		{
			"an overflow is the largest cost",
			Weights{math.MaxInt64, math.MaxInt64, math.MaxInt64, math.MaxInt64, math.MaxInt64},
			Counts{math.MaxInt64, math.MaxInt64, math.MaxInt64, math.MaxInt64, math.MaxInt64},
			math.MaxInt64,
		},
	} {
		if got := c.weights.Cost(&c.counts); got != c.want {
			t.Errorf("%s: cost %d, want %d", c.name, got, c.want)
		}
	}
}

func TestTokensOfAllKinds(t *testing.T) {
	var c Counts
	for k := range Kinds {
		c[k] = 1 << k
		if k.String() == "" {
			t.Errorf("kind %d has no name", k)
		}
	}
	if in, out := c.InputTokens(), c.OutputTokens(); in != 31 || out != 224 {
		t.Errorf("input %d and output %d, want 31 and 224", in, out)
	}
	c.Add(&Counts{Input: math.MaxInt64})
	if c[Input] != math.MaxInt64 || c.InputTokens() != math.MaxInt64 {
		t.Errorf("sums overflow: %v", c)
	}
}
