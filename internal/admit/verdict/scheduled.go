package verdict

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/problem"
)

// A scheduler orders the requests that wait for shared limits, such as a provider's. A request has
// one demand (key, limit and cost) for each. Its turn begins when the scheduler lets it be charged,
// and lasts until Done. The scheduler then supplies planned requests: the demands with estimated
// costs and learned limits, which follow the upstream's rate limit headers.

// A Reserver manages the reservations of a request that may be checked several times.
type Reserver interface {
	// Plan gives the verdict's reservations a new ID.
	Plan()
	// Cancel cancels the reservations that a check of limits made, or may have made.
	Cancel(ctx context.Context, limits []Limit)
}

// Schedulers finds the scheduling service of a limiter. The zero value is ready, and safe for concurrent use.
type Schedulers struct {
	once  sync.Once
	local *schedule.Service

	backlog  backlog
	lead     leadTime
	attempts attemptQueues
}

// Of returns the service of c's node. Without a node, it returns one that orders the requests of this process.
func (s *Schedulers) Of(c capability.Checker) *schedule.Service {
	if service := c.Scheduler(); service != nil {
		return service
	}
	s.once.Do(func() { s.local = schedule.New(schedule.Config{CheckAll: c.CheckAll}) })
	return s.local
}

// A Ticket takes one request through a scheduler. The request is charged at its turn, and holds nothing while it waits.
type Ticket struct {
	// Call gets the costs of its demands from the verdict's limits with the same keys. A demand
	// without such a limit is dropped.
	Call       schedule.Call
	Schedulers *Schedulers

	upstreams upstreamChoice
	verdict   *Verdict
	checker   capability.Checker
	turn      *schedule.Turn   // nil unless the request is admitted and has not ended
	endProbe  func()           // nil unless the turn is a probe
	rejection *problem.Problem // why the request got no turn, or nil

	isInterrupted bool
}

// demandOf returns the index of l in t.Call.Demands, or -1 if l is one of the caller's own limits.
func (t *Ticket) demandOf(l *Limit) int {
	return slices.IndexFunc(t.Call.Demands, func(d schedule.Demand) bool { return d.Key == l.Request.Key })
}

// firstLimit returns the index of the first of v's limits that t waits for, or -1. t may be nil.
func (t *Ticket) firstLimit(v *Verdict) int {
	if t == nil {
		return -1
	}
	return slices.IndexFunc(v.Limits, func(l Limit) bool { return t.demandOf(&l) >= 0 })
}

// IsRejected reports whether the request got no turn. t may be nil.
func (t *Ticket) IsRejected() bool { return t != nil && t.rejection != nil }

// IsInterrupted reports whether Call.Interrupt has ended the last wait. t may be nil.
func (t *Ticket) IsInterrupted() bool { return t != nil && t.isInterrupted }

// await is Verdict.Check at the request's turn. All calls together wait for at most maxHold.
func (t *Ticket) await(ctx context.Context, v *Verdict, c capability.Checker, maxHold time.Duration) (allowed bool, err error) {
	if t.IsRejected() {
		return false, nil
	}
	t.verdict, t.checker = v, c
	enforced := v.sortShadows()
	t.Call.Demands = slices.DeleteFunc(t.Call.Demands, func(d schedule.Demand) bool {
		return !slices.ContainsFunc(enforced, func(l Limit) bool { return l.Request.Key == d.Key })
	})
	v.Applied = v.Applied[:0]
	for i := range enforced {
		l := &enforced[i]
		v.Applied = append(v.Applied, l.applied(bucket.Decision{Allowed: true}))
		if at := t.demandOf(l); at >= 0 {
			t.Call.Demands[at].Request = l.Request
		}
	}
	t.Call.Upstreams = t.listUpstreams(enforced)
	if allowed, err = t.precheck(ctx); !allowed {
		return false, err
	}
	call, began := t.Call, time.Now()
	call.MaxWait = max(min(min(call.MaxWait, maxHold)-v.Queued, cluster.MaxDelay(ctx)), 0)
	t.turn, err = t.Schedulers.Of(c).WaitAt(ctx, call, t.checkAtTurn)
	v.Queued += time.Since(began)
	if t.turn == nil {
		t.isInterrupted = errors.Is(err, schedule.ErrInterrupted)
		t.refundPrecheck(ctx)
		return false, t.reject(ctx, err)
	}
	v.checkShadows(ctx, c, v.Limits[len(enforced):])
	return true, nil
}

// precheck reports whether waiting can help. It denies a request that exceeds one of the caller's own limits.
func (t *Ticket) precheck(ctx context.Context) (allowed bool, err error) {
	v := t.verdict
	own, at := t.uncharged(func(l *Limit) bool {
		return t.upstreams.alwaysUses(l) && (isHopeless(l) || t.demandOf(l) < 0 && l.Request.Limit.Queue == 0)
	})
	levels, err := Peek(ctx, t.checker, own)
	if err != nil {
		return false, err
	}
	n := 0
	for i, d := range levels {
		v.Applied[at[i]].Decision = d
		if !d.Allowed || own[i].ExceedsBurst() || !d.Degraded && d.Remaining < own[i].Request.Cost {
			own[n], at[n] = own[i], at[i]
			n++
		}
	}
	// Only a real check counts leased tokens, and reports when to retry. A token that it finds pays for the turn.
	if allowed, err = t.charge(ctx, own[:n], at[:n]); !allowed || v.Reserver == nil {
		return allowed, err
	}
	v.Reserver.Cancel(ctx, own[:n])
	for _, i := range at[:n] {
		v.Limits[i].Charged = v.Limits[i].Request.Reserve == 0
	}
	return true, nil
}

func isHopeless(l *Limit) bool {
	return l.Request.Limit.Window == bucket.DenyAll || l.Unit == Requests && l.ExceedsBurst()
}

// refundPrecheck returns the tokens that precheck took for a request that got no turn.
func (t *Ticket) refundPrecheck(ctx context.Context) {
	v := t.verdict
	v.GiveBack(ctx, t.checker)
	for i := range v.Limits {
		l := &v.Limits[i]
		l.Charged = l.Charged && (l.Degraded || l.Request.Limit.Queue > 0) // GiveBack leaves these out
	}
}

// uncharged returns copies of the enforced limits that match and are not charged, and their indexes
// in the verdict.
func (t *Ticket) uncharged(match func(*Limit) bool) (limits []Limit, at []int) {
	for i := range t.verdict.Applied {
		if l := &t.verdict.Limits[i]; !l.Charged && match(l) {
			limits, at = append(limits, *l), append(at, i)
		}
	}
	return limits, at
}

// charge charges all of limits or none, and stores the results at the given indexes of the verdict.
func (t *Ticket) charge(ctx context.Context, limits []Limit, at []int) (allowed bool, err error) {
	v := t.verdict
	v.checker = t.checker
	ds, err := chargeAll(ctx, t.checker, limits, 0)
	if err != nil {
		return false, err
	}
	allowed = ds.Allowed()
	for i := range limits {
		l := &limits[i]
		v.Applied[at[i]] = l.applied(ds[i])
		if allowed {
			l.Charged, l.Degraded = true, ds[i].Degraded
			v.Limits[at[i]] = *l
		}
	}
	return allowed, nil
}

// checkAtTurn is the schedule.CheckAt of the request.
func (t *Ticket) checkAtTurn(ctx context.Context, upstream int, planned []bucket.Request) (schedule.Checked, error) {
	v := t.verdict
	if v.Reserver != nil {
		v.Reserver.Plan() // with the same ID, a holder could repeat its denial
	}
	t.choose(upstream)
	if !t.enterUpstream() {
		return schedule.Checked{Rejoin: true}, nil
	}
	limits, at := t.uncharged(t.uses)
	for i := range limits {
		if demand := t.demandOf(&limits[i]); demand >= 0 {
			applyPlan(&limits[i].Request, &planned[demand])
		}
	}
	allowed, err := t.charge(ctx, limits, at)
	if !allowed {
		t.EndProbe()
	}
	result := schedule.Checked{Allowed: allowed, Rejoin: !allowed && err == nil, Decisions: make([]bucket.Decision, len(planned))}
	isUnsure := err != nil
	for i := range limits {
		d, demand := &v.Applied[at[i]].Decision, t.demandOf(&limits[i])
		if demand >= 0 {
			result.Decisions[demand] = *d
		}
		result.Rejoin = result.Rejoin && (d.Allowed || demand >= 0 && mayPassLater(&limits[i].Request, d))
		isUnsure = isUnsure || d.Degraded && !d.Shed
	}
	if !allowed && isUnsure && v.Reserver != nil {
		v.Reserver.Cancel(ctx, limits)
	}
	return result, err
}

// applyPlan gives r the learned limit and, if a settlement will correct it, the estimated cost.
func applyPlan(r, planned *bucket.Request) {
	r.Limit = planned.Limit
	if r.Reserve > 0 {
		r.Cost = max(min(planned.Cost, r.Limit.Burst), 1)
	} else {
		r.ID = planned.ID
	}
}

// mayPassLater reports whether r should keep waiting after the denial d. Load shedding, bans and
// on_lost: deny reject immediately. A check that only timed out (Undecided) may be retried.
func mayPassLater(r *bucket.Request, d *bucket.Decision) bool {
	if d.Shed || d.Banned || d.Degraded && !d.Undecided && (r.OnLost == bucket.Deny || r.Limit.KeepsHistory()) {
		return false
	}
	return d.RetryAfter != bucket.Never || d.MayReturn(r.Cost)
}

// reject records the rejection for a wait without a turn. It returns err if the check itself failed.
func (t *Ticket) reject(ctx context.Context, err error) error {
	switch rejected, ok := errors.AsType[*schedule.RejectedError](err); {
	case ok && rejected.Reason == schedule.Unavailable:
		t.rejection = problem.New("upstream-unavailable", http.StatusServiceUnavailable, "Upstream unavailable",
			fmt.Sprintf("Scheduler %q found no healthy upstream within the maximum wait", t.Call.Name)).RetryIn(rejected.RetryAfter)
	case ok:
		var cause string
		switch rejected.Reason {
		case schedule.Full:
			cause = "has too many waiting requests"
		case schedule.Paused:
			cause = "is paused at the upstream's request"
		default:
			cause = "has no capacity for this request within the maximum wait"
		}
		t.rejection = queueFull(rejected.RetryAfter)
		t.rejection.Detail = fmt.Sprintf("Scheduler %q %s%s", t.Call.Name, cause, problem.RetryHint(t.rejection.After))
	case err != nil && errors.Is(ctx.Err(), context.Canceled):
		t.rejection = problem.Canceled()
	default:
		return err
	}
	t.verdict.Applied = t.verdict.Applied[:0] // the levels are stale
	return nil
}

// HasTurn reports whether the request is admitted and has not ended, as Observer and Rejoin require. t may be nil.
func (t *Ticket) HasTurn() bool { return t != nil && t.turn != nil }

// Observer returns the function that reports the upstream's response for the current turn. Any
// goroutine may call it, even after the request has ended.
func (t *Ticket) Observer() func(schedule.Feedback) { return t.turn.Observe }

// Rejoin waits for another turn after the upstream has rejected the request, and reports whether it
// is admitted again. It charges only the limits whose Charged the caller has cleared.
func (t *Ticket) Rejoin(ctx context.Context) bool {
	v, began := t.verdict, time.Now()
	before, upstreams := slices.Clone(v.Applied), t.upstreams
	turn, err := t.turn.RetryAt(ctx, t.checkAtTurn) // after any other error, the upstream's rejection stands
	t.turn, t.isInterrupted = turn, errors.Is(err, schedule.ErrInterrupted)
	v.Queued += time.Since(began)
	if t.turn == nil {
		v.Applied, t.upstreams = before, upstreams
	}
	return t.turn != nil
}

// Done ends the turn, if there is one. The request must have released its slots. actual returns its
// cost in tokens, money or bytes; nil means as reserved. t may be nil.
func (t *Ticket) Done(actual func(*Limit) int64) {
	if !t.HasTurn() {
		return
	}
	used := make([]int64, len(t.Call.Demands))
	for i := range t.verdict.Limits {
		l := &t.verdict.Limits[i]
		if at := t.demandOf(l); at >= 0 {
			used[at] = l.Request.Cost
			if actual != nil && l.Unit != Requests && l.Unit != Slots {
				used[at] = actual(l)
			}
		}
	}
	t.EndProbe()
	t.turn.Done(used)
	t.turn = nil
}

func (l Limit) applied(d bucket.Decision) problem.Applied {
	return problem.Applied{Name: l.Name, Limit: l.Request.Limit, Decision: d, Unit: string(l.Unit)}
}

// WriteWait sets the header with the time that the request has waited, if it has a scheduler.
func (v *Verdict) WriteWait(h http.Header) {
	if v.Ticket != nil {
		h.Set("X-Noria-Queued-Ms", strconv.FormatInt(v.Queued.Milliseconds(), 10))
	}
}
