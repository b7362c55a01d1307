package oracle

import (
	"cmp"
	"slices"
	"sort"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A Charge is tokens that a bucket may have lost at some time in a span, during which it is open.

// slidingSteps is the largest sliding limit that must be exact. Under a larger one, a token may
// return late by the period divided by this number. It restates the guarantee, and is deliberately
// not taken from package bucket.
const slidingSteps = 32

// ReturnsWithin returns the time after its admission at which a token of the sliding limit l must be available again.
func ReturnsWithin(l bucket.Limit) time.Duration {
	if l.Burst <= slidingSteps {
		return l.Per
	}
	return later(l.Per, (l.Per-1)/slidingSteps+1)
}

// endsInReach returns how many of the sorted ends are early enough for l to bound a window that begins at from. Under a
// sliding limit, two admissions that are exactly one period apart may use the same token.
func endsInReach(l bucket.Limit, ends []time.Duration, from time.Duration) int {
	if l.Window != bucket.Sliding {
		return len(ends)
	}
	return sort.Search(len(ends), func(i int) bool { return ends[i] >= later(from, l.Per) })
}

// untilSlidOut returns charges that stay open for as long as their tokens may be missing under the sliding limit l.
func untilSlidOut(l bucket.Limit, charges []Charge) []Charge {
	var delays []Charge
	for _, c := range charges {
		if c.Refill > 0 {
			delays = append(delays, c)
		}
	}
	slices.SortFunc(delays, func(a, b Charge) int { return cmp.Compare(a.From, b.From) })
	open := make([]Charge, len(charges))
	for i, c := range charges {
		c.To = later(c.To, ReturnsWithin(l)-1)
		for _, d := range delays {
			if delayed := later(c.To, d.Refill); c.From <= d.To && delayed >= d.From {
				c.To = delayed
			}
		}
		open[i] = c
	}
	return open
}

// later returns at plus d, or Forever if that overflows. d must not be negative.
func later(at, d time.Duration) time.Duration { return min(at, Forever-d) + d }
