package middleware

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admit/settle"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/internal/problem"
	"github.com/noriahq/noria/internal/ratelog"
)

// A guard enforces limits through a Checker.
type guard struct {
	Config
	limiter *adapter     // of Checker
	logged  atomic.Int64 // time of the last log line, in Unix seconds
	free    sync.Pool    // of empty *verdict.Verdict

	schedulers verdict.Schedulers
	settler    *settle.Settler // nil if the Checker cannot settle reservations, and in clients
	isHTTP     bool            // responses have a status that limits can count
}

// newServerGuard returns a guard for incoming requests.
func newServerGuard(c Config) *guard {
	g := &guard{Config: c, limiter: adapt(c.Checker, c.Log)}
	if s, ok := c.Checker.(settler); ok {
		g.settler = settle.NewOnDemand(s.Settle, ratelog.New(c.Log))
	}
	return g
}

// An admission is what an admitted request must settle. The zero value has nothing.
type admission struct {
	attempt settle.Attempt
	slots   heldSlots
}

// verdictOf returns the verdict for the result of a limits function, or nil if that failed without
// one. The caller must release it.
func (g *guard) verdictOf(ctx context.Context, applied []Met, err error) (*verdict.Verdict, error) {
	if unknown, ok := errors.AsType[*verdict.UnknownCaller](err); ok {
		if unknown.Verdict.Unknown.Status >= http.StatusInternalServerError {
			g.log(ctx, err)
		}
		return &unknown.Verdict, err
	}
	if err == nil {
		err = g.checkReservations(applied)
	}
	if err != nil {
		return nil, err
	}
	return g.newVerdict(applied), nil
}

// decideAndReserve is decide, but also makes the reservations that v's limits need, and leaves them in a.
func (g *guard) decideAndReserve(ctx context.Context, v *verdict.Verdict, a *admission) (*problem.Problem, error) {
	if !v.CountsByStatus() && !hasSlots(v) {
		return g.decide(ctx, v)
	}
	v.Reserver = reserver{g.settler, v}
	v.Reserver.Plan()
	rejection, err := g.decide(ctx, v)
	a.attempt.Begin(g.settler, v.Limits)
	a.slots.keep(g.settler, v.Limits)
	if rejection == nil {
		return nil, err
	}
	a.attempt.Refund(ctx)
	a.slots.release(ctx)
	if ctx.Err() != nil || slices.ContainsFunc(v.Applied, verdict.MayHaveReserved) {
		// A holder that timed out may still have made its reservations.
		g.settler.CancelUndecided(v.Limits)
	}
	return rejection, err
}

// newVerdict returns a pooled verdict, which holds a request's limits (one per Met) and later their
// decisions. The caller must release it.
func (g *guard) newVerdict(applied []Met) *verdict.Verdict {
	v, ok := g.free.Get().(*verdict.Verdict)
	if !ok {
		v = new(verdict.Verdict)
	}
	for i := range applied {
		m := &applied[i]
		v.Limits = append(v.Limits, verdict.Limit{
			Name: cmp.Or(m.Name, "default"), Message: m.Message, Shadow: m.Shadow, Request: m.Request, Count: m.Count, Clear: m.Clear,
		})
		if m.Request.Limit.Window == bucket.Concurrency {
			v.Limits[i].Unit = verdict.Slots
		}
		if m.Queue != nil {
			v.SetQueue(m.Queue)
		}
	}
	return v
}

func (g *guard) release(v *verdict.Verdict) {
	if v.Unknown == nil { // otherwise it is part of an error, which Config.Refuse gets
		v.Reset()
		g.free.Put(v)
	}
}

// decide decides v and waits while the request is queued. It returns the rejection, if any, and the
// Checker error that caused it.
func (g *guard) decide(ctx context.Context, v *verdict.Verdict) (*problem.Problem, error) {
	v.Schedulers = &g.schedulers
	rejection, err := v.Decide(ctx, g.limiter, g.MaxHold)
	g.log(ctx, cmp.Or(err, v.Ignored))
	switch {
	case err == nil:
		return rejection, nil
	case ctx.Err() != nil:
		return problem.Canceled(), err
	}
	if p := problem.NoRoomForBan(err, v.HasBan()); p != nil {
		return p, err
	}
	if g.FailOpen {
		return nil, nil
	}
	return undecided(err), err
}

// faultDetail is all that clients see of an internal error.
const faultDetail = "See the service's log for details"

// undecided returns the rejection for a failed check.
func undecided(err error) *problem.Problem {
	if p := problem.Unenforceable(err); p != nil {
		return p
	}
	if isTemporary(err) {
		return problem.Undecided("The request could not be checked against its rate limits. Retry shortly")
	}
	return problem.New("internal", http.StatusInternalServerError, "Internal error", faultDetail)
}

// isTemporary reports whether the cluster is unreachable or busy.
func isTemporary(err error) bool {
	if failure.IsOverloaded(err) || errors.Is(err, failure.ErrLost) || errors.Is(err, failure.ErrClosed) ||
		errors.Is(err, context.DeadlineExceeded) {
		return true
	}
	code := failure.Of(err).Code
	if s, is := status.FromError(err); is {
		code = s.Code()
	}
	return code == codes.Unavailable || code == codes.DeadlineExceeded || code == codes.Canceled
}

// log logs a non-nil err at most once per second.
func (g *guard) log(ctx context.Context, err error) {
	if err == nil || ctx.Err() != nil {
		return
	}
	if now := time.Now().Unix(); g.logged.Swap(now) != now {
		g.Log.WarnContext(ctx, "cannot decide request", "err", err)
	}
}
