package gateway

import (
	"context"
	"net/http"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/transport/internal/describe"
	"github.com/noriahq/noria/transport/internal/problem"
	"github.com/noriahq/noria/transport/internal/settle"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// setByteCosts sets the cost of r for each of its limits of bytes.
func (x *exchange) setByteCosts(r *http.Request) {
	limits := x.shared.Verdict().Limits
	for i := range limits {
		if l := &limits[i]; l.Unit == verdict.Bytes { // at least one byte: most requests have no body, but their answers do
			l.Request.Cost = min(max(r.ContentLength, 1), x.shared.MaxCost(l.Unit))
		}
	}
}

// decide checks the limits of r, and waits for its turn. It returns the refusal, or nil if r may be forwarded.
func (x *exchange) decide(r *http.Request) *problem.Problem {
	ctx, v, limiter := r.Context(), x.shared.Verdict(), x.gateway.config.Limiter
	v.Reserver = &x.shared.Reservations
	hadOverdue := x.gateway.services.Settler.HasOverdue(v.Limits)
	defer v.LeaveQueue()
	allowed, err := v.CheckWithin(ctx, limiter, bucket.Never)
	if err == nil && !allowed && hadOverdue && x.settleOverdue(ctx) {
		x.shared.Reservations.Plan() // with the same ID, a holder could repeat its answer
		allowed, err = v.CheckWithin(ctx, limiter, bucket.Never)
	}
	if err == nil && !allowed {
		allowed, err = x.call.Reconsider(r)
	}
	if err != nil && ctx.Err() != nil || err == nil && !allowed && slices.ContainsFunc(v.Applied, verdict.MayHaveReserved) {
		x.gateway.services.Settler.CancelUndecided(v.Limits)
	}
	switch {
	case err != nil:
		p := problem.Unchecked(err)
		if p.Status == http.StatusInternalServerError {
			x.gateway.config.Logger.Error("cannot check limits", "err", err)
		}
		return p
	case !allowed:
		return x.newDenial(r)
	}
	x.shared.Reservations.KeepAlive()
	x.attempt.Begin(x.gateway.services.Settler, v.Limits)
	return v.AwaitTurn(ctx, limiter, bucket.Never)
}

// Readmit implements plugin.Proxy.
func (x *exchange) Readmit(r *http.Request) *problem.Problem {
	x.shared.Reservations.Plan()
	return x.decide(r)
}

// settleOverdue sends the overdue settlements of the request's keys, if a holder has denied the request. It reports whether they
// have arrived, in which case the request should be checked once more.
func (x *exchange) settleOverdue(ctx context.Context) bool {
	applied := x.shared.Verdict().Applied
	i := slices.IndexFunc(applied, func(a describe.Applied) bool { return !a.Decision.Allowed })
	if i < 0 || applied[i].Decision.Degraded {
		return false
	}
	late := x.gateway.services.Settler.Overdue(x.shared.Verdict().Limits)
	if len(late) == 0 { // they arrived during the check
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, settle.Timeout)
	defer cancel()
	_, err := x.gateway.config.Limiter.Settle(ctx, late...)
	return err == nil
}
