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

	// A key is warm if it gets warmChecks checks in a row, and its bucket has far more tokens than these checks take. A pause of
	// up to warmTime continues the row, and one of twice that time ends it. A warm key gets a long lease, with enough tokens to
	// last for at least warmAhead. Such a lease takes so small a part of the bucket that it may stay unused for some seconds.
	warmChecks = 3
	warmTime   = 2 * time.Second
	warmAhead  = core.LongFor / 2

	// LongPart bounds a long lease: it has at most 1/LongPart of the bucket's tokens. minLong is the smallest number of checks
	// that a long lease covers.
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

	loan      int64 // the tokens that the holder had lent or set aside after the last loan
	costliest int64 // the highest cost of a missed check that a long lease is able to cover
	isRefused bool  // the holder had no room for another long lease
	wasIdle   bool  // no check came between the last two renewals
}

// firstSize returns the sizing of a new lease for a key with count checks in a hotTime, each of the given cost.
func firstSize(now bucket.Instant, count, cost int64) sizing {
	checks := float64(min(count, maxFirst))
	if count < hotChecks { // the key is warm, and gets the smallest long lease
		checks = minLong * float64(hotAhead) / float64(warmAhead)
	}
	return sizing{asked: now, tries: 1, ahead: checks * float64(cost), lasts: core.LeaseFor}
}

// longMost returns the most tokens that a long lease may ask for if the bucket has the given level. The holder sets aside half as
// many again.
func longMost(level int64) int64 { return level / LongPart * 2 / 3 }

// nextSize returns how many tokens to ask for, and for how long. It estimates this from the tokens that were spent since the last
// renewal.
//
// If the tokens needed during warmAhead are only a small part of the bucket, nextSize asks for a long lease. A lease that is long
// already stays long until its key is hot. In all other cases nextSize asks for the tokens needed during hotAhead, limited to
// between half and twice the previous amount. The result tokens is 0 if the lease is to end.
func (l *Lease) nextSize(now bucket.Instant) (tokens int64, lasts time.Duration) {
	before, isLong := l.tries, l.lasts > core.LeaseFor
	if !l.isWanted() {
		return 0, 0
	}
	if l.holder.Load() != nil && (l.had > 0 || !isLong) { // a long lease has no tokens before its second loan
		l.ahead = l.spentAhead(now)
	}
	isHot := l.tries >= before+hotChecks*uint64(max(now.Sub(l.asked)/hotTime, 1))
	least, most := minLong*l.request.Cost, longMost(l.level.Load()+l.loan)
	tokens = max(int64(l.ahead*float64(warmAhead)/float64(hotAhead)), least)
	switch {
	case isLong && !isHot && most < least:
		return 0, 0
	case isLong && !isHot, tokens <= most && !l.isRefused: // a holder that refuses long leases still has room for short ones
		if cost := l.lacked.Load(); cost <= most/minLong {
			l.costliest = max(l.costliest, cost)
		}
		return min(2*max(tokens, minLong*l.costliest), most), core.LongFor // only half of a lease is spent between two renewals
	}
	return min(max(int64(l.ahead), hotChecks), l.request.Limit.Burst), core.LeaseFor
}

// isWanted reports whether l is to be renewed. A lease ends if no check has come since the last renewal. A long lease that has
// allowed checks ends only if that happens twice in a row, because a new lease costs more messages than a renewal.
func (l *Lease) isWanted() bool {
	spends := l.spends.Load()
	tries := spends + l.missed.Load()
	isIdle := tries == l.tries && !l.tokens.HasHolds()
	mayIdle := !l.wasIdle && l.lasts > core.LeaseFor && spends > 0
	l.tries, l.wasIdle = tries, isIdle
	return !isIdle || mayIdle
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
