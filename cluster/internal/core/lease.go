package core

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/timing"
)

// LeaseFor is a lease's lifetime, measured from its request. Responses reflect the last renewal, so
// it must stay below their one-second staleness bound.
const LeaseFor = timing.Lease

// LeaseOver returns how long the holder accounts for a lease of duration d, allowing for clock drift.
func LeaseOver(d time.Duration) time.Duration { return d + d/8 }

// A Lease holds one key's tokens for local spending. Methods block only briefly. Report, OnResponse
// and End must not overlap; the others are safe for concurrent use.
//
// Spending continues during a renewal, so OnResponse applies a delta instead of overwriting the
// balance.
type Lease struct {
	word  atomic.Uint64 // round<<leftBits | tokens
	until atomic.Int64  // an Instant

	mu         sync.Mutex
	onHold     int64  // tokens in open Holds; guarded by mu
	generation uint64 // incremented when all Holds come to count as spent; guarded by mu
}

// A Round is the period between two reports to the holder.
type Round uint64

// leftBits fits twice the largest burst.
const leftBits = 40

// Spend takes cost tokens, at least 1, if available. It returns the balance and the round for Return.
func (l *Lease) Spend(now bucket.Instant, cost int64) (left int64, round Round, ok bool) {
	if int64(now) >= l.until.Load() {
		return 0, 0, false
	}
	for {
		word := l.word.Load()
		if left = tokensIn(word); left < cost {
			return left, 0, false
		}
		if l.word.CompareAndSwap(word, word-uint64(cost)) {
			return left - cost, roundOf(word), true
		}
	}
}

// Return undoes a Spend. It fails once the round is over, because the holder may count the tokens
// as spent. A Hold has no such restriction.
func (l *Lease) Return(cost int64, round Round) bool {
	for {
		word := l.word.Load()
		if roundOf(word) != round {
			return false
		}
		if l.word.CompareAndSwap(word, word+uint64(cost)) {
			return true
		}
	}
}

// A Hold reserves leased tokens for a check that another limit may deny. Reports count them as
// unspent. Call either Keep or PutBack, once.
type Hold struct {
	lease      *Lease
	cost       int64
	generation uint64
}

// Hold is a revocable Spend.
func (l *Lease) Hold(now bucket.Instant, cost int64) (left int64, h Hold, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if left, _, ok = l.Spend(now, cost); !ok {
		return left, Hold{}, false
	}
	l.onHold += cost
	return left, Hold{lease: l, cost: cost, generation: l.generation}, true
}

// Keep commits h.
func (h Hold) Keep() { h.end(0) }

// PutBack refunds h. It fails if the lease has ended or shrunk, because the holder may count the
// tokens as spent.
func (h Hold) PutBack() bool { return h.end(h.cost) }

// end refunds back tokens if h is still valid.
func (h Hold) end(back int64) bool {
	l := h.lease
	l.mu.Lock()
	defer l.mu.Unlock()
	if h.generation != l.generation {
		return false
	}
	l.onHold -= h.cost
	l.word.Add(uint64(back))
	return true
}

// HasHolds reports whether tokens are on hold.
func (l *Lease) HasHolds() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.onHold > 0
}

// shrink is beginRound that also counts all Holds as spent.
func (l *Lease) shrink(tokens func(left int64) int64) (was int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.onHold = 0
	l.generation++
	return l.beginRound(tokens)
}

func tokensIn(word uint64) int64 { return int64(word & (1<<leftBits - 1)) }

func roundOf(word uint64) Round { return Round(word >> leftBits) }

// beginRound starts a round, maps the balance through tokens, and returns the old balance.
func (l *Lease) beginRound(tokens func(left int64) int64) (was int64) {
	for {
		word := l.word.Load()
		was = tokensIn(word)
		if l.word.CompareAndSwap(word, uint64(roundOf(word)+1)<<leftBits|uint64(tokens(was))) {
			return was
		}
	}
}

// Left returns the balance, which is spendable only before Until.
func (l *Lease) Left() int64 { return tokensIn(l.word.Load()) }

// Until returns the lease's deadline.
func (l *Lease) Until() bucket.Instant { return bucket.Instant(l.until.Load()) }

// Report begins a round and returns the unspent tokens, including holds, or 0 after the deadline.
func (l *Lease) Report(sent bucket.Instant) (rest int64) {
	if sent >= l.Until() {
		l.shrink(func(int64) int64 { return 0 })
		return 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.beginRound(func(left int64) int64 { return left }) + l.onHold
}

// OnResponse applies the holder's response to the Report at sent, which returned rest. held is the
// number of tokens that the holder grants until sent+d. That may shorten the lease, because a new
// holder may not know the old deadline.
func (l *Lease) OnResponse(sent bucket.Instant, rest, held int64, d time.Duration) {
	if held < rest { // spending since the report may exceed the grant
		l.shrink(func(left int64) int64 { return max(left+held-rest, 0) })
	} else {
		l.word.Add(uint64(held - rest))
	}
	l.until.Store(int64(sent + bucket.Instant(d)))
}

// End empties the lease and returns its balance for a refund, even after the deadline, since the
// holder may still count it. The argument is ignored.
func (l *Lease) End(bucket.Instant) (back int64) {
	return l.shrink(func(int64) int64 { return 0 })
}
