package gateway

import (
	"context"
	"net/http"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admit/settle"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/problem"
)

// A verdict is a request's limits and their decisions. Reservations.Plan turns the checks of
// unknown cost into reservations. A settlement is overdue if an unresponsive holder has delayed it,
// so its tokens may still be reserved. CancelUndecided cancels reservations that a timed-out check
// may have made.

func (x *exchange) setByteCosts(r *http.Request) {
	limits := x.shared.Verdict().Limits
	for i := range limits {
		if l := &limits[i]; l.Unit == verdict.Bytes { // at least 1, because the response counts too
			l.Request.Cost = min(max(r.ContentLength, 1), x.shared.MaxCost(l.Unit))
		}
	}
}

// decide checks r's limits, queuing it if needed. It returns a rejection, or nil if r is admitted or
// its wait is interrupted.
func (x *exchange) decide(r *http.Request) *problem.Problem {
	ctx, v, limiter := r.Context(), x.shared.Verdict(), x.gateway.services.Limiter
	v.Reserver = &x.shared.Reservations
	hadOverdue := x.gateway.services.Settler.HasOverdue(v.Limits)
	defer v.LeaveQueue()
	allowed, err := v.CheckWithin(ctx, limiter, bucket.Never)
	if err == nil && !allowed && hadOverdue && x.settleOverdue(ctx) {
		x.shared.Reservations.Plan() // a new ID, or the holder could replay its decision
		allowed, err = v.CheckWithin(ctx, limiter, bucket.Never)
	}
	if err == nil && !allowed {
		allowed, err = x.call.Reconsider(r)
	}
	if err != nil && ctx.Err() != nil || err == nil && !allowed && slices.ContainsFunc(v.Applied, verdict.MayHaveReserved) {
		x.gateway.services.Settler.CancelUndecided(v.Limits)
	}
	switch {
	case v.Ticket.IsInterrupted():
		return nil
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

// settleOverdue sends the keys' overdue settlements after a holder's denial. It reports whether
// they arrived, so that the check is worth retrying.
func (x *exchange) settleOverdue(ctx context.Context) bool {
	applied := x.shared.Verdict().Applied
	i := slices.IndexFunc(applied, func(a problem.Applied) bool { return !a.Decision.Allowed })
	if i < 0 || applied[i].Decision.Degraded {
		return false
	}
	late := x.gateway.services.Settler.Overdue(x.shared.Verdict().Limits)
	if len(late) == 0 { // they arrived during the check
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, settle.Timeout)
	defer cancel()
	_, err := x.gateway.services.Limiter.Settle(ctx, late...)
	return err == nil
}
