package gateway

import (
	"context"
	"net/http"
	"time"

	"github.com/noriahq/noria/internal/gateway/body"
	"github.com/noriahq/noria/internal/gateway/plugin"
	"github.com/noriahq/noria/internal/policy"
)

// An exchange is the state of one request and response. It is not safe for concurrent use.
type exchange struct {
	gateway *Gateway
	rules   *rules
	backend *backend
	routing policy.Routing
	shared  plugin.Request
	call    plugin.Call
	attempt attempt // reservations under limits that count by response status

	readmission readmission

	writer        http.ResponseWriter // to the client
	upload        *body.Upload        // nil if there is no body
	replay        *body.Replay        // nil unless the body is streamed to an upstream
	isPreflight   bool                // a CORS preflight
	isUnread      bool                // rejected before the body was read
	progress      *progress           // nil before the response begins
	tunnel        *tunnel             // nil unless the connection was upgraded
	socket        *closableSocket     // nil unless the tunnel is a WebSocket
	keyWatch      *keyWatch           // nil except for upgrades and gRPC calls with an API key
	responseStart time.Time           // for the access log; may be zero
}

func (g *Gateway) newExchange(r *rules, routing policy.Routing) *exchange {
	x, ok := g.exchangePool.Get().(*exchange)
	if !ok {
		x = &exchange{gateway: g}
		x.shared.Reset(x, &g.services)
	}
	s := r.backends[routing.Route]
	x.rules, x.backend, x.routing = r, s, routing
	x.shared.Route, x.shared.Pool, x.shared.IsLogged = s.route, s.upstreams.Pool(), g.access != nil
	return x
}

type exchangeKey struct{}

func exchangeOf(r *http.Request) *exchange {
	x, _ := r.Context().Value(exchangeKey{}).(*exchange)
	return x
}

// admit returns the request to forward, or nil if it has responded or a readmission is due.
func (x *exchange) admit(w http.ResponseWriter, r *http.Request) *http.Request {
	ctx := context.WithValue(r.Context(), exchangeKey{}, x)
	r = r.WithContext(ctx)
	if !x.checkSize(w, r) {
		return nil
	}
	if x.isPreflight = isPreflight(r); x.isPreflight {
		preflight{x}.serve(w, r)
		return nil
	}
	if f := x.backend.shed.lookup(r); f != nil {
		x.gateway.shed.Add(1)
		x.Reject(w, r, f)
		return nil
	}
	x.keyWatch = newKeyWatch(x.gateway, x.rules.Callers, x.backend.route.Name, r) // before identify, to miss no revocation
	isKnown := x.identify(r, r) == nil
	if err := x.shared.Admission.ReadBody(r); err != nil {
		x.rejectBody(w, r, err)
		return nil
	}
	if !x.call.Prepare(w, r, isKnown) || !x.readBeforeWait(w, r) {
		return nil
	}
	ticket := x.shared.Verdict().Ticket
	if ticket != nil {
		ticket.SetUpstreams(x.shared.Pool.Choices(&x.shared.Upstream))
		ticket.Call.Interrupt, ticket.Call.Age = x.shared.Pool.Replaced(), x.readmission.queued
		x.readmission.unread = r.Body
	}
	x.shared.Verdict().Queued = x.readmission.queued
	x.setByteCosts(r)
	x.shared.Reservations.Plan() // checks of unknown cost become reservations
	f := x.decide(r)
	if ticket.IsInterrupted() {
		x.readmission.isDue = true
		return nil
	}
	if f != nil {
		x.Reject(w, r, f)
		return nil
	}
	return x.call.OnAdmitted(w, r)
}

// identify begins the admission of r, with the credentials of another request or of r itself.
func (x *exchange) identify(r, credentials *http.Request) error {
	return x.shared.Admission.Identify(x.rules.Version, x.routing.Route, x.rules.AttributesOf(x.routing, r), credentials)
}

// finish settles all reservations. Afterward, nothing may write to the client or use x.
func (x *exchange) finish(ctx context.Context) {
	x.attempt.endWithoutResponse(ctx, http.StatusInternalServerError, ctx.Err() != nil)
	x.shared.Upstream.End()
	if x.progress != nil {
		x.gateway.stalls.remove(x.progress)
	}
	x.shared.Body.Free()
	x.replay.Close()
	if len(x.shared.Reservations.All) > 0 {
		x.backend.recordDuration(time.Since(x.shared.Reservations.All[0].Reservation.Made()))
	}
	x.call.Finish(ctx)
	x.markThresholds()
	if x.socket != nil {
		x.gateway.sockets.remove(x.socket)
	}
	x.shared.Reset(x, &x.gateway.services)
	*x = exchange{gateway: x.gateway, shared: x.shared}
	x.gateway.exchangePool.Put(x)
}

// Transferred implements plugin.Proxy.
func (x *exchange) Transferred() int64 {
	n := x.shared.Received + x.upload.BytesRead()
	if x.tunnel != nil {
		n += x.tunnel.transferred.Load()
	}
	return n
}
