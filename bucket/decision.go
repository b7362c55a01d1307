package bucket

import (
	"math"
	"math/bits"
	"time"
)

// An Instant is a nonnegative reading of one node's monotonic clock, in nanoseconds. Other nodes
// receive only durations and amounts.
type Instant int64

// Sub returns the time from o to i.
func (i Instant) Sub(o Instant) time.Duration { return time.Duration(i - o) }

// Never is the RetryAfter of a request that will never be admitted, such as one for a spent quota.
const Never time.Duration = math.MaxInt64

// A Decision is the result of a Request. A denial is not an error.
type Decision struct {
	_ [2]struct{} // keeps a returned Decision out of registers, which saves 5 ns

	// Allowed reports whether the tokens were taken.
	Allowed bool

	// Degraded reports that the key's holder (its owner) did not respond, so the OnLost rule
	// decided. Remaining and ResetAfter then do not describe the bucket.
	Degraded bool

	// Undecided reports a rejection only because the bucket's level is not known: the holder did not
	// respond in time, or the copies of a quota or ban are unreachable. The caller may be within its
	// limit. It implies Degraded, and a RetryAfter of a minute at most. Other Degraded denials come
	// from a node that knows it has no quorum.
	Undecided bool

	// Shed reports that an overloaded node rejected the request without contacting a holder. It
	// implies Undecided.
	Shed bool

	// Source is where the decision was made.
	Source Source

	// TooLate reports a denial because the queueing delay would exceed MaxDelay. RetryAfter assumes
	// the same MaxDelay, so retrying does not help with a fixed deadline.
	TooLate bool

	// Banned reports that the key is banned or blocked, which denies even a cost of 0. RetryAfter
	// covers both the ban and the limit.
	Banned bool

	// BanBegan reports that this denial began the ban. Only the key's holder sees it.
	BanBegan bool

	// Remaining is the whole tokens left after this decision, 0 or more.
	Remaining int64

	// RetryAfter is the time, rounded up, until the request may be allowed, absent other requests.
	// It is 0 if allowed, and Never if waiting does not help. For a cost of 0 on an exhausted
	// sliding window, it is the time until the next token.
	RetryAfter time.Duration

	// ResetAfter is the time until an idle bucket is full: 0 if it is, and Never for a quota without refill.
	ResetAfter time.Duration

	// Delay is how long an allowed request must wait in the limit's queue. It is 0 without a queue.
	Delay time.Duration

	// Node is the ID of the node that decided.
	Node string

	// Reserved is how much of the shortfall the key's other reservations may refund. It is 0 for
	// allowed or non-reserving requests.
	Reserved int64
}

// MayReturn reports whether settling other reservations may allow a denied request for cost tokens,
// possibly long before RetryAfter.
func (d *Decision) MayReturn(cost int64) bool {
	return !d.Allowed && d.Reserved > 0 && d.Remaining+d.Reserved >= cost
}

// Short returns how long after d, an allowed decision under l, a request for cost tokens will be
// denied, absent refunds. It may be a few nanoseconds low, but is never high. It is 0 if there are
// enough tokens, and if unknown: for queues, windows, quotas, and rates so slow that their ticks
// exceed a nanosecond.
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

// NextToken returns the time until one token is available, absent other requests: 0 if there is
// one, or Never. d must be the decision for a cost of 0 under l. The result may be 1 ns high, or
// off by seconds for rates so slow that their ticks exceed a nanosecond. Under a Concurrency limit,
// it is the time until all slots expire, although most are released earlier.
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

// Decisions are the results of an all-or-nothing check, in request order. If one is denied, no
// tokens were taken.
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
