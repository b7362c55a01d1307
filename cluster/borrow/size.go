package borrow

import (
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
)

const (
	// A key is hot if it gets hotChecks checks within hotTime, which is 80 checks a second. A hot key gets a lease.
	hotChecks = 8
	hotTime   = 100 * time.Millisecond

	// A lease has enough tokens for the key's checks during hotAhead. This node asks for more when half of them are spent.
	hotAhead = 200 * time.Millisecond

	// A key is warm if it gets warmChecks checks within warmTime, and its bucket has far more tokens than these checks take. A
	// warm key gets a long lease, with enough tokens to last for warmAhead. Such a lease takes so small a part of the bucket that
	// it may stay unused for some seconds.
	warmChecks = 3
	warmTime   = 2 * time.Second
	warmAhead  = core.LongFor / 2

	// LongPart bounds a long lease: it has at most 1/LongPart of the bucket's tokens. minLong is the smallest number of tokens in
	// a long lease.
	LongPart = 64
	minLong  = 16

	// maxFirst is the largest number of checks that the first lease of a key covers. Each renewal at most doubles the lease.
	maxFirst = 256
)

// sizing has the data from which a lease computes the size of its next renewal.
type sizing struct {
	lasts   time.Duration  // the requested duration of the lease, or the holder's maximum if that is less
	asked   bucket.Instant // when the last ask that the holder answered was sent
	tries   uint64         // Lease.spends plus Lease.missed at the last renewal; 1 at first
	had     int64          // the tokens of the lease after the last loan
	ahead   float64        // the estimated number of tokens that checks take in hotAhead
	retries time.Duration  // the last pause before the holder was asked for tokens that it had set aside
}

// firstSize returns the sizing of a new lease for a key with count checks in a hotTime, each of the given cost.
func firstSize(now bucket.Instant, count, cost int64) sizing {
	return sizing{asked: now, tries: 1, ahead: float64(min(count, maxFirst) * cost), lasts: core.LeaseFor}
}

// nextSize returns how many tokens to ask for, and for how long. It estimates this from the tokens that were spent since the last
// renewal.
//
// If the tokens needed during warmAhead are only a small part of the bucket, nextSize asks for a long lease. Otherwise it asks for
// the tokens needed during hotAhead, limited to between half and twice the previous amount. The result tokens is 0 if no check has
// used the lease since the last renewal.
func (l *Lease) nextSize(now bucket.Instant) (tokens int64, lasts time.Duration) {
	tries := l.spends.Load() + l.missed.Load()
	if tries == l.tries && !l.tokens.HasHolds() {
		return 0, 0
	}
	l.tries = tries
	if l.holder.Load() != nil {
		l.ahead = l.spentAhead(now)
	}
	if tokens = max(int64(l.ahead*float64(warmAhead)/float64(hotAhead)), minLong); tokens*3/2 <= l.level.Load()/LongPart {
		return tokens, core.LongFor
	}
	return min(max(int64(l.ahead), hotChecks), l.request.Limit.Burst), core.LeaseFor
}

// spentAhead estimates how many tokens of l will be spent in hotAhead.
func (l *Lease) spentAhead(now bucket.Instant) float64 {
	left, until := l.Tokens()
	if now >= until {
		left = 0
	}
	spent := max(l.had-left, 0)
	past := max(now.Sub(l.asked), time.Microsecond)
	ahead := float64(spent) * float64(hotAhead) / float64(past)
	if left < l.request.Cost {
		ahead = 2 * l.ahead // the lease ran out of tokens, so its checks would have spent more
	}
	return min(max(ahead, l.ahead/2), 2*max(l.ahead, hotChecks), float64(l.request.Limit.Burst))
}
