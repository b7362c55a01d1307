package redis

import (
	"context"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/noriahq/noria/bucket"
)

func redisRateScripts() map[string]*script {
	allowN := &script{library: "redis_rate", keys: 1, minArgs: 4, read: readAllowN, reply: replyRedisRate}
	allowAtMost := &script{library: "redis_rate", keys: 1, minArgs: 4, read: readAllowAtMost, reply: replyRedisRate}
	return map[string]*script{
		"ed56c8a55853f0875fb1b3ec6a5f0d599ae50fb7": allowN, // 9.0
		"b51fcf1fec2622e401ecd1495ba719a525362891": allowN, // 9.1.0
		"f52a5b566060d79fd321d695df55bc918339c4aa": allowN, // 9.1.2 and 10

		"879df209aa81c6045299275bd92eddc98dc3ba7d": allowAtMost, // 9.0
		"a6aad3b47e739a75dad60abfc23778c5cf863397": allowAtMost, // 9.1.0
		"054143318f521948424aa25df61d7f7ba835a9d7": allowAtMost, // 9.1.2 and 10
	}
}

// readAllowN reads the arguments of redis_rate: burst, rate, period in seconds, cost. It sets a.points to the cost.
func readAllowN(a *bucketOp, key []byte, args [][]byte) error {
	var numbers [3]int64
	if err := parseNumbers(numbers[:], args[0], args[1], args[3]); err != nil {
		return err
	}
	burst, rate, cost := numbers[0], numbers[1], numbers[2]
	seconds, err := strconv.ParseFloat(string(args[2]), 64)
	if err != nil || math.IsNaN(seconds) {
		return redisError{"ERR", fmt.Sprintf("the period is %.40q, expected seconds", args[2])}
	}
	per := time.Duration(math.Round(min(max(seconds, 0), longestPeriod) * 1e9))
	if per == 0 { // the script admits everything, as for the zero value of the library's Limit
		rate, per, burst = 1, 1, max(burst, bucket.MaxBurst)
	}
	a.setRequest(key, rateOf(rate, per, burst), cost)
	a.points, a.tokenTime = cost, per.Seconds()/float64(min(max(rate, 1), int64(per)))
	if cost < 0 {
		a.decide = (*bucketOp).refund
	}
	return nil
}

func readAllowAtMost(a *bucketOp, key []byte, args [][]byte) error {
	err := readAllowN(a, key, args)
	a.decide = (*bucketOp).takeSome
	return err
}

// peek reads the bucket's level and reports success: no error, and no holder timeout (Undecided).
func (a *bucketOp) peek(ctx context.Context, l *limiter) bool {
	r := a.Request
	r.Cost = 0
	a.Decision, a.Err = l.Check(ctx, r)
	return a.Err == nil && !a.Decision.Undecided
}

// refund leaves the earlier level in Decision, because the script's reply is based on it.
func (a *bucketOp) refund(ctx context.Context, l *limiter) {
	if a.peek(ctx, l) && a.Request.Cost > 0 {
		_, a.Err = l.GiveBack(ctx, a.Request)
	}
}

// takeSomeAttempts allows for races with other callers.
const takeSomeAttempts = 5

// takeSome takes as much of the cost as the bucket has, and sets a.points to that. A bucket without
// a token denies any cost.
func (a *bucketOp) takeSome(ctx context.Context, l *limiter) {
	r := a.Request
	for range takeSomeAttempts {
		if !a.peek(ctx, l) || a.Decision.Banned {
			return
		}
		left := a.Decision.Remaining
		if a.Decision.Degraded {
			left = max(left, 1) // the bucket may have tokens, and a check with a cost waits for its holder
		}
		switch {
		case left == 0:
			a.Request.Cost = 1 // the time to wait is that for one token
			a.Decision.Allowed, a.Decision.RetryAfter = false, a.Decision.NextToken(&r.Limit)
			return
		case a.points < 0:
			_, a.Err = l.GiveBack(ctx, a.Request)
			return
		case a.points == 0:
			return
		}
		r.Cost = min(a.Request.Cost, left)
		if a.Decision, a.Err = l.Check(ctx, r); a.Err != nil || a.Decision.Allowed || a.Decision.Degraded {
			a.points = r.Cost
			return
		}
	}
}

// replyRedisRate appends the tokens taken and remaining, and the retry and reset seconds as text.
// The library reads a retry of -1 as admission, so even an impossible cost gets its refill time.
func replyRedisRate(w *writer, a *bucketOp) {
	d, l := &a.Decision, &a.Request.Limit
	taken, remaining, retry, reset := a.points, d.Remaining, -1.0, d.ResetAfter.Seconds()
	if d.ResetAfter == bucket.Never && l.Tokens == 0 {
		reset = 0 // nothing is added
	}
	switch {
	case !a.isAdmitted():
		taken, remaining, retry = 0, 0, d.RetryAfter.Seconds()
		if d.RetryAfter == bucket.Never {
			retry = reset + float64(max(a.Request.Cost-l.Burst, 1))*a.tokenTime
		}
	case d.Degraded:
		remaining = max(l.Burst-max(taken, 0), 0)
	case taken < 0: // the script does not stop at a full bucket
		remaining, reset = remaining-max(taken, -bucket.MaxQuota), reset+float64(taken)*a.tokenTime
	}
	w.array(4)
	w.integer(taken)
	w.integer(remaining)
	w.luaSeconds(retry)
	w.luaSeconds(reset)
}

// luaSeconds formats like Lua's tostring, capped at longestPeriod to avoid overflow in the library.
func (w *writer) luaSeconds(seconds float64) {
	const longest = 24
	text := strconv.AppendFloat(make([]byte, 0, longest), min(max(seconds, -longestPeriod), longestPeriod), 'g', 14, 64)
	w.head('$', int64(len(text)))
	w.out = append(append(w.out, text...), '\r', '\n')
}
