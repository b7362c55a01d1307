package gateway

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/gateway/llm"
	"github.com/noriahq/noria/transport/internal/degraded"
)

// prepareRequests fills x.limitRequests with a request for each limit in x.met.
func (x *exchange) prepareRequests(r *http.Request) {
	if x.met.Len() == 0 {
		return
	}
	x.keys = x.met.Keys(x.keys)
	for i, key := range x.keys {
		l := x.met.Limit(i)
		if x.joinsEarlier(l, key) {
			continue
		}
		a := x.requestTo(i, key)
		switch l.Unit {
		case policy.Requests:
		case policy.LLMTokens:
			if x.call.Endpoint == llm.Other || x.weights.Cost(llm.Usage{Input: 1, Output: 1}) == 0 {
				continue // the call or the model is free
			}
			// At least one token: a reservation of nothing could not be settled, and would never be refused.
			a.req.Cost = min(max(x.weights.Estimate(x.reservedCall()), 1), x.maxCost(l.Unit))
			x.reserve(&a, spendFor)
		case policy.Bytes: // at least one byte: most requests have no body, but their answers do
			a.req.Cost = min(max(r.ContentLength, 1), x.maxCost(l.Unit))
			x.reserve(&a, spendFor)
		case policy.Concurrency:
			x.reserve(&a, slotFor)
		}
		x.limitRequests = append(x.limitRequests, a)
	}
	// Shadow limits come last, so that all other limits can be checked together.
	slices.SortStableFunc(x.limitRequests, func(a, b limitRequest) int { return shadowOrder(a.limit) - shadowOrder(b.limit) })
}

// requestTo returns a request for one token or slot of the limit x.met.Limit(i).
func (x *exchange) requestTo(i int, key string) limitRequest {
	l := x.met.Limit(i)
	return limitRequest{limit: l, req: bucket.Request{
		Key: key, Limit: x.met.Bucket(i), Cost: 1, OnLost: l.OnLost, Durability: l.Durability, ColdStart: l.ColdStart,
	}}
}

// reserve turns a limit request into a reservation. Unless it is renewed, the reservation expires after the given duration.
func (x *exchange) reserve(a *limitRequest, long time.Duration) {
	if x.id == "" {
		x.id = x.gateway.nextID()
	}
	a.req.Reserve, a.req.ID = long, x.id
}

// reservedCall returns the call, with MaxOutput lowered to the number of output tokens to reserve. Coding agents set
// max_tokens to their model's maximum and use a small part of it, so the policy can limit the reservation.
func (x *exchange) reservedCall() llm.Call {
	c := x.call
	if most := x.site.route.LLM.ReserveAtMost; most > 0 {
		c.MaxOutput = min(c.MaxOutput, most)
	}
	return c
}

// shadowOrder returns a sort key that puts shadow limits after the others.
func shadowOrder(l *policy.Limit) int {
	if l.Shadow {
		return 1
	}
	return 0
}

// Lifetimes of reservations without renewal. While a request is running, its reservations are renewed after a third of
// the lifetime.
const (
	spendFor = 20 * time.Second // for tokens and bytes; they stay spent if the reservation expires
	slotFor  = 8 * time.Second  // for slots; they become free if the reservation expires
)

// decideOnLimits asks all limits, and waits in the queue if necessary. It reports whether the request may be forwarded. If not,
// it has answered the request.
func (x *exchange) decideOnLimits(w http.ResponseWriter, r *http.Request) bool {
	firm := x.limitRequests
	if i := slices.IndexFunc(x.limitRequests, func(a limitRequest) bool { return a.limit.Shadow }); i >= 0 {
		firm = x.limitRequests[:i]
	}
	ds, err := x.askAfterOverdue(r.Context(), firm)
	if err == nil && ds == nil && len(firm) > 0 {
		ds, err = x.denyExcess(r.Context(), firm)
	}
	if err != nil {
		x.refuse(w, r, undecided(x.gateway.config.Logger, err))
		return false
	}
	x.recordDecisions(firm, ds)
	if !ds.Allowed() {
		x.refuse(w, r, x.newDenial(r, firm))
		return false
	}
	var delay time.Duration
	for i := range ds {
		delay = max(delay, ds[i].Delay)
	}
	x.recordReservations(firm, ds)
	x.askShadowLimits(r.Context(), x.limitRequests[len(firm):])
	if delay <= 0 || x.waitInQueue(w, r, delay) {
		return true
	}
	x.returnTokens(r.Context())
	return false
}

// recordDecisions records ds, the decisions on the enforced limits, for the client's headers.
func (x *exchange) recordDecisions(firm []limitRequest, ds bucket.Decisions) {
	for i := range ds {
		x.applied = append(x.applied, api.Applied{
			Name: firm[i].limit.Name, Limit: firm[i].req.Limit, Decision: ds[i], Unit: quotaUnit(firm[i].limit.Unit),
		})
	}
}

// askLimits checks all enforced limits together. It returns nil if a request exceeds the burst of its limit.
func (x *exchange) askLimits(ctx context.Context, firm []limitRequest) (bucket.Decisions, error) {
	if slices.ContainsFunc(firm, limitRequest.exceedsBurst) {
		return nil, nil
	}
	switch len(firm) {
	case 0:
		return nil, nil
	case 1:
		d, err := x.gateway.config.Limiter.Check(ctx, firm[0].req)
		return bucket.Decisions{d}, err
	}
	for i := range firm {
		x.reqs = append(x.reqs, firm[i].req)
	}
	return x.gateway.config.Limiter.CheckAll(ctx, x.reqs)
}

// exceedsBurst reports whether the request's cost exceeds the burst of its limit.
func (a limitRequest) exceedsBurst() bool {
	return a.req.Cost > a.req.Limit.Burst && a.req.Limit.Window != bucket.DenyAll // DenyAll denies every request anyway
}

// denyExcess returns the decisions on the enforced limits for a request whose cost exceeds the burst of at least one of them.
// Such a limit denies the request permanently. Nothing is taken from any limit.
func (x *exchange) denyExcess(ctx context.Context, firm []limitRequest) (bucket.Decisions, error) {
	ds := make(bucket.Decisions, len(firm))
	for i, a := range firm {
		peek := a.req
		peek.Cost, peek.Reserve, peek.ID = 0, 0, ""
		d, err := x.gateway.config.Limiter.Check(ctx, peek)
		if err != nil {
			return nil, err
		}
		if ds[i] = d; a.exceedsBurst() {
			degraded.DenyForever(&ds[i])
		}
	}
	return ds, nil
}

// recordReservations records the reservations of an allowed request. That includes those whose holder did not answer in time,
// because it may still have made them. If it did not, settling them has no effect.
func (x *exchange) recordReservations(firm []limitRequest, ds bucket.Decisions) {
	for i := range firm {
		if a := &firm[i]; a.req.Reserve > 0 {
			a.reservation = x.gateway.keeper.keepAlive(a.req, &ds[i])
		}
	}
}

// askShadowLimits asks each shadow limit by itself.
func (x *exchange) askShadowLimits(ctx context.Context, all []limitRequest) {
	if len(all) == 0 {
		return
	}
	ctx, cancel := degraded.WithSideWait(ctx)
	defer cancel()
	for i := range all {
		a := &all[i]
		d, err := x.gateway.config.Limiter.Check(ctx, a.req)
		switch {
		case err != nil, d.Undecided: // a shadow limit decides nothing
			a.req.Cost = 0
		case !d.Allowed:
			a.req.Cost = 0 // nothing was taken
			x.shadow = append(x.shadow, a.limit.Name)
		case a.req.Reserve > 0:
			a.reservation = x.gateway.keeper.keepAlive(a.req, &d)
		}
	}
}
