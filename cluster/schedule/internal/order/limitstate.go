package order

import (
	"math"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

// The Scheduler predicts when a bucket has room for the next turn, a call's permission to check its
// limits. It starts from a peek, which reads the bucket without charging it, and subtracts the
// turns whose checks are not yet acknowledged.

// A limitState is what a Scheduler knows about one bucket.
type limitState struct {
	latest   Demand // of the latest call
	calls    int    // that refer to it
	lastUsed bucket.Instant
	learner  learner // of the upstream's real limit, which may be lower than the configured one

	reported  bucket.Limit   // of the latest Change
	granted   bucket.Limit   // of the latest turn
	checked   bucket.Limit   // of the latest check, if known
	refillDue bucket.Instant // when the first waiter should fit under a limit that no check has used, or 0

	doneDue bucket.Instant // see waitForDone; 0 if no Done is awaited

	queued     float64 // tokens of waiters that were accepted into the backlog
	offered    float64 // tokens of unacknowledged turns
	refundable float64 // tokens that calls with a turn may return
	reading    reading
}

// A reading is the result of a peek at a bucket.
type reading struct {
	peek       uint64 // its number
	limit      bucket.Limit
	known      bool    // false without a bucket or a response from its holder; the check then decides
	level      float64 // negative in overdraft
	reset      time.Duration
	retry      time.Duration // until a block ends, or an empty sliding window regains a token; otherwise 0
	isHeld     bool          // an earlier waiter lacks its tokens
	isBlocked  bool
	pending    float64 // tokens of turns and charges that may yet lower the level
	refundable float64
}

func (r *reading) set(d *bucket.Decision) {
	r.known = !d.Degraded
	r.level, r.reset = float64(d.Remaining), d.ResetAfter
	r.retry, r.isBlocked = d.RetryAfter, d.Banned
	if l := r.limit; l.Tokens > 0 && r.reset > 0 && r.reset != bucket.Never {
		// Remaining hides fractions of a token, and overdraft.
		exact := float64(l.Burst) - float64(r.reset)*float64(l.Tokens)/float64(l.Per)
		if d.Remaining == 0 || exact > r.level && exact < r.level+1 {
			r.level = min(exact, math.Nextafter(r.level+1, 0))
		}
	}
}

// isUnpredictable reports whether tokens may return at any time until the reset, as in a sliding
// window that is not empty.
func (r *reading) isUnpredictable() bool { return r.limit.Window == bucket.Sliding && r.retry == 0 }

// refill returns the least time in which the bucket supplies tokens if nothing is returned. Slots are never refilled.
func (r *reading) refill(tokens float64) time.Duration {
	if r.isBlocked && tokens > 0 {
		return max(r.retry, 1)
	}
	lack := tokens - r.level
	if !r.known || lack <= 0 {
		return 0
	}
	amount, period, _ := r.limit.Supply()
	switch {
	case r.limit.Window == bucket.Concurrency || period == 0:
		return bucket.Never
	case r.limit.Tokens > 0:
		return duration(lack * float64(period) / float64(amount))
	}
	windows := math.Ceil(lack/float64(amount)) - 1
	first := r.reset
	if r.limit.Window == bucket.Sliding {
		first = r.retry
	}
	return duration(float64(max(first, 1)) + windows*float64(period))
}

func duration(nanoseconds float64) time.Duration {
	if nanoseconds >= float64(bucket.Never) {
		return bucket.Never
	}
	return time.Duration(math.Ceil(nanoseconds - 0.01)) // a rounding error must not add a nanosecond
}

// isRefundable reports whether a call may return tokens of d when it ends.
func isRefundable(d *Demand) bool { return d.Estimate || d.Reserve > 0 }

// A backlog has the nonrefundable tokens of a tenant's accepted waiters, by bucket.
type backlog []pending

type pending struct {
	limitState *limitState
	tokens     float64
}

func (b *backlog) of(s *limitState) *float64 {
	for i := range *b {
		if p := &(*b)[i]; p.limitState == s {
			return &p.tokens
		}
	}
	*b = append(slices.DeleteFunc(*b, func(p pending) bool { return p.limitState.calls == 0 }), pending{limitState: s})
	return &(*b)[len(*b)-1].tokens
}
