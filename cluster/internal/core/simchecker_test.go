package core

import (
	"math"
	"time"
)

// A checker bounds one key's decisions by two ideal buckets, on the fastest and slowest possible
// clocks. Nodes must deny what the fast one denies, and admit what the slow one admits. However,
// holder loss may forget admissions, and buckets do not refill in transit.
type checker struct {
	burst      float64
	fast, slow float64 // tokens per second
	fastTokens float64
	slowTokens float64
	at         time.Duration
	unrefunded float64 // slowTokens, if all refunds are undone
}

// rounding exceeds a bucket's accumulated rounding error.
const rounding = 1e-5

func (j *checker) refill(now time.Duration) {
	dt := (now - j.at).Seconds()
	j.fastTokens = math.Min(j.burst, j.fastTokens+j.fast*dt)
	j.slowTokens = math.Min(j.burst, j.slowTokens+j.slow*dt)
	j.unrefunded = math.Min(j.burst, j.unrefunded+j.slow*dt)
	j.at = now
}

func (j *checker) admit(now time.Duration, cost int64) {
	j.refill(now)
	j.fastTokens -= float64(cost)
	j.take(float64(cost))
}

// take lowers the slow buckets.
func (j *checker) take(tokens float64) {
	j.slowTokens -= tokens
	j.unrefunded -= tokens
}

// refund records a refund. With rounded, part of a token may have refilled already, so the slow
// bucket gets one less.
func (j *checker) refund(now time.Duration, tokens int64, rounded bool) {
	j.refill(now)
	j.fastTokens = math.Min(j.burst, j.fastTokens+float64(tokens))
	if rounded {
		tokens = max(tokens-1, 0)
	}
	j.slowTokens = math.Min(j.burst, j.slowTokens+float64(tokens))
}

// loseRefill accounts for d in transit.
func (j *checker) loseRefill(d time.Duration) { j.take(j.slow * d.Seconds()) }

// loseAdmission accounts for an admission that the next holder may lack.
func (j *checker) loseAdmission(now time.Duration, cost int64) {
	j.refill(now)
	j.fastTokens = math.Min(j.fastTokens+float64(cost), j.burst)
}

// startEmpty accounts for a cold start of a key that then has no tokens.
func (j *checker) startEmpty(now time.Duration) {
	j.refill(now)
	j.slowTokens, j.unrefunded = min(j.slowTokens, 0), min(j.unrefunded, 0)
}
