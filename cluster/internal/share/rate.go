package share

import (
	"math"
	"math/bits"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A share is the 1/N of a key's limit that each of N members may admit while the holder is lost.
//
// A rate's share starts empty at the loss and is capped at 1/N of the burst, so all shares together
// never exceed one initially empty bucket. As an exception, a share saves up for one larger
// request, which would otherwise starve.
type share struct {
	limit    bucket.Limit   // of the last request
	emptyAt  bucket.Instant // tokens accrue from here
	usedAt   bucket.Instant
	owed     int64 // aggregate tokens not yet charged to a holder
	reserved int64 // likewise, for individual charges
	part     ring.Partition
	members  int32 // N

	coldStart bucket.ColdStart // of the last admitted request; the charge may create the holder's bucket

	saving      time.Duration // refill time of the largest denied request, for which the share saves up
	savingUntil bucket.Instant

	window *window // nil for a rate
}

// savingGrace is how long saved-up tokens wait for the retry, because HTTP's Retry-After has whole seconds.
const savingGrace = 2 * time.Second

// IsRate reports whether l refills continuously, unlike quotas and windows.
func IsRate(l *bucket.Limit) bool { return l.Tokens > 0 && l.Window == bucket.None }

// resize changes N, preserving the balance. An overdraft is capped at the new capacity.
func (sh *share) resize(now bucket.Instant, members int, l *bucket.Limit) {
	if held := now.Sub(sh.emptyAt); held >= 0 {
		sh.emptyAt = now - bucket.Instant(scale(held, members, int(sh.members)))
	} else {
		sh.emptyAt = now + bucket.Instant(min(scale(-held, members, int(sh.members)), l.Refill(l.Burst)))
	}
	sh.saving = scale(sh.saving, members, int(sh.members))
	sh.members = int32(members)
}

// take tries to take cost tokens. lost is when the holder was lost.
func (sh *share) take(now, lost bucket.Instant, members int, l *bucket.Limit, cost int64) bucket.Decision {
	full := l.Refill(l.Burst)
	if now >= sh.savingUntil {
		sh.saving = 0
	}
	sh.emptyAt = max(sh.emptyAt, lost, now-bucket.Instant(max(full, sh.saving)))

	price := refillTime(l, cost, members)
	d := bucket.Decision{Allowed: cost == 0 || now.Sub(sh.emptyAt) >= price}
	switch {
	case !d.Allowed:
		d.RetryAfter = timeUntil(now, sh.emptyAt, price)
		sh.saving = max(sh.saving, price)
		sh.savingUntil = max(sh.savingUntil, now+bucket.Instant(min(d.RetryAfter, bucket.Never-time.Duration(now)-savingGrace)+savingGrace))
	case cost > 0:
		sh.emptyAt += bucket.Instant(price)
		if price >= sh.saving {
			sh.savingUntil = 0
		}
	}
	d.Remaining = tokensIn(now.Sub(sh.emptyAt), l) / int64(members)
	d.ResetAfter = max(timeUntil(now, sh.emptyAt, full), 0)
	return d
}

// refillTime returns how long one share takes to gain cost tokens.
func refillTime(l *bucket.Limit, cost int64, members int) time.Duration {
	if cost > math.MaxInt64/int64(members) {
		return bucket.Never // a rate adds at most one token a nanosecond
	}
	return l.Refill(cost * int64(members))
}

// overdraw takes cost unconditionally, capped at the share's capacity so that it recovers even
// without a holder.
func (sh *share) overdraw(now bucket.Instant, members int, l *bucket.Limit, cost int64) {
	if w := sh.window; w != nil {
		w.Charge(now, w.plan, min(cost, w.tokens))
		return
	}
	full := l.Refill(l.Burst)
	if !IsRate(l) || full >= bucket.Never/2 {
		return
	}
	sh.emptyAt = min(sh.emptyAt+bucket.Instant(min(refillTime(l, cost, members), full)), now+bucket.Instant(full))
}

// timeUntil returns from + d - now, saturating at bucket.Never.
func timeUntil(now, from bucket.Instant, d time.Duration) time.Duration {
	if ahead := from.Sub(now); ahead <= 0 || d < bucket.Never-ahead {
		return d + ahead
	}
	return bucket.Never
}

// isFresh reports whether sh equals a new share and can be dropped.
func (sh *share) isFresh(now, lost bucket.Instant) bool {
	if sh.owed+sh.reserved > 0 || now < sh.savingUntil && lost <= sh.usedAt {
		return false
	}
	if w := sh.window; w != nil && lost <= sh.usedAt && !w.Full(now, w.plan) {
		return false
	}
	return sh.emptyAt <= max(lost, now-bucket.Instant(sh.limit.Refill(sh.limit.Burst)))
}

// tokensIn returns how many whole tokens the rate l adds in the time t.
func tokensIn(t time.Duration, l *bucket.Limit) int64 {
	if t <= 0 {
		return 0
	}
	hi, lo := bits.Mul64(uint64(t), uint64(l.Tokens))
	if hi >= uint64(l.Per) {
		return math.MaxInt64
	}
	tokens, _ := bits.Div64(hi, lo, uint64(l.Per))
	return int64(min(tokens, math.MaxInt64))
}

// scale returns t*by/of, capped at bucket.Never/2.
func scale(t time.Duration, by, of int) time.Duration {
	hi, lo := bits.Mul64(uint64(t), uint64(by))
	if hi >= uint64(of) {
		return bucket.Never / 2
	}
	scaled, _ := bits.Div64(hi, lo, uint64(of))
	return time.Duration(min(scaled, uint64(bucket.Never/2)))
}
