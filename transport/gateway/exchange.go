package gateway

import (
	"context"
	"net/http"
	"time"

	"github.com/noriahq/noria/transport/gateway/internal/body"
	"github.com/noriahq/noria/transport/gateway/internal/plugin"
)

// An exchange is the proxy's state for a request and its answer. Only one goroutine uses it at a time.
type exchange struct {
	gateway *Gateway
	rules   *rules
	site    *site
	shared  plugin.Request
	call    plugin.Call
	attempt attempt

	writer      http.ResponseWriter // to the client
	upload      *body.Upload        // nil if there is no body
	isUnread    bool                // the request is refused before its body is read
	progress    *pauses             // nil before the answer begins
	tunnel      *tunnel             // nil unless the connection was upgraded
	keyWatch    *keyWatch           // nil unless an API key asks for an upgrade
	answerBegan time.Time           // for the access log: when the upstream's answer began, or zero
}

// newExchange returns an exchange on s. It reuses the memory of earlier exchanges.
func (g *Gateway) newExchange(r *rules, s *site) *exchange {
	x, ok := g.free.Get().(*exchange)
	if !ok {
		x = &exchange{gateway: g}
		x.shared.Reset(x, &g.services)
	}
	x.rules, x.site = r, s
	x.shared.Route, x.shared.Pool, x.shared.IsLogged = s.route, s.pool, g.access != nil
	return x
}

// exchangeKey is the key of an exchange in the context of its request.
type exchangeKey struct{}

// exchangeOf returns the exchange to which r, a request to an upstream, belongs.
func exchangeOf(r *http.Request) *exchange {
	x, _ := r.Context().Value(exchangeKey{}).(*exchange)
	return x
}

// admit decides about r. It returns the request to forward, or nil if it has answered r.
func (x *exchange) admit(w http.ResponseWriter, r *http.Request) *http.Request {
	ctx := context.WithValue(r.Context(), exchangeKey{}, x)
	r = r.WithContext(ctx)
	if !x.checkSize(w, r) {
		return nil
	}
	if isPreflight(r) {
		if x.answerPreflight(w, r) {
			return nil
		}
		return r
	}
	if f := x.site.shed.repeat(r); f != nil {
		x.gateway.shed.Add(1)
		x.Refuse(w, r, f)
		return nil
	}
	v, route := x.rules.Version, x.site.route
	x.keyWatch = newKeyWatch(x.gateway, v.Callers, route.Name, r) // first, so that it misses no revocation after Identify
	isKnown := x.shared.Admission.Identify(v, route, v.AttributesOf(route, r), r) == nil
	if err := x.shared.Admission.ReadBody(r); err != nil {
		x.refuseBody(w, r, err)
		return nil
	}
	if !x.call.Prepare(w, r, isKnown) || !x.readBeforeWait(w, r) {
		return nil
	}
	x.setByteCosts(r)
	x.shared.Reservations.Plan()
	if f := x.decide(r); f != nil {
		x.Refuse(w, r, f)
		return nil
	}
	return x.call.OnAdmitted(w, r)
}

// finish settles all reservations of the exchange. After the call, nothing may write to the client or use x.
func (x *exchange) finish(ctx context.Context) {
	x.attempt.endUnanswered(ctx, http.StatusInternalServerError, ctx.Err() != nil)
	x.shared.Upstream.End()
	if x.progress != nil {
		x.gateway.stalls.remove(x.progress)
	}
	x.shared.Body.Free()
	if len(x.shared.Reservations.All) > 0 {
		x.site.recordDuration(time.Since(x.shared.Reservations.All[0].Reservation.Made()))
	}
	x.call.Finish(ctx)
	x.markThresholds()
	x.shared.Reset(x, &x.gateway.services)
	*x = exchange{gateway: x.gateway, shared: x.shared}
	x.gateway.free.Put(x)
}

// Transferred implements plugin.Proxy.
func (x *exchange) Transferred() int64 {
	n := x.shared.Received + x.upload.BytesRead()
	if x.tunnel != nil {
		n += x.tunnel.passed.Load()
	}
	return n
}
