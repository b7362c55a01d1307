package gateway

import (
	"cmp"
	"context"
	"errors"
	"log"
	"maps"
	"net"
	"net/http"
	"net/http/httputil"
	"os"
	"sync"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/admit/target"
	"github.com/noriahq/noria/internal/gateway/body"
	"github.com/noriahq/noria/internal/gateway/plugin"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/problem"
	"github.com/noriahq/noria/internal/ratelog"
)

func newProxy(c Config, s *backend) *httputil.ReverseProxy {
	warn := ratelog.New(c.Logger)
	var transport http.RoundTripper = s
	if c.Wrap != nil {
		transport = c.Wrap(transport)
	}
	return &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			x := exchangeOf(r.In)
			r.Out.URL.RawQuery = r.In.URL.RawQuery // httputil removes parts that it cannot parse
			setForwardedHeaders(r.Out.Header, r.In, x.rules.Callers.Trusts(r.In))
			target.RemovePathHeaders(r.Out.Header)
			if !plugin.AsksForTunnel(r.Out) { // an upgrade to another HTTP version would bypass the limits
				delete(r.Out.Header, "Upgrade")
				delete(r.Out.Header, "Connection") // httputil adds it for the upgrade only
			}
			r.Out.Header.Del("Expect") // some upstreams never send 100 Continue
			x.rules.Callers.Conceal(r.In, r.Out.Header)
			if x.shared.Forwarding.DropsKeys {
				for _, name := range policy.KeyHeaders() {
					r.Out.Header.Del(name)
				}
			}
			admit.ReplaceCallerHeaders(r.Out.Header, x.rules.Policy, s.route, x.shared.Admission.Attributes.Caller)
			admit.RemoveCallerHeaders(r.Out.Trailer, x.rules.Policy)
			maps.DeleteFunc(r.Out.Trailer, func(name string, _ []string) bool { return !httpguts.ValidHeaderFieldName(name) })
			s.setRouteHeaders(r.Out.Header)
			if x.shared.Forwarding.Uncompressed {
				r.Out.Header.Set("Accept-Encoding", "identity")
			}
		},
		Transport:      callTransport{transport},
		FlushInterval:  time.Millisecond, // batches writes, except for event streams and unknown lengths
		BufferPool:     &bufferPool{},
		ErrorLog:       log.New(warn, "", 0),
		ModifyResponse: func(res *http.Response) error { return exchangeOf(res.Request).onResponse(res) },
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, err error) {
			if !isHijacked(w) { // otherwise the client disconnected during the 101
				exchangeOf(r).onFailure(warn, w, r, err)
			}
		},
	}
}

// A callTransport sends each request through its plugin.Call.
type callTransport struct{ next http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (t callTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	return exchangeOf(r).roundTripWatched(t.next, r)
}

// RoundTrip implements http.RoundTripper. If the route's scheduler has admitted r (HasTurn), it
// sees the response, and may queue r again after an upstream rejection.
func (s *backend) RoundTrip(r *http.Request) (*http.Response, error) {
	x := exchangeOf(r)
	o := x.shared.Forwarding.Retry
	o.Client = cmp.Or(x.shared.Forwarding.Client, r.Context())
	if x.replay != nil {
		o.Stream = x.replay
	}
	if o.HasLeft == nil {
		o.HasLeft = func() bool { return false } // r's context reports a disconnect
	}
	if s.route.Scheduler != nil && x.shared.Verdict().Ticket.HasTurn() {
		o.Turn = scheduledCall{x.shared.Verdict().Ticket, &x.shared}
	}
	if a := &x.shared.Admission.Attributes; a.Caller != nil && !a.Caller.Anonymous {
		o.Caller.ID = a.Caller.ID
	} else {
		o.Caller.Address = a.ClientIP
	}
	return x.shared.Pool.Send(r, &x.shared.Upstream, &o) //nolint:contextcheck // a metered call outlives its client's context
}

func (x *exchange) onResponse(res *http.Response) error {
	x.shared.Body.Release()
	x.replay.Release()
	x.attempt.Respond(res.Request.Context(), res.StatusCode)
	if origin := res.Request.Header.Get("Origin"); origin != "" {
		x.gateway.grants.learn(x.backend.route.Name, origin, res.Header)
	}
	if to := res.Header.Get("Location"); to != "" && x.shared.Upstream.Server() != nil {
		res.Header.Set("Location", x.backend.externalLocation(res.Request, x.shared.Upstream.Server().URL, to))
	}
	x.addHeaders(res) // last, because it depends on the upstream's headers
	if res.StatusCode == http.StatusSwitchingProtocols {
		x.onUpgrade(res)
		return nil // the body is a connection
	}
	if len(res.Header["Content-Type"]) == 0 {
		x.writer.Header()["Content-Type"] = nil // or net/http would guess one
	}
	if x.upload != nil {
		x.upload.AllowDuplex()
	}
	err, f := x.call.Observe(res), &x.shared.Forwarding
	d := &download{ReadCloser: res.Body, call: x.call, shared: &x.shared, clientCtx: f.Client}
	if d.clientCtx == nil {
		d.clientCtx = res.Request.Context()
	}
	x.watchForStalls(&d.progress, res.Request, res.Body, cmp.Or(f.IdleTimeout, x.backend.route.IdleTimeout))
	d.watchEnd(res)
	res.Body = d
	if res.ProtoMajor >= 2 && problem.IsNativeGRPC(res.Request) {
		res.Body = grpcStream{d, res, x.upload}
	}
	return err
}

// onFailure responds when the upstream did not.
func (x *exchange) onFailure(warn *ratelog.Warner, w http.ResponseWriter, r *http.Request, err error) {
	if errors.Is(err, schedule.ErrInterrupted) { // no upstream has run the request
		x.attempt.Refund(r.Context())
		x.shared.Verdict().GiveBack(r.Context(), x.gateway.services.Limiter)
		x.readmission.isDue = true
		return
	}
	if invalid, ok := errors.AsType[*keyError](err); ok {
		x.attempt.endWithoutResponse(r.Context(), http.StatusUnauthorized, true)
		x.Reject(w, r, invalid.problem())
		return
	}
	broken, _ := errors.AsType[*body.ReadError](context.Cause(r.Context())) // see body.Store.ReadAhead
	if x.upload != nil && x.upload.MissedDeadline(time.Now()) {             // the server has canceled r
		broken = &body.ReadError{Err: os.ErrDeadlineExceeded}
	}
	var timeout net.Error
	f := badUpstream()
	if errors.Is(err, context.DeadlineExceeded) || errors.As(err, &timeout) && timeout.Timeout() {
		f = slowUpstream(err, x.backend.route.Timeout)
	}
	broken = cmp.Or(broken, x.upload.Err())
	isBroken := broken != nil || errors.As(err, &broken)
	clientGone := errors.Is(cmp.Or(x.shared.Forwarding.Client, r.Context()).Err(), context.Canceled)
	x.attempt.endWithoutResponse(r.Context(), f.Status, isBroken || clientGone)
	if isBroken {
		x.rejectBody(w, r, broken)
		return
	}
	if x.call.OnFailure(w, r, err) {
		return
	}
	if errors.Is(r.Context().Err(), context.Canceled) {
		w.WriteHeader(problem.ClientGone)
		return
	}
	at := []any{"route", x.backend.route.Name}
	if to := x.shared.Upstream.Server(); to != nil {
		at = append(at, "upstream", cmp.Or(to.Account, to.URL.Host))
	}
	warn.Log("upstream request failed", err.Error(), at...)
	x.call.WriteHeaders(w.Header(), nil)
	x.Reject(w, r, f)
}

type bufferPool struct{ pool sync.Pool }

// Get implements httputil.BufferPool.
func (b *bufferPool) Get() []byte {
	if p, ok := b.pool.Get().(*[32 << 10]byte); ok {
		return p[:]
	}
	return make([]byte, 32<<10)
}

// Put implements httputil.BufferPool.
func (b *bufferPool) Put(p []byte) { b.pool.Put((*[32 << 10]byte)(p)) }
