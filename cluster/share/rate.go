package share

import (
	"math"
	"math/bits"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A share is the part of one key's limit that one node may admit while the holder is lost. If N members share a rate, each has an
// N-th of it.
//
// The share of a rate is empty at the moment of the loss. From then on it fills until a bucket that was empty at the loss would
// be full. So all shares together hold no more than such a bucket. The exception is a request that costs more than an N-th of the
// burst. A share saves up for one such request, because its caller would otherwise never be admitted.
type share struct {
	limit    bucket.Limit   // the limit of the last request
	empty    bucket.Instant // the last time at which the share had no tokens; it has gained tokens at its rate since
	used     bucket.Instant
	owed     int64 // tokens that the share admitted and that no holder was charged for yet
	reserved int64 // the same, but for requests that are charged on their own
	part     ring.Partition
	members  int32 // the number of members that share the limit

	saving      time.Duration // the largest denied request, expressed as the time to refill its tokens
	savingUntil bucket.Instant

	window *window // nil for a rate
}

// savingGrace is how long a share keeps the tokens that it has saved up for a request. It allows for late callers, because HTTP's
// Retry-After is in whole seconds.
const savingGrace = 2 * time.Second

// IsRate reports whether l is a rate, which is refilled continuously. Quotas and windows are not rates.
func IsRate(l *bucket.Limit) bool { return l.Tokens > 0 && l.Window == bucket.None }

// resize changes the number of members that share the rate l. sh keeps the tokens that it holds. If it owes tokens for costs that
// have already been incurred, it still owes them, but no more than it can ever hold.
func (sh *share) resize(now bucket.Instant, members int, l *bucket.Limit) {
	if held := now.Sub(sh.empty); held >= 0 {
		sh.empty = now - bucket.Instant(scale(held, members, int(sh.members)))
	} else {
		sh.empty = now + bucket.Instant(min(scale(-held, members, int(sh.members)), l.Refill(l.Burst)))
	}
	sh.saving = scale(sh.saving, members, int(sh.members))
	sh.members = int32(members)
}

// take takes the given cost from sh at the time now. sh is this node's share of the rate l, which is divided among the given
// number of members. The argument lost is the time at which the holder was lost.
func (sh *share) take(now, lost bucket.Instant, members int, l *bucket.Limit, cost int64) bucket.Decision {
	full := l.Refill(l.Burst)
	if now >= sh.savingUntil {
		sh.saving = 0
	}
	sh.empty = max(sh.empty, lost, now-bucket.Instant(max(full, sh.saving)))

	price := priceOf(l, cost, members)
	d := bucket.Decision{Allowed: cost == 0 || now.Sub(sh.empty) >= price}
	switch {
	case !d.Allowed:
		d.RetryAfter = timeUntil(now, sh.empty, price)
		sh.saving = max(sh.saving, price)
		sh.savingUntil = max(sh.savingUntil, now+bucket.Instant(min(d.RetryAfter, bucket.Never-time.Duration(now)-savingGrace)+savingGrace))
	case cost > 0:
		sh.empty += bucket.Instant(price)
		if price >= sh.saving {
			sh.savingUntil = 0
		}
	}
	d.Remaining = tokensIn(now.Sub(sh.empty), l) / int64(members)
	d.ResetAfter = max(timeUntil(now, sh.empty, full), 0)
	return d
}

// priceOf returns how long a share of the rate l, which is divided among the given number of members, takes to gain cost tokens.
func priceOf(l *bucket.Limit, cost int64, members int) time.Duration {
	if cost > math.MaxInt64/int64(members) {
		return bucket.Never // a rate adds at most one token a nanosecond
	}
	return l.Refill(cost * int64(members))
}

// overdraw takes cost tokens from the share, even if it does not have them. But it takes at most as many as the share can ever
// hold, so that the share admits requests again even if the holder stays lost.
func (sh *share) overdraw(now bucket.Instant, members int, l *bucket.Limit, cost int64) {
	if w := sh.window; w != nil {
		w.Charge(now, w.plan, min(cost, w.tokens))
		return
	}
	full := l.Refill(l.Burst)
	if !IsRate(l) || full >= bucket.Never/2 {
		return
	}
	sh.empty = min(sh.empty+bucket.Instant(min(priceOf(l, cost, members), full)), now+bucket.Instant(full))
}

// timeUntil returns the duration (from + d) - now, or bucket.Never if that overflows a Duration.
func timeUntil(now, from bucket.Instant, d time.Duration) time.Duration {
	if ahead := from.Sub(now); ahead <= 0 || d < bucket.Never-ahead {
		return d + ahead
	}
	return bucket.Never
}

// isFresh reports whether sh can be dropped, because a new share would hold the same tokens. The argument lost is the time at
// which the holder was lost.
func (sh *share) isFresh(now, lost bucket.Instant) bool {
	if sh.owed+sh.reserved > 0 || now < sh.savingUntil && lost <= sh.used {
		return false
	}
	if w := sh.window; w != nil && lost <= sh.used && !w.Full(now, w.plan) {
		return false
	}
	return sh.empty <= max(lost, now-bucket.Instant(sh.limit.Refill(sh.limit.Burst)))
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
