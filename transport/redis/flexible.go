package redis

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/problem"
)

// The rate-limiter-flexible script adds points to an expiring counter, and the library compares the
// count with its limit. Here the count is a window's consumed tokens, which cannot exceed its size
// but survive a resize. So points within the limit are an ordinary check, and further points are
// taken under a larger window.

func flexibleScripts() map[string]*script {
	s := &script{library: "rate-limiter-flexible", keys: 1, minArgs: 2, read: readFlexible, reply: replyFlexible, deniesByCount: true}
	return map[string]*script{
		"a1de965f42e177aa339706bd580f049065eca79a": s, // RateLimiterRedis
		"0aa93fe6a34317527000a66828426c0ae2104618": s, // RateLimiterValkey
	}
}

// readFlexible parses the points to add (into a.points), their duration in seconds and, after
// version 5.0.0, the limit's points and seconds. The real script ignores the limit, so it may be
// any text. Burst stays 0 if it is unknown or below 1.
func readFlexible(a *bucketOp, key []byte, args [][]byte) error {
	var numbers [2]int64
	if err := parseNumbers(numbers[:], args[:2]...); err != nil {
		return err
	}
	points, seconds := min(max(numbers[0], -bucket.MaxQuota), bucket.MaxQuota), numbers[1]
	if seconds < 1 {
		return redisError{"ERR", fmt.Sprintf("the duration is %d, expected 1 or more seconds", seconds)}
	}
	l := bucket.Limit{Window: bucket.Fixed, Per: time.Duration(min(seconds, longestPeriod)) * time.Second}
	a.setRequest(key, l, points)
	a.points, a.decide = points, (*bucketOp).countWithoutLimit
	a.hasCustomDuration = len(args) > 3 && !bytes.Equal(args[1], args[3]) && isOtherDuration(seconds, args[3])
	if len(args) > 2 {
		if most, err := strconv.ParseFloat(string(args[2]), 64); err == nil && !math.IsNaN(most) {
			a.Request.Limit.Burst, a.decide = int64(min(max(most, 0), bucket.MaxQuota)), (*bucketOp).countUnderLimit
		}
	}
	return nil
}

// isOtherDuration reports whether seconds differ from the duration of a limiter by more than the library's rounding.
func isOtherDuration(seconds int64, duration []byte) bool {
	exact, err := strconv.ParseFloat(string(duration), 64)
	return err == nil && math.Abs(exact-float64(seconds)) >= 1
}

// countUnderLimit adds a.points and replaces them with the count. It checks the real limit first,
// so metrics show denials and per-node shares apply in degraded mode.
func (a *bucketOp) countUnderLimit(ctx context.Context, l *limiter) {
	r, d, added := &a.Request, &a.Decision, a.points
	most := r.Limit.Burst
	switch {
	case most == 0 && added <= 0:
		a.countWithoutLimit(ctx, l)
		return
	case added < 0:
		a.refundCost(ctx, l)
	case added > most:
		*d, a.Err = l.Check(ctx, bucket.Request{Key: r.Key, Limit: bucket.Limit{Window: bucket.DenyAll}, Cost: added})
	default:
		*d, a.Err = l.Check(ctx, *r)
	}
	a.points = most - d.Remaining
	switch {
	case a.Err != nil:
	case d.Banned:
		a.points = most + 1
	case d.Degraded:
		a.points = max(added, 0)
	case !d.Allowed:
		a.points = max(added, most+1)
		a.countBeyondLimit(ctx, l, added)
	case added <= 0 && d.Remaining == 0:
		a.countBeyondLimit(ctx, l, 0)
	}
}

// countBeyondLimit adds the denied points and sets a.points to the count. If the holder does not
// respond, the first decision stands.
func (a *bucketOp) countBeyondLimit(ctx context.Context, l *limiter, added int64) {
	r, most, check := a.Request, a.Request.Limit.Burst, l.CheckUncounted
	r.Cost = 0
	count, d, err := addToCounter(ctx, check, r, most)
	if err == nil && !d.Degraded && added > 0 {
		if count+added <= most { // the window has ended, or the key shares a bucket and must not get one of its own
			return
		}
		r.Cost = added
		count, d, err = addToCounter(ctx, check, r, count+added)
		if err == nil && !d.Degraded {
			restoreLimit(ctx, l, a.Request)
		}
	}
	if err == nil && !d.Degraded {
		a.points, a.Decision.ResetAfter = count, d.ResetAfter
	}
}

// restoreLimit puts r's bucket back under r's limit. Otherwise it would escape the limit's key cap
// and look full to eviction.
func restoreLimit(ctx context.Context, l *limiter, r bucket.Request) {
	r.Cost = 0
	if r.Limit.Burst > 0 {
		_, _ = l.Drain(ctx, r) // after an error, the next check of the key has the same effect
	}
}

func (a *bucketOp) countWithoutLimit(ctx context.Context, l *limiter) {
	r := a.Request
	if a.points < 0 {
		a.Request.Limit.Burst, r.Cost = bucket.MaxBurst, 0
		a.refundCost(ctx, l)
		if a.Err != nil {
			return
		}
	}
	a.points, a.Decision, a.Err = addToCounter(ctx, l.Check, r, r.Cost)
}

// addToCounter takes r's cost under a window of more tokens than the argument least, and returns
// the count. It requires the holder, because a per-node share of that window would admit nearly
// everything.
//
// It tries bucket.MaxBurst first, the counter size in stored data. Points
// beyond bucket.MaxQuota are returned but not recorded.
func addToCounter(ctx context.Context, check checkFunc, r bucket.Request, least int64) (count int64, d bucket.Decision, err error) {
	r.OnLost, r.Limit.Burst = bucket.Deny, bucket.MaxBurst
	if least < bucket.MaxBurst {
		if d, err = check(ctx, r); err != nil || d.Degraded || d.Allowed && d.Remaining > 0 {
			return r.Limit.Burst - problem.Remaining(&r, &d), d, err
		}
		if d.Allowed {
			r.Cost = 0
		}
	}
	r.Limit.Burst = bucket.MaxQuota
	d, err = check(ctx, r)
	if d.Banned { // the library recognizes a denial only as a count above its limit
		return bucket.MaxQuota, d, err
	}
	count = r.Limit.Burst - problem.Remaining(&r, &d)
	if !d.Allowed && !d.Degraded {
		count += r.Cost
	}
	return count, d, err
}

// A checkFunc is Limiter.Check.
type checkFunc func(ctx context.Context, r bucket.Request) (bucket.Decision, error)

// replyFlexible appends the count, and the milliseconds until the counter ends.
func replyFlexible(w *writer, a *bucketOp) {
	left := a.Decision.ResetAfter
	if a.Decision.Banned {
		left = a.Decision.RetryAfter
	}
	per := a.Request.Limit.Per
	if left == 0 || left == bucket.Never { // the decision does not have the end of the window
		left = per - time.Duration(time.Now().UnixNano())%per
	}
	w.array(2)
	w.integer(a.points)
	w.integer(left.Milliseconds())
}
