// Package verdict decides a request whose limits are known: it checks them together, counts shadow
// limits, queues the request, and refunds it if it is not served. It is separate from package admit
// so that middleware without a policy does not link CEL.
package verdict

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/problem"
)

// A queued request's turn is the time at which it may proceed, and maxHold is the longest that it
// may wait. A limit's amount is its rate or quota, and its level is what it has left.

var errDecisionCount = errors.New("wrong number of decisions")

// A Unit is what a limit counts, as named in RateLimit-Policy.
type Unit string

// The units. The IETF draft has none for LLM tokens.
const (
	Requests Unit = ""
	Tokens   Unit = "tokens"
	Slots    Unit = "concurrent-requests"
	Bytes    Unit = "content-bytes"
	Money    Unit = "usd"
)

// IsUsage reports whether u counts LLM usage.
func (u Unit) IsUsage() bool { return u == Tokens || u == Money }

// A Limit is one limit of a request. Request.Limit is the effective amount, which headers and
// rejections show.
type Limit struct {
	Name    string
	Message string // the operator's text for rejections, or ""
	Unit    Unit
	Shadow  bool // the limit counts, but never rejects
	Request bucket.Request

	// Count has the response statuses that are charged, and Clear those that reset the key. Without
	// Count, every request is charged.
	Count, Clear interface{ Has(status int) bool }

	// Models has bit i set if the limit applies to admit.Request.Models[i]. For a request without
	// that list, admit sets bit 0.
	Models uint32

	// Blocks is set if an override denies everything, even free requests.
	Blocks bool

	// Scheduled is set if the limit belongs to the route's scheduler.
	Scheduled bool

	// Upstreams has bit i set if the limit belongs to the route's upstream i. 0 means all.
	Upstreams uint64

	// Charged reports whether the limit has admitted the request. If Degraded is set, its holder may not know of that.
	Charged, Degraded bool
}

// ExceedsBurst reports whether the cost is more than the limit ever has. A limit that denies
// everything needs no such reason.
func (l Limit) ExceedsBurst() bool {
	return l.Request.Cost > l.Request.Limit.Burst && l.Request.Limit.Window != bucket.DenyAll
}

// A Verdict has the limits of one request and the decisions on them. The zero value admits. One
// goroutine uses it at a time.
type Verdict struct {
	Limits []Limit // Check moves shadow limits to the end
	Queue  Queue   // nil if only maxHold bounds the wait

	Ticket   *Ticket  // the request's handle in its route's scheduler, or nil
	Reserver Reserver // nil if no limit reserves

	// Schedulers order the requests that wait for limits with a queue. If it is nil, they are charged on arrival.
	Schedulers *Schedulers

	// Recorder records the verdict for support lookups.
	Recorder Recorder

	// Unknown, if set, rejects a request with an unidentified caller, unless one of Limits denies it first.
	Unknown *problem.Problem

	Applied  []problem.Applied // the decisions on the enforced limits, in the order of Limits
	Shadowed []string          // names of the shadow limits that would have denied
	Ignored  error             // the last error that could not change the outcome, such as a shadow limit's
	Delay    time.Duration     // time until the request's turn
	Queued   time.Duration     // time for which it has waited

	checker  capability.Checker // of the last check
	maxDelay time.Duration      // the longest delay that the last check accepted
	hasPlace bool               // the request has entered Queue
}

// Reset empties v but keeps its memory.
func (v *Verdict) Reset() {
	clear(v.Limits)
	clear(v.Applied)
	*v = Verdict{Limits: v.Limits[:0], Applied: v.Applied[:0]}
}

// Decide is CheckWithin and then AwaitTurn. It returns the rejection, if any, or c's error.
func (v *Verdict) Decide(ctx context.Context, c capability.Checker, maxHold time.Duration) (*problem.Problem, error) {
	defer v.LeaveQueue()
	allowed, err := v.CheckWithin(ctx, c, maxHold)
	switch {
	case err != nil:
		return nil, err
	case !allowed:
		rejection, by := v.Refusal()
		v.Record(rejection, by)
		return rejection, nil
	}
	v.Ticket.Done(nil)
	return v.AwaitTurn(ctx, c, maxHold), nil
}

// Check charges all enforced limits atomically and, if they allow the request, each shadow limit
// separately. Then call AwaitTurn, or Refusal after a denial. A denied Check may be repeated.
func (v *Verdict) Check(ctx context.Context, c capability.Checker) (allowed bool, err error) {
	return v.check(ctx, c, bucket.Never)
}

// check is Check for a request that accepts no turn after maxDelay.
func (v *Verdict) check(ctx context.Context, c capability.Checker, maxDelay time.Duration) (allowed bool, err error) {
	if allowed, err = v.checkEnforced(ctx, c, maxDelay); allowed {
		v.checkShadows(ctx, c, v.Limits[len(v.Applied):])
	}
	return allowed && v.Unknown == nil, err
}

// checkEnforced is check without the shadow limits.
func (v *Verdict) checkEnforced(ctx context.Context, c capability.Checker, maxDelay time.Duration) (allowed bool, err error) {
	v.checker, v.maxDelay = c, maxDelay
	enforced := v.sortShadows()
	v.Applied = slices.Grow(v.Applied[:0], len(enforced))
	ds, err := chargeAll(ctx, c, enforced, maxDelay)
	if err != nil {
		if v.Unknown != nil {
			v.Ignored = err // the request is rejected anyway, even where errors fail open
			return false, nil
		}
		return false, err
	}
	for i := range enforced {
		l := &enforced[i]
		v.Applied = append(v.Applied, problem.Applied{Name: l.Name, Limit: l.Request.Limit, Decision: ds[i], Unit: string(l.Unit)})
	}
	if !ds.Allowed() {
		v.preferExceededLimits()
		return false, nil
	}
	for i := range enforced {
		enforced[i].Charged, enforced[i].Degraded = true, ds[i].Degraded
		v.Delay = max(v.Delay, ds[i].Delay)
	}
	return true, nil
}

// HasBan reports whether an enforced limit has a ban.
func (v *Verdict) HasBan() bool {
	return slices.ContainsFunc(v.Limits, func(l Limit) bool { return !l.Shadow && l.Request.Limit.HasBan() })
}

// sortShadows moves the shadow limits to the end, and returns the others.
func (v *Verdict) sortShadows() (enforced []Limit) {
	n := 0
	for i := range v.Limits {
		if v.Limits[i].Shadow {
			continue
		}
		for at := i; at > n; at-- {
			v.Limits[at], v.Limits[at-1] = v.Limits[at-1], v.Limits[at]
		}
		n++
	}
	return v.Limits[:n]
}

// chargeAll charges limits atomically. A cost above the burst is denied permanently.
func chargeAll(ctx context.Context, c capability.Checker, limits []Limit, maxDelay time.Duration) (bucket.Decisions, error) {
	if !slices.ContainsFunc(limits, Limit.ExceedsBurst) {
		return sendChecks(ctx, c, limits, maxDelay)
	}
	ds, err := Peek(ctx, c, limits)
	if err != nil {
		return nil, err
	}
	for i := range limits {
		if limits[i].ExceedsBurst() {
			problem.DenyForever(&ds[i])
		}
	}
	return ds, nil
}

// Peek returns the levels of the given limits, and takes nothing.
func Peek(ctx context.Context, c capability.Checker, limits []Limit) (bucket.Decisions, error) {
	peeks := slices.Clone(limits)
	for i := range peeks {
		r := &peeks[i].Request
		r.Cost, r.Reserve, r.ID = 0, 0, ""
	}
	return sendChecks(ctx, c, peeks, bucket.Never)
}

func sendChecks(ctx context.Context, c capability.Checker, limits []Limit, maxDelay time.Duration) (bucket.Decisions, error) {
	if len(limits) == 0 {
		return nil, nil
	}
	if len(limits) == 1 { // cheaper than CheckAll
		r := limits[0].Request
		r.CapDelay(maxDelay)
		d, err := c.Check(ctx, r)
		return bucket.Decisions{d}, err
	}
	requests := make([]bucket.Request, len(limits))
	for i := range limits {
		requests[i] = limits[i].Request
		requests[i].CapDelay(maxDelay)
	}
	ds, err := c.CheckAll(ctx, requests)
	if err == nil && len(ds) != len(limits) {
		err = fmt.Errorf("%w: %d for %d requests", errDecisionCount, len(ds), len(limits))
	}
	return ds, err
}

// Refusal returns the rejection after a denied Check, and the index of the denying limit, or -1. It
// renames limits in v.Applied as problem.Deny does.
func (v *Verdict) Refusal() (rejection *problem.Problem, by int) {
	if t := v.Ticket; t.IsRejected() {
		if t.rejection.Status == problem.ClientGone {
			return t.rejection, -1
		}
		return t.rejection, t.firstLimit(v)
	}
	if !slices.ContainsFunc(v.Applied, func(a problem.Applied) bool { return !a.Decision.Allowed }) {
		return v.Unknown, -1
	}
	d := problem.Deny(v.Applied, func(i int) (bucket.OnLost, int64) { return v.Limits[i].Request.OnLost, v.Limits[i].Request.Cost })
	if v.IsQueueFull() {
		return queueFull(d.After), d.Main
	}
	rejection = problem.New("denied", http.StatusTooManyRequests, "Too many requests", d.Detail)
	if d.Lost {
		if v.Unknown != nil {
			v.Applied = v.Applied[:0] // a retry with the same credentials does not help
			return v.Unknown, -1
		}
		if reason := v.Reason(d.Main); reason != "" {
			d.Detail = fmt.Sprintf("Limit %q could not be checked: %s%s", v.Limits[d.Main].Name, reason, problem.RetryHint(d.After))
		}
		rejection = problem.Undecided(d.Detail)
	}
	a := &v.Applied[d.Main]
	rejection.Limit, rejection.DeniedBy, rejection.Banned = a.Limit.String(), a.Name, a.Decision.Banned
	rejection.Needed = new(v.Limits[d.Main].Request.Cost)
	if !a.Decision.Degraded {
		rejection.Left = new(a.Decision.Remaining)
	}
	if v.Unknown != nil && a.Limit.Window != bucket.DenyAll { // a blocked address learns nothing about its credentials
		rejection.Detail = v.Unknown.Detail + ". " + rejection.Detail
	} else if !a.Decision.Degraded {
		rejection.Help = v.Limits[d.Main].Message
	}
	rejection.After, rejection.RetryAfterMS = d.After, new(problem.Milliseconds(d.After))
	return rejection, d.Main
}

// Reason returns what an operator must do before limit i can be checked again, or "".
func (v *Verdict) Reason(i int) string {
	return capability.Reason(v.checker, &v.Applied[i].Limit, &v.Applied[i].Decision)
}

// WriteHeaders sets the rate limit headers.
func (v *Verdict) WriteHeaders(h http.Header) {
	problem.WriteHeaders(h, v.Visible())
	v.WriteShadowed(h)
	v.WriteWait(h)
}

// WriteShadowed sets the header that names the shadow limits which would have denied the request.
func (v *Verdict) WriteShadowed(h http.Header) {
	if len(v.Shadowed) > 0 {
		h.Set("X-Ratelimit-Shadow", strings.Join(v.Shadowed, ", "))
	}
}

// An UnknownCaller is a credential error that carries the request's verdict.
type UnknownCaller struct {
	Err     error
	Verdict Verdict // still to be decided
}

// Error implements error.
func (e *UnknownCaller) Error() string { return e.Err.Error() }

// Unwrap returns e.Err.
func (e *UnknownCaller) Unwrap() error { return e.Err }

// GRPCStatus returns the status of e.Err, or nil if it has none.
func (e *UnknownCaller) GRPCStatus() *status.Status {
	if s, is := status.FromError(e.Err); is {
		return s
	}
	return nil
}
