package redis

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/transport/internal/capability"
	"github.com/noriahq/noria/transport/internal/degraded"
)

// The script of rate-limiter-flexible adds points to a counter that expires, and returns the count. The library compares that
// with its limit. Here the count is the debt of a window. A window admits no debt beyond its size, but keeps its debt if its
// size changes. So points within the limit are an ordinary check, and further points are taken under a larger window.

// flexibleScripts returns the scripts of rate-limiter-flexible by their SHA-1.
func flexibleScripts() map[string]*script {
	s := &script{library: "rate-limiter-flexible", keys: 1, least: 2, read: readFlexible, reply: replyFlexible, deniesByCount: true}
	return map[string]*script{
		"a1de965f42e177aa339706bd580f049065eca79a": s, // RateLimiterRedis
		"0aa93fe6a34317527000a66828426c0ae2104618": s, // RateLimiterValkey
	}
}

// readFlexible reads the arguments of rate-limiter-flexible: the points to add, the seconds for which they count, and, after
// version 5.0.0, the points and seconds of the limit. The script ignores the limit, so that may be any text. readFlexible sets
// a.points to the points to add. If the limit is unknown or less than a point, it leaves the Burst 0.
func readFlexible(a *ask, key []byte, args [][]byte) error {
	var numbers [2]int64
	if err := parseNumbers(numbers[:], args[:2]...); err != nil {
		return err
	}
	points, seconds := min(max(numbers[0], -bucket.MaxQuota), bucket.MaxQuota), numbers[1]
	if seconds < 1 {
		return refusal{"ERR", fmt.Sprintf("the duration is %d, expected 1 or more seconds", seconds)}
	}
	l := bucket.Limit{Window: bucket.Fixed, Per: time.Duration(min(seconds, longestPeriod)) * time.Second}
	a.setRequest(key, l, points)
	a.points, a.decide = points, (*ask).countAlone
	a.hasCustomDuration = len(args) > 3 && !bytes.Equal(args[1], args[3]) && isOtherDuration(seconds, args[3])
	if len(args) > 2 {
		if most, err := strconv.ParseFloat(string(args[2]), 64); err == nil && !math.IsNaN(most) {
			a.Request.Limit.Burst, a.decide = int64(min(max(most, 0), bucket.MaxQuota)), (*ask).countUnderLimit
		}
	}
	return nil
}

// isOtherDuration reports whether seconds differ from the duration of a limiter by more than the library's rounding.
func isOtherDuration(seconds int64, duration []byte) bool {
	exact, err := strconv.ParseFloat(string(duration), 64)
	return err == nil && math.Abs(exact-float64(seconds)) >= 1
}

// countUnderLimit adds a.points to the counter, and replaces them with the count. The limiter sees the real limit first, so its
// metrics show the denials, and shares decide while the holder is silent.
func (a *ask) countUnderLimit(ctx context.Context, l Limiter) {
	r, d, added := &a.Request, &a.Decision, a.points
	most := r.Limit.Burst
	switch {
	case most == 0 && added <= 0:
		a.countAlone(ctx, l)
		return
	case added < 0:
		a.giveBack(ctx, l)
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

// countBeyondLimit adds the points that the limit has denied, and sets a.points to the count. If the holder does not answer, the
// decision under the limit stands.
func (a *ask) countBeyondLimit(ctx context.Context, l Limiter, added int64) {
	r, most, check := a.Request, a.Request.Limit.Burst, uncountedCheck(l)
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

// restoreLimit puts the bucket of r under r's limit again, and takes nothing. Otherwise the key would not count towards the keys
// that this limit may have, and would look full when a bucket has to be evicted.
func restoreLimit(ctx context.Context, l Limiter, r bucket.Request) {
	drainer, ok := l.(interface {
		Drain(ctx context.Context, r bucket.Request) (bucket.Decision, error)
	})
	r.Cost = 0
	if ok && r.Limit.Burst > 0 {
		_, _ = drainer.Drain(ctx, r) // after an error, the next check of the key has the same effect
	}
}

// countAlone is countUnderLimit without a limit to check.
func (a *ask) countAlone(ctx context.Context, l Limiter) {
	r := a.Request
	if a.points < 0 {
		a.Request.Limit.Burst, r.Cost = bucket.MaxBurst, 0
		a.giveBack(ctx, l)
		if a.Err != nil {
			return
		}
	}
	a.points, a.Decision, a.Err = addToCounter(ctx, l.Check, r, r.Cost)
}

// addToCounter takes r's cost under a window that is larger than the argument least, and returns the count. Only the holder can
// count, because a share of such a window would admit nearly everything.
//
// It tries bucket.MaxBurst first, the size of the counters in saved state and at the previous release. Points beyond bucket.MaxQuota are in the
// result, but are not recorded.
func addToCounter(ctx context.Context, check checkFunc, r bucket.Request, least int64) (count int64, d bucket.Decision, err error) {
	r.OnLost, r.Limit.Burst = bucket.Deny, bucket.MaxBurst
	if least < bucket.MaxBurst {
		if d, err = check(ctx, r); err != nil || d.Degraded || d.Allowed && d.Remaining > 0 {
			return r.Limit.Burst - degraded.Remaining(&r, &d), d, err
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
	count = r.Limit.Burst - degraded.Remaining(&r, &d)
	if !d.Allowed && !d.Degraded {
		count += r.Cost
	}
	return count, d, err
}

// A checkFunc is Limiter.Check.
type checkFunc func(ctx context.Context, r bucket.Request) (bucket.Decision, error)

// uncountedCheck returns the Check of l for the further checks of a command, which metrics must not count as requests.
func uncountedCheck(l Limiter) checkFunc {
	if u, ok := l.(capability.UncountedChecker); ok {
		return u.CheckUncounted
	}
	return l.Check
}

// replyFlexible appends the count, and the milliseconds until the counter ends.
func replyFlexible(w *writer, a *ask) {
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
