package redis

import (
	"context"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/internal/port/shed"
	"github.com/noriahq/noria/internal/problem"
)

// A call is a received command with its result.
type call struct {
	command *command
	words   [][]byte
	script  *script // for script commands
	op      bucketOp
	next    int // 1-based index of the next call in its lane (pipeline shard), or 0
}

// A bucketOp is an operation on one bucket, with its result.
type bucketOp struct {
	cluster.SingleCheck
	keys *keySpace // names the bucket

	// decide runs the operation. Nil means a single check, whose cost may exceed the burst.
	decide func(a *bucketOp, ctx context.Context, l *limiter)

	reachedLimiter bool    // Err comes from the limiter
	excess         int64   // a cost above the burst; Request.Cost is 0 meanwhile
	points         int64   // the first number of a script's reply
	tokenTime      float64 // redis_rate: seconds per token

	hasCustomDuration bool // rate-limiter-flexible: differs from its limiter's duration
}

// setRequest treats a negative cost as a refund.
func (a *bucketOp) setRequest(key []byte, l bucket.Limit, cost int64) {
	a.Request.Key, a.Request.Limit, a.Request.Cost = a.keys.bucketOf(key), l, max(cost, 0)
	if cost < 0 && l.Window != bucket.DenyAll {
		a.decide, a.Request.Cost = (*bucketOp).refundCost, -max(cost, -bucket.MaxQuota)
	}
}

// watchLimit logs once that a key has more than one limit. Its bucket follows the latest limit,
// whereas a counter in Redis keeps its first expiry.
func (s *Server) watchLimit(a *bucketOp) {
	if a.Request.Limit.Window != bucket.DenyAll { // such a limit leaves the bucket alone
		s.limitConflicts.Observe(&a.Request)
	}
	if a.hasCustomDuration && !s.sawCustomDuration.Swap(true) {
		s.Log.Warn("a customDuration of rate-limiter-flexible lasts only until the key's next command with another duration",
			"help", "use a second limiter with that duration and its own keyPrefix, and check both")
	}
}

// decideOne runs a unless parsing failed.
func (c *conn) decideOne(a *bucketOp) {
	if a.Err != nil {
		return
	}
	if a.Err = c.passGate(); a.Err != nil {
		return
	}
	a.reachedLimiter = true
	if a.decide != nil {
		a.decide(a, c.client, c.server.limiter)
		return
	}
	a.take(c.client, c.server.limiter)
}

// passGate returns an error if the node is shedding load.
func (c *conn) passGate() error {
	if !c.server.Gate.Wait(c.client, shed.Redis, shed.Check) {
		return failure.ErrOverloaded
	}
	return nil
}

func (a *bucketOp) take(ctx context.Context, l *limiter) {
	a.hideExcess()
	a.Decision, a.Err = l.Check(ctx, a.Request)
	a.denyExcess()
}

func (a *bucketOp) refundCost(ctx context.Context, l *limiter) {
	a.Decision, a.Err = l.GiveBack(ctx, a.Request)
}

// hideExcess zeroes a cost that the limiter would reject as too high.
func (a *bucketOp) hideExcess() {
	if r := &a.Request; r.Cost > r.Limit.Burst && (r.Limit.Window != bucket.DenyAll || r.Cost > bucket.MaxQuota) {
		a.excess, r.Cost = r.Cost, 0
	}
}

// denyExcess undoes hideExcess and denies the request permanently.
func (a *bucketOp) denyExcess() {
	if a.excess > 0 {
		a.Request.Cost, a.excess = a.excess, 0
		problem.DenyForever(&a.Decision)
	}
}

// isAdmitted follows other limiters, which admit a cost of 0 even under a limit of 0.
func (a *bucketOp) isAdmitted() bool {
	return a.Decision.Allowed || a.Request.Cost == 0 && a.Request.Limit.Window == bucket.DenyAll
}

func (c *conn) reply(q *call) {
	err := q.op.Err
	switch {
	case err != nil && q.op.reachedLimiter:
		err = countedError{err}
	case err == nil && q.op.Decision.Degraded:
		err = q.degradedError()
	}
	if err != nil {
		c.replyError(q, err)
		return
	}
	q.command.reply(&c.writer, q)
}

// degradedError returns an error if the reply cannot express q's degraded decision, leaving it to
// the client's error handling. Undecided means that the holder timed out.
func (q *call) degradedError() error {
	switch d := &q.op.Decision; {
	case d.Allowed, d.RetryAfter == bucket.Never, strings.HasPrefix(q.command.name, "noria."):
		return nil
	case d.Undecided:
		return failure.ErrUndecided
	case q.script != nil && q.script.deniesByCount:
		return errNoQuorum
	}
	return nil
}
