package lease

import (
	"time"

	"github.com/noriahq/noria/bucket"
)

const (
	// A key is hot if it gets hotChecks checks within hotTime, which is 80 checks a second. A hot key gets a lease.
	hotChecks = 8
	hotTime   = 100 * time.Millisecond

	// A lease has enough tokens for the key's checks during hotAhead. This node asks for more when half of them are spent.
	hotAhead = 200 * time.Millisecond

	// maxFirst is the largest number of checks that the first lease of a key covers. Each renewal at most doubles the lease.
	maxFirst = 256
)

// sizing has the data from which a lease computes the size of its next renewal.
type sizing struct {
	asked   bucket.Instant // when the last ask that the holder answered was sent
	tries   uint64         // Lease.spends plus Lease.missed at the last renewal
	isSized bool           // false until the first renewal
	had     int64          // the tokens of the lease after the last loan
	ahead   float64        // the estimated number of tokens that checks take in hotAhead
	retries time.Duration  // the last pause before the holder was asked for tokens that it had set aside
}

// firstSize returns the sizing of a new lease for a key with count checks in a hotTime, each of the given cost.
func firstSize(now bucket.Instant, count, cost int64) sizing {
	return sizing{asked: now, ahead: float64(min(count, maxFirst)) * float64(cost)}
}

// nextSize returns how many tokens to ask for: those needed during hotAhead, limited to between half and twice the previous
// amount. It estimates this from the tokens that were spent since the last renewal. It returns 0 if the lease is to end,
// because no check has come since then.
func (l *Lease) nextSize(now bucket.Instant) int64 {
	tries := l.spends.Load() + l.missed.Load()
	if l.isSized && tries == l.tries && !l.tokens.HasHolds() {
		return 0
	}
	l.tries, l.isSized = tries, true
	if l.holder.Load() != nil {
		l.ahead = l.spentAhead(now)
	}
	return min(max(int64(l.ahead), hotChecks), l.request.Limit.MaxLent())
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
	return min(max(ahead, l.ahead/2), 2*max(l.ahead, hotChecks), float64(l.request.Limit.MaxLent()))
}
