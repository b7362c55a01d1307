// Package fit turns other limiters' rates into valid limits. Their clients fail open, so even an
// out-of-range rate must get a decision.
package fit

import (
	"math/bits"
	"time"

	"github.com/noriahq/noria/bucket"
)

const (
	// exactUnits bounds the product of a burst and the seconds of a period. Rates within it are
	// exact: see bucket.Limit.Validate.
	exactUnits = 1 << 61

	// longestSeconds bounds the period of a rounded rate to about 30 years.
	longestSeconds = 1_000_000_000
)

// Rate returns the valid limit nearest to its arguments, which are at least 1. It caps the burst at
// bucket.MaxQuota, and the rate at one token per nanosecond. A rate that is inexact in 64 bits is
// rounded by at most one token per 23 seconds.
func Rate(tokens int64, period time.Duration, burst int64) bucket.Limit {
	l := bucket.Limit{Tokens: min(tokens, int64(period)), Per: period, Burst: min(burst, bucket.MaxQuota)}
	seconds := int64(period / time.Second)
	isOrdinary := period%time.Second == 0 && seconds <= longestSeconds && burst <= bucket.MaxBurst // saves the time of Validate
	if isOrdinary || l.Validate() == nil {
		return l
	}
	l.Per = time.Duration(min(exactUnits/l.Burst, longestSeconds)) * time.Second
	hi, lo := bits.Mul64(uint64(l.Tokens), uint64(l.Per))
	scaled, rest := bits.Div64(hi, lo, uint64(period))
	if rest >= uint64(period)-rest {
		scaled++
	}
	l.Tokens = max(int64(scaled), 1)
	return l
}
