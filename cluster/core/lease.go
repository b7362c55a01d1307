package core

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/timing"
)

// LeaseFor is the time for which a lease may be spent, counted from its request. A lease answers with the level of its last
// renewal, so this time must be less than the second within which an answer has to have been true.
const LeaseFor = timing.Lease

// LongFor is the time for which holders of older releases lend the tokens of keys with few checks.
//
// Deprecated: Every lease lasts for LeaseFor.
const LongFor = 8 * time.Second

// LeaseOver returns how long the holder counts the tokens of a lease as lent. The borrower may spend them for the time d. The
// result is longer, because the clocks of two nodes differ.
func LeaseOver(d time.Duration) time.Duration { return d + d/8 }

// Grace returns how far a lease of an older release may outlast the deadline known to the heir.
//
// Deprecated: bucket.Lending.Grace has no effect.
func (n *Core) Grace() time.Duration { return LeaseOver(LongFor) + n.Fence + n.Config.Tick }

// A Lease has tokens of one key that the holder lent to this node, which spends them without asking. Its methods do not
// wait for long. Of Report, Answered and End, only one may run at a time. All others are safe for concurrent use.
//
// The lease may be spent between Report and Answered. So Answered does not overwrite the tokens that are left. It adjusts them by
// the difference between the holder's count and the report.
type Lease struct {
	word  atomic.Uint64 // the lower leftBits have the tokens, and the other bits the round
	until atomic.Int64  // an Instant

	mu     sync.Mutex
	onHold int64  // tokens of Holds that are neither kept nor put back; guarded by mu
	lapses uint64 // how often the holder came to count all tokens on hold as spent; guarded by mu
}

// A Round is the time between two reports of a lease to its holder.
type Round uint64

// leftBits is the number of bits for the tokens. They are enough for twice the largest burst.
const leftBits = 40

// Spend takes the given cost, which is at least 1, if the lease has that many tokens at now. It returns the tokens that are left,
// and the round for Return.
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

// Return puts back tokens that Spend took in that round. It returns false if the round is over, because the holder may already
// count the tokens as spent. Tokens of a Hold can be put back in later rounds too.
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

// A Hold has tokens of a lease for a check that another limit may still deny. Reports count them as not spent. The caller calls
// either Keep or PutBack, once.
type Hold struct {
	of     *Lease
	cost   int64
	lapses uint64
}

// Hold is Spend for tokens that the caller may have to put back.
func (l *Lease) Hold(now bucket.Instant, cost int64) (left int64, h Hold, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if left, _, ok = l.Spend(now, cost); !ok {
		return left, Hold{}, false
	}
	l.onHold += cost
	return left, Hold{of: l, cost: cost, lapses: l.lapses}, true
}

// Keep records that the tokens of h are spent.
func (h Hold) Keep() { h.end(0) }

// PutBack returns the tokens of h to the lease. It returns false if the holder may already count them as spent, because the lease
// has ended or was cut short.
func (h Hold) PutBack() bool { return h.end(h.cost) }

// end adds the given number of tokens to the lease, and reports whether the tokens of h were still on hold.
func (h Hold) end(back int64) bool {
	l := h.of
	l.mu.Lock()
	defer l.mu.Unlock()
	if h.lapses != l.lapses {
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

// cutTo is beginRound for a lease that loses tokens. Those on hold count as spent.
func (l *Lease) cutTo(tokens func(left int64) int64) (was int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.onHold = 0
	l.lapses++
	return l.beginRound(tokens)
}

func tokensIn(word uint64) int64 { return int64(word & (1<<leftBits - 1)) }

func roundOf(word uint64) Round { return Round(word >> leftBits) }

// beginRound begins a new round. The given function gets the number of tokens that are left and returns the new number.
// beginRound returns the old number.
func (l *Lease) beginRound(tokens func(left int64) int64) (was int64) {
	for {
		word := l.word.Load()
		was = tokensIn(word)
		if l.word.CompareAndSwap(word, uint64(roundOf(word)+1)<<leftBits|uint64(tokens(was))) {
			return was
		}
	}
}

// Left returns the tokens that are left. They may be spent only before the deadline: see Until.
func (l *Lease) Left() int64 { return tokensIn(l.word.Load()) }

// Until returns the Instant at which the lease ends.
func (l *Lease) Until() bucket.Instant { return bucket.Instant(l.until.Load()) }

// Report begins a round, and returns the number of tokens to report to the holder: those that are left or on hold. The argument
// is the time of the report. After the deadline, Report returns 0.
func (l *Lease) Report(sent bucket.Instant) (rest int64) {
	if sent >= l.Until() {
		l.cutTo(func(int64) int64 { return 0 })
		return 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.beginRound(func(left int64) int64 { return left }) + l.onHold
}

// Answered applies the holder's answer to a report. The arguments sent and rest are the time and the result of Report. The
// argument held is the number of tokens that the holder counts as lent. They may be spent for the time d, counted from the
// report. The new deadline may be earlier than the old one, because a new holder may not know the old one.
func (l *Lease) Answered(sent bucket.Instant, rest, held int64, d time.Duration) {
	if held < rest { // since the report, checks may have spent more tokens than the holder grants
		l.cutTo(func(left int64) int64 { return max(left+held-rest, 0) })
	} else {
		l.word.Add(uint64(held - rest))
	}
	l.until.Store(int64(sent + bucket.Instant(d)))
}

// End ends the lease and returns the tokens that were left, so that the caller can give them back. Nobody can spend
// them afterwards. It returns them after the deadline too, because the holder may still count them as lent. The argument
// has no effect.
func (l *Lease) End(bucket.Instant) (back int64) {
	return l.cutTo(func(int64) int64 { return 0 })
}
