package redis

import (
	"context"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/transport"
	"github.com/noriahq/noria/transport/internal/degraded"
	"github.com/noriahq/noria/transport/shed"
)

// A call is one command of a client with its result.
type call struct {
	command *command
	words   [][]byte
	script  *script // only set for commands that run a script
	ask     ask
	next    int // the following call of the same lane, counted from 1; 0 if there is none
}

// An ask is a request to a Limiter about one bucket, with its result.
type ask struct {
	cluster.SingleCheck
	keys *keySpace // names the bucket

	// decide asks the limiter. If it is nil, the ask is a single check, whose cost may exceed the limit's burst.
	decide func(a *ask, ctx context.Context, l Limiter)

	isAsked   bool    // the limiter was asked, so Err is the limiter's
	excess    int64   // the command's cost if it exceeds the limit's burst; Request.Cost is 0 meanwhile
	points    int64   // the number that a script's answer begins with, if decide computes it
	tokenTime float64 // for redis_rate, the seconds in which the bucket gains one token

	hasCustomDuration bool // for rate-limiter-flexible, the command's duration is not that of its limiter
}

// setRequest sets the request of a, which asks for cost tokens of key. A negative cost gives tokens back.
func (a *ask) setRequest(key []byte, l bucket.Limit, cost int64) {
	a.Request.Key, a.Request.Limit, a.Request.Cost = a.keys.bucketOf(key), l, max(cost, 0)
	if cost < 0 && l.Window != bucket.DenyAll {
		a.decide, a.Request.Cost = (*ask).giveBack, -max(cost, -bucket.MaxQuota)
	}
}

// watchLimit logs once that a key has more than one limit. Its bucket follows the latest limit, whereas a counter in Redis keeps its
// first expiry.
func (s *Server) watchLimit(a *ask) {
	if a.Request.Limit.Window != bucket.DenyAll { // such a limit leaves the bucket alone
		s.turns.Observe(&a.Request)
	}
	if a.hasCustomDuration && !s.sawCustomDuration.Swap(true) {
		s.Log.Warn("a customDuration of rate-limiter-flexible lasts only until the key's next command with another duration",
			"help", "use a second limiter with that duration and its own keyPrefix, and check both")
	}
}

// decideOne passes the given ask to the limiter, unless parsing its command failed.
func (c *conn) decideOne(a *ask) {
	if a.Err != nil {
		return
	}
	if a.Err = c.passGate(); a.Err != nil {
		return
	}
	a.isAsked = true
	if a.decide != nil {
		a.decide(a, c.client, c.server.limiter)
		return
	}
	a.take(c.client, c.server.limiter)
}

// passGate returns an error if the node is too busy for a check.
func (c *conn) passGate() error {
	if !c.server.Gate.Wait(c.client, shed.Redis, shed.Check) {
		return transport.ErrOverloaded
	}
	return nil
}

// take takes the cost.
func (a *ask) take(ctx context.Context, l Limiter) {
	a.hideExcess()
	a.Decision, a.Err = l.Check(ctx, a.Request)
	a.denyExcess()
}

// giveBack returns the cost to the bucket.
func (a *ask) giveBack(ctx context.Context, l Limiter) {
	a.Decision, a.Err = l.GiveBack(ctx, a.Request)
}

// hideExcess makes the cost of a's request 0 if the limiter would refuse it as too high.
func (a *ask) hideExcess() {
	if r := &a.Request; r.Cost > r.Limit.Burst && (r.Limit.Window != bucket.DenyAll || r.Cost > bucket.MaxQuota) {
		a.excess, r.Cost = r.Cost, 0
	}
}

// denyExcess undoes hideExcess after the decision. The request is denied permanently, and nothing was taken.
func (a *ask) denyExcess() {
	if a.excess > 0 {
		a.Request.Cost, a.excess = a.excess, 0
		degraded.DenyForever(&a.Decision)
	}
}

// isAdmitted reports whether another limiter would admit a. They admit a cost of 0 even under a limit of 0.
func (a *ask) isAdmitted() bool {
	return a.Decision.Allowed || a.Request.Cost == 0 && a.Request.Limit.Window == bucket.DenyAll
}

// reply appends the answer to q, which was decided on.
func (c *conn) reply(q *call) {
	err := q.ask.Err
	switch {
	case err != nil && q.ask.isAsked:
		err = countedError{err}
	case err == nil && q.ask.Decision.Degraded:
		err = q.degradedError()
	}
	if err != nil {
		c.replyError(q, err)
		return
	}
	q.command.reply(&c.writer, q)
}

// degradedError returns the error that replaces q's degraded decision, or nil if the answer can express that decision. Clients
// of other limiters have their own way to handle errors.
func (q *call) degradedError() error {
	switch d := &q.ask.Decision; {
	case d.Allowed, d.RetryAfter == bucket.Never, strings.HasPrefix(q.command.name, "noria."):
		return nil
	case d.Undecided:
		return transport.ErrUndecided
	case q.script != nil && q.script.deniesByCount:
		return errNoMajority
	}
	return nil
}
