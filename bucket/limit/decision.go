package limit

import (
	"math"
	"math/bits"
	"time"
)

// An Instant is a reading of one node's monotonic clock: nanoseconds since a start that only this node knows. It is
// never sent to other nodes, which get durations and amounts instead. It is not negative.
type Instant int64

// Sub returns the time from o to i.
func (i Instant) Sub(o Instant) time.Duration { return time.Duration(i - o) }

// Never is the RetryAfter of a request that will never be admitted, such as one for a spent quota.
const Never time.Duration = math.MaxInt64

// A Decision is the answer to a Request. A refusal is a decision, not an error.
type Decision struct {
	_ [2]struct{} // takes no space, but keeps a returned Decision out of registers, so copying it is 5 ns faster

	// Allowed reports whether the tokens were taken.
	Allowed bool

	// Degraded reports that the key's bucket did not decide: its holder did not answer, and the limit's OnLost rule did.
	// Remaining and ResetAfter then do not describe the bucket.
	Degraded bool

	// Undecided reports that the request is refused only because its time ran out while a holder might still have
	// answered. The caller may well be within its limit. Such a Decision is also Degraded, and its RetryAfter is a few
	// seconds at most. A Degraded denial that is not Undecided comes from a node that knows that it has no majority.
	Undecided bool

	// Shed reports that an overloaded node rejected the request without asking a holder. Such a Decision is also Undecided.
	Shed bool

	// Source is where the decision was made.
	Source Source

	// TooLate reports that the request is denied, and that its turn would come after its MaxDelay. RetryAfter applies to a
	// request with the same MaxDelay, so retrying does not help a caller with a fixed deadline.
	TooLate bool

	// Banned reports that the request is denied because its key is banned or blocked, even if its cost is 0. RetryAfter covers both
	// the ban and the limit.
	Banned bool

	// BanBegan reports that this denial began the ban. Only the key's holder sees it.
	BanBegan bool

	// Remaining is the whole tokens left after this decision, 0 or more.
	Remaining int64

	// RetryAfter is the time until the same request may be allowed if there are no other requests. It is 0 if the
	// request was allowed, and Never if waiting does not help. It is rounded up. If a request with a cost of 0 finds a sliding
	// window empty, it is the time until the next token.
	RetryAfter time.Duration

	// ResetAfter is the time until the bucket is full again if there are no more requests. It is 0 if the bucket is
	// full, and Never for a quota without refill.
	ResetAfter time.Duration

	// Delay is how long an allowed request must wait for its turn. It is 0 without a queue.
	Delay time.Duration

	// Node is the ID of the node that decided.
	Node string

	// Reserved is how many of the missing tokens may be returned when other reservations of the key are settled. It
	// is 0 if the request was allowed or does not reserve tokens, and if the holder runs an older version that does
	// not report it.
	Reserved int64
}

// MayReturn reports whether a denied request for cost tokens may be allowed as soon as other reservations are
// settled. That can be long before RetryAfter.
func (d *Decision) MayReturn(cost int64) bool {
	return !d.Allowed && d.Reserved > 0 && d.Remaining+d.Reserved >= cost
}

// Short returns how long, after d, a request for cost tokens will be denied, provided that no tokens are returned. d
// must be the decision on an allowed request under l. The result may be some nanoseconds too low, but is never too
// high. It is 0 if there are enough tokens. It is also 0 if it cannot be computed from d: with a queue, with windows,
// for a quota, and with periods of so many years that the ticks are longer than a nanosecond.
func (d *Decision) Short(l *Limit, cost int64) time.Duration {
	if d.Remaining >= cost || l.Tokens <= 0 || l.Queue > 0 || l.Window != None || cost > l.Burst || d.ResetAfter == Never {
		return 0
	}
	if _, _, tick, ok := l.units(); !ok || tick != 1 {
		return 0
	}
	full := l.Refill(l.Burst - cost) // the most that can be missing
	if full == Never {
		return 0
	}
	return max(d.ResetAfter-full-1, 0)
}

// NextToken returns the time until a request for one token may be allowed if there are no other requests. d must be the
// answer to a request with cost 0 under l. The result is 0 if there is a token, and Never if waiting does not help. It
// may be one nanosecond too high, or off by a few seconds if the period is so many years long that a tick is longer
// than a nanosecond. Under a Concurrency limit, it is the time until all slots are free, although most are released
// earlier.
func (d *Decision) NextToken(l *Limit) time.Duration {
	switch {
	case !d.Allowed || d.RetryAfter > 0:
		return d.RetryAfter
	case d.Remaining > 0:
		return 0
	case l.Tokens <= 0:
		return d.ResetAfter
	case d.ResetAfter == Never: // this takes centuries, so the time of one token is precise enough
		return l.Refill(1)
	}
	rest := uint64(l.Burst + l.Queue - 1) // the most tokens that can be missing
	hi, lo := bits.Mul64(rest, uint64(l.Per))
	_, _, tick, ok := l.units()
	if !ok || hi >= uint64(l.Tokens) {
		return 0
	}
	passed, _ := bits.Div64(hi, lo, uint64(l.Tokens))
	return time.Duration(max(int64(d.ResetAfter)-int64(min(passed, math.MaxInt64))+tick-1, 0))
}

// Decisions are the answers to the requests of an all-or-nothing check, in the same order. If one request is denied,
// no tokens were taken for any of them.
type Decisions []Decision

// Allowed reports whether every request was allowed, so that all tokens were taken. It returns true for an empty
// list.
func (ds Decisions) Allowed() bool { return ds.DeniedBy() < 0 }

// DeniedBy returns the index of the first denied request, or -1.
func (ds Decisions) DeniedBy() int {
	for i := range ds {
		if !ds[i].Allowed {
			return i
		}
	}
	return -1
}

// Source is where a decision was made.
type Source uint8

// The sources of a Decision.
const (
	FromHolder   Source = iota // the node that holds the bucket
	FromLease                  // a node that the holder lent tokens to
	FromDenial                 // a node that cached the holder's denial
	FromDegraded               // no holder: the limit's OnLost rule
)

// String returns the name of s in the API: holder, lease, denial or degraded.
func (s Source) String() string {
	switch s {
	case FromHolder:
		return "holder"
	case FromLease:
		return "lease"
	case FromDenial:
		return "denial"
	case FromDegraded:
		return "degraded"
	}
	return "unknown"
}
