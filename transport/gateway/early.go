package gateway

import (
	"context"
	"net/http"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/transport/gateway/internal/settle"
	"github.com/noriahq/noria/transport/gateway/llm"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// readFirst is the number of bytes of a body that the gateway reads before the caller's limits are checked. A smaller body is
// read whole, which saves a check.
const readFirst = 128 << 10

// refuseEarly refuses r if a limit that does not depend on the body has nothing left for the caller. This saves reading a
// large body. It reports whether it refused r.
//
// It leaves nothing charged. After the body was read, decide asks all limits together, as for other requests. By then
// other requests may have used up a limit.
func (x *exchange) refuseEarly(w http.ResponseWriter, r *http.Request) bool {
	if x.site.route.Kind == policy.MCP {
		return false // the refusal contains the IDs of the messages, and some messages may be free
	}
	if _, ok := x.gateway.config.Limiter.(verdict.Returner); !ok {
		return false
	}
	v := x.verdict()
	if x.request.ResolveEarly() != nil {
		x.refuseUnread(w, r, x.decide(r))
		return true
	}
	v.Limits = slices.DeleteFunc(v.Limits, func(l verdict.Limit) bool { return !x.isEarly(r, &l) })
	x.reserve()
	if x.deniedEarly(r.Context()) {
		x.isUnread = true
		x.refuseUnread(w, r, x.newDenial(r))
		return true
	}
	v.Reset()
	x.reservations, x.id = x.reservations[:0], ""
	return false
}

// isEarly reports whether l can refuse r before its body is read, with a correct Retry-After. Without the body, the gateway knows
// only that r costs at least one token or byte. That is enough for a quota, because a quota is refilled all at once.
func (x *exchange) isEarly(r *http.Request, l *verdict.Limit) bool {
	b := l.Request.Limit
	whole := isQuota(b) || b.Window == bucket.DenyAll
	switch {
	case l.Shadow, b.Queue > 0, l.Unit == verdict.Money: // the body may name a model whose price is 0
		return false
	case l.Unit == verdict.Tokens:
		return whole && x.costsTokens(r, x.request.LimitNamed(l.Name))
	case l.Unit == verdict.Bytes:
		return whole
	}
	return true
}

// costsTokens reports whether r costs tokens under l, whatever its body contains.
func (x *exchange) costsTokens(r *http.Request, l *policy.Limit) bool {
	style, _ := x.site.speaksLLM()
	e := llm.EndpointOf(style, r.URL.Path)
	if e == llm.Other || e == llm.Unknown && x.site.options.UnknownPaths == llm.AllowUnknown {
		return false
	}
	return !x.site.route.HasFreeModel(l) // the body may name that model
}

// deniedEarly reports whether a limit of the verdict denies the request. It first checks, without taking tokens, whether any of
// the limits is used up.
func (x *exchange) deniedEarly(ctx context.Context) bool {
	if !x.hasSpent(ctx) {
		return false
	}
	v := x.verdict()
	if allowed, err := v.Check(ctx, x.gateway.config.Limiter); !allowed {
		return err == nil && !x.mayWait() // decide will handle the same error, or wait
	}
	// A limit seemed to have nothing left, but it allows the request: tokens were returned in the meantime, or lent to this node.
	x.keepReservations()
	var unused []settle.Charge
	for _, a := range x.reservations {
		unused = append(unused, settle.Charge{Reservation: a.reservation, Cost: 0})
	}
	x.gateway.settler.Release(ctx, unused)
	v.GiveBack(ctx, x.gateway.config.Limiter)
	return false
}

// hasSpent reports whether a limit of the verdict has less left than its request needs.
func (x *exchange) hasSpent(ctx context.Context) bool {
	v := x.verdict()
	ds, err := verdict.Peek(ctx, x.gateway.config.Limiter, v.Limits)
	if err != nil {
		return false
	}
	for i := range ds {
		if d := &ds[i]; !d.Degraded && (!d.Allowed || d.Remaining < v.Limits[i].Request.Cost) {
			return true
		}
	}
	return false
}
