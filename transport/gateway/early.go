package gateway

import (
	"context"
	"net/http"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/transport/gateway/llm"
)

// readFirst is the number of bytes of a body that the gateway reads before the caller's limits are checked. A smaller body is
// read whole, which saves a check.
const readFirst = 128 << 10

// refuseEarly refuses r if a limit that does not depend on the body has nothing left for the caller. This saves reading a
// large body. It reports whether it refused r.
//
// It leaves nothing charged. After the body was read, decideOnLimits asks all limits together, as for other requests. By then
// other requests may have used up a limit.
func (x *exchange) refuseEarly(w http.ResponseWriter, r *http.Request) bool {
	if x.site.route.Kind == policy.MCP {
		return false // the refusal contains the IDs of the messages, and some messages may be free
	}
	if _, ok := x.gateway.config.Limiter.(tokenReturner); !ok {
		return false
	}
	a := x.limitAttributes(r)
	_ = x.site.route.MeetEarly(&a, &x.met) // errors are logged after the body was read
	if err := x.rules.callers.Admit(x.caller, &x.met); err != nil {
		x.refuseUnread(w, r, unknownCaller(err))
		return true
	}
	x.prepareEarlyRequests(r)
	if x.deniedEarly(r.Context()) {
		x.refuseUnread(w, r, x.newDenial(r, x.limitRequests))
		return true
	}
	x.forgetLimits()
	return false
}

// prepareEarlyRequests fills x.limitRequests with a request for each limit in x.met that does not depend on the body.
func (x *exchange) prepareEarlyRequests(r *http.Request) {
	x.keys = x.met.Keys(x.keys)
	for i, key := range x.keys {
		if !x.isEarly(r, x.met.Limit(i), x.met.Bucket(i)) {
			continue
		}
		a := x.requestTo(i, key)
		switch a.limit.Unit {
		case policy.Requests:
		case policy.LLMTokens, policy.Bytes:
			x.reserve(&a, spendFor)
		case policy.Concurrency:
			x.reserve(&a, slotFor)
		}
		x.limitRequests = append(x.limitRequests, a)
	}
}

// isEarly reports whether l can refuse r before its body is read, with a correct Retry-After. b is the caller's limit under
// l. Without the body, the gateway knows only that r costs at least one token or byte. That is enough for a quota, because a
// quota is refilled all at once.
func (x *exchange) isEarly(r *http.Request, l *policy.Limit, b bucket.Limit) bool {
	whole := isQuota(b) || b.Window == bucket.DenyAll
	switch {
	case l.Shadow, b.Queue > 0:
		return false
	case l.Unit == policy.LLMTokens:
		return whole && x.costsTokens(r)
	case l.Unit == policy.Bytes:
		return whole
	}
	return true
}

// costsTokens reports whether r costs tokens, whatever its body contains.
func (x *exchange) costsTokens(r *http.Request) bool {
	style, _ := x.site.speaksLLM()
	e := llm.EndpointOf(style, r.URL.Path)
	if e == llm.Other || e == llm.Unknown && x.site.options.UnknownPaths == llm.AllowUnknown {
		return false
	}
	for _, w := range x.site.route.LLM.Weights {
		if w.Input == 0 && w.Output == 0 {
			return false // the body may name this model
		}
	}
	return true
}

// deniedEarly reports whether a limit in x.limitRequests denies the request, and records the decisions if so. It first
// checks, without taking tokens, whether any of the limits is used up.
func (x *exchange) deniedEarly(ctx context.Context) bool {
	if !x.hasSpent(ctx) {
		return false
	}
	ds, err := x.askLimits(ctx, x.limitRequests)
	if err != nil {
		return false // decideOnLimits will handle the same error
	}
	x.recordDecisions(x.limitRequests, ds)
	if !ds.Allowed() {
		return true
	}
	// A limit seemed to have nothing left, but it allows the request: tokens were returned in the meantime, or lent to this node.
	x.recordReservations(x.limitRequests, ds)
	var unused []charge
	for i := range x.limitRequests {
		if h := x.limitRequests[i].reservation; h != nil {
			unused = append(unused, charge{h, 0})
		}
	}
	x.gateway.keeper.release(ctx, unused)
	x.returnTokens(ctx)
	return false
}

// hasSpent reports whether a limit in x.limitRequests has less left than its request needs.
func (x *exchange) hasSpent(ctx context.Context) bool {
	if len(x.limitRequests) == 0 {
		return false
	}
	looks := make([]limitRequest, len(x.limitRequests))
	for i, a := range x.limitRequests {
		a.req.Cost, a.req.Reserve, a.req.ID = 0, 0, ""
		looks[i] = a
	}
	ds, err := x.askLimits(ctx, looks)
	clear(x.reqs)
	x.reqs = x.reqs[:0]
	if err != nil {
		return false
	}
	for i := range ds {
		if d := &ds[i]; !d.Degraded && (!d.Allowed || d.Remaining < x.limitRequests[i].req.Cost) {
			return true
		}
	}
	return false
}
