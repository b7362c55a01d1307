package gateway

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/transport/gateway/internal/settle"
	"github.com/noriahq/noria/transport/gateway/llm"
	"github.com/noriahq/noria/transport/internal/describe"
	"github.com/noriahq/noria/transport/internal/problem"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// setCosts sets the cost of r for each of its limits, and removes the limits for which r is free.
func (x *exchange) setCosts(r *http.Request) {
	v := x.verdict()
	kept := v.Limits[:0]
	for _, l := range v.Limits {
		if x.joinsEarlier(kept, &l) {
			continue
		}
		switch l.Unit {
		case verdict.Requests, verdict.Slots:
		case verdict.Tokens, verdict.Money:
			cost, isFree := x.mostCost(&l, new(x.reservedUsage()))
			if !l.Blocks && (x.call.Endpoint == llm.Other || isFree) {
				x.unreserved = append(x.unreserved, l)
				continue
			}
			// At least one token: a reservation of nothing could not be settled, and would never be refused.
			l.Request.Cost = min(max(cost, 1), x.maxCost(l.Unit))
		case verdict.Bytes: // at least one byte: most requests have no body, but their answers do
			l.Request.Cost = min(max(r.ContentLength, 1), x.maxCost(l.Unit))
		}
		kept = append(kept, l)
	}
	v.Limits = kept
	x.reserve()
}

// reserve turns the requests to all limits that do not count requests into reservations, with a new ID.
func (x *exchange) reserve() {
	x.id = ""
	limits := x.verdict().Limits
	for i := range limits {
		l := &limits[i]
		if l.Unit == verdict.Requests {
			continue
		}
		if x.id == "" {
			x.id = x.gateway.nextID()
		}
		if l.Request.Reserve, l.Request.ID = spendFor, x.id; l.Unit == verdict.Slots {
			l.Request.Reserve = slotFor
		}
	}
}

// Lifetimes of reservations without renewal. While a request is running, its reservations are renewed after a third of
// the lifetime.
const (
	spendFor = 20 * time.Second // for tokens, money and bytes; after expiry they count as spent until they are settled
	slotFor  = 8 * time.Second  // for slots; they become free if the reservation expires
)

// decide checks the limits of r, and waits for its turn. The refusal has no Problem if r may be forwarded.
func (x *exchange) decide(r *http.Request) refusal {
	ctx, v, limiter := r.Context(), x.verdict(), x.gateway.config.Limiter
	late := x.gateway.settler.Overdue(v.Limits)
	defer v.LeaveQueue()
	allowed, err := v.CheckWithin(ctx, limiter, bucket.Never)
	if err == nil && !allowed && (x.settleOverdue(ctx, late) || v.RetryQueue()) {
		x.reserve() // with the same ID, a holder could repeat its answer
		allowed, err = v.CheckWithin(ctx, limiter, bucket.Never)
	}
	if err == nil && x.mayWait() {
		allowed, err = x.awaitReturns(r)
	}
	if err != nil && ctx.Err() != nil || err == nil && !allowed && slices.ContainsFunc(v.Applied, isDegraded) {
		x.gateway.settler.CancelUndecided(v.Limits)
	}
	switch {
	case err != nil:
		p := problem.Unchecked(err)
		if p.Status == http.StatusInternalServerError {
			x.gateway.config.Logger.Error("limits could not be checked", "err", err)
		}
		return refusal{Problem: p}
	case !allowed:
		return x.newDenial(r)
	}
	x.keepReservations()
	return refusal{Problem: v.AwaitTurn(ctx, limiter, bucket.Never)}
}

func isDegraded(a describe.Applied) bool { return a.Decision.Degraded }

// keepReservations begins to renew the reservations of an allowed request. That includes those whose holder did not answer in time,
// because it may still have made them. If it did not, settling them has no effect.
func (x *exchange) keepReservations() {
	limits := x.verdict().Limits
	for i := range limits {
		if l := &limits[i]; l.Charged && l.Request.Reserve > 0 {
			x.reservations = append(x.reservations, reserved{l, x.gateway.settler.KeepAlive(l.Request, l.Degraded)})
		}
	}
}

// settleOverdue sends late, the overdue settlements of the request's keys, if a holder has denied the request. It reports whether it
// did, in which case the request should be checked once more.
func (x *exchange) settleOverdue(ctx context.Context, late []bucket.Settlement) bool {
	applied := x.verdict().Applied
	i := slices.IndexFunc(applied, func(a describe.Applied) bool { return !a.Decision.Allowed })
	if len(late) == 0 || i < 0 || applied[i].Decision.Degraded {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, settle.Timeout)
	defer cancel()
	_, err := x.gateway.config.Limiter.Settle(ctx, late...)
	return err == nil
}
