package core

import (
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
)

// The times for which a lease may be spent, counted from its request. A long lease has only a small part of the bucket's tokens.
const (
	LeaseFor = 500 * time.Millisecond
	LongFor  = 8 * time.Second
)

// LeaseOver returns how long the holder counts the tokens of a lease as lent. The borrower may spend them for the time d. The
// result is longer, because the clocks of two nodes differ.
func LeaseOver(d time.Duration) time.Duration { return d + d/8 }

// Grace returns how far a long lease may outlast the deadline known to the heir. While the holder decides, it may extend the
// lease without the heir learning of it.
func (n *Core) Grace() time.Duration { return LeaseOver(LongFor) + n.Fence + n.Config.Tick }

// A Lease has tokens of one key that the holder lent to this node, which spends them without asking. Its methods do not
// block. Spend and Return are safe for concurrent use with all methods. Of the other methods, only one may run at a
// time.
//
// The lease may be spent between Report and Answered. So Answered does not overwrite the tokens that are left. It adjusts them by
// the difference between the holder's count and the report.
type Lease struct {
	word  atomic.Uint64 // the lower leftBits have the tokens, and the other bits the round
	until atomic.Int64  // an Instant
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
// count the tokens as spent.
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

// Report begins a round, and returns the number of remaining tokens to report to the holder. The argument is the time of the
// report. After the deadline, Report returns 0.
func (l *Lease) Report(sent bucket.Instant) (rest int64) {
	if sent >= l.Until() {
		l.beginRound(func(int64) int64 { return 0 })
		return 0
	}
	return l.beginRound(func(left int64) int64 { return left })
}

// Answered applies the holder's answer to a report. The arguments sent and rest are the time and the result of Report. The
// argument held is the number of tokens that the holder counts as lent. They may be spent for the time d, counted from the
// report. The new deadline may be earlier than the old one, because a new holder may not know the old one.
func (l *Lease) Answered(sent bucket.Instant, rest, held int64, d time.Duration) {
	if held < rest { // since the report, checks may have spent more tokens than the holder grants
		l.beginRound(func(left int64) int64 { return max(left+held-rest, 0) })
	} else {
		l.word.Add(uint64(held - rest))
	}
	l.until.Store(int64(sent + bucket.Instant(d)))
}

// End ends the lease and returns the tokens that were left, so that the caller can give them back. Nobody can spend
// them afterwards.
func (l *Lease) End(now bucket.Instant) (back int64) {
	back = l.beginRound(func(int64) int64 { return 0 })
	if now >= l.Until() {
		return 0
	}
	return back
}
