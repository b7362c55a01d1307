package gateway

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log"
	"math"
	"net"
	"net/http"
	"net/http/httputil"
	"os"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/transport/gateway/internal/body"
	"github.com/noriahq/noria/transport/internal/problem"
	"github.com/noriahq/noria/transport/internal/ratelog"
)

// newProxy returns the proxy that forwards the admitted requests of s.
func newProxy(c Config, s *site) *httputil.ReverseProxy {
	warn := ratelog.New(c.Logger)
	var transport http.RoundTripper = s
	if c.Wrap != nil {
		transport = c.Wrap(transport)
	}
	return &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			x := exchangeOf(r.In)
			r.Out.URL.RawQuery = r.In.URL.RawQuery // httputil removes parts that it cannot parse
			describeOrigin(r.Out.Header, r.In, x.rules.Callers.Trusts(r.In))
			keepHTTP(r.Out.Header)
			r.Out.Header.Del("Expect") // the gateway sends the body at once; waiting for a 100 would delay requests to upstreams that never send it
			x.rules.Callers.Conceal(r.In, r.Out.Header)
			if x.shared.Forwarding.DropsKeys {
				for _, name := range policy.KeyHeaders() {
					r.Out.Header.Del(name)
				}
			}
			for name, value := range s.route.Headers {
				r.Out.Header[name] = []string{value}
			}
			if s.key != nil && !isPreflight(r.In) { // anybody may send a preflight, and no limit applies to it
				s.key.setIn(r.Out.Header, s.route.UpstreamKey.Header)
			}
			if x.shared.Forwarding.Uncompressed {
				r.Out.Header.Set("Accept-Encoding", "identity")
			}
		},
		Transport:      callTransport{transport},
		FlushInterval:  time.Millisecond, // most answers go out in one write; event streams and answers without a length are never delayed
		BufferPool:     &buffers{},
		ErrorLog:       log.New(warn, "", 0),
		ModifyResponse: func(res *http.Response) error { return exchangeOf(res.Request).onAnswer(res) },
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, err error) {
			exchangeOf(r).onFailure(warn, w, r, err)
		},
	}
}

// A callTransport sends each request through its plugin.Call.
type callTransport struct{ next http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (t callTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	return exchangeOf(r).call.RoundTrip(t.next, r)
}

// RoundTrip implements http.RoundTripper. It sends r to the pool of s.
func (s *site) RoundTrip(r *http.Request) (*http.Response, error) {
	x := exchangeOf(r)
	o := x.shared.Forwarding.Retry
	o.Buffer = x.bufferBody
	if o.HasLeft == nil {
		o.HasLeft = func() bool { return false } // the context of r shows it
	}
	if s.route.Scheduler != nil && x.shared.Verdict().Ticket.HasTurn() {
		o.Requeue = scheduledCall{&x.shared, s.sharesAccount}.requeue
	}
	return s.pool.Send(r, &x.shared.Upstream, &o)
}

// bufferBody implements upstream.Options.Buffer.
func (x *exchange) bufferBody(r *http.Request) (func() (io.ReadCloser, error), error) {
	x.shared.Body.Free() // left over from an earlier attempt, if the transport of Config.Wrap retries
	whole := x.gateway.bodies.NewBuffer(&x.shared.Admission.Attributes)
	x.shared.Body = whole
	if !whole.Resize(r.ContentLength + 1) { // one more byte to read the end
		return nil, nil
	}
	_, err := whole.Fill(r.Body, r.ContentLength, math.MaxInt64)
	return func() (io.ReadCloser, error) { return whole.Open(false) }, err
}

// onAnswer records the upstream's answer, and changes its headers and body for the client.
func (x *exchange) onAnswer(res *http.Response) error {
	x.shared.Body.Release()
	x.attempt.Respond(res.Request.Context(), res.StatusCode)
	if origin := res.Request.Header.Get("Origin"); origin != "" {
		x.gateway.grants.learn(x.site.route.Name, origin, res.Header)
	}
	if to := res.Header.Get("Location"); to != "" && x.shared.Upstream.Server() != nil {
		res.Header.Set("Location", x.site.outerLocation(res.Request, x.shared.Upstream.Server().URL, to))
	}
	x.addHeaders(res) // must come last, because it depends on the upstream's headers
	if res.StatusCode == http.StatusSwitchingProtocols {
		x.onUpgrade(res)
		return nil // the body is a connection
	}
	if x.upload != nil {
		x.upload.AllowDuplex()
	}
	err, f := x.call.Observe(res), &x.shared.Forwarding
	d := &download{ReadCloser: res.Body, call: x.call, shared: &x.shared, asked: f.Client}
	if d.asked == nil {
		d.asked = res.Request.Context()
	}
	x.waitFor(&d.pauses, res.Request, res.Body, cmp.Or(f.MaxPause, x.site.route.IdleTimeout))
	d.watchEnd(res)
	res.Body = d
	return err
}

// onFailure answers a request to which the upstream sent no answer because of err.
func (x *exchange) onFailure(warn *ratelog.Warner, w http.ResponseWriter, r *http.Request, err error) {
	broken := (*body.ReadError)(nil)
	if x.upload != nil && x.upload.MissedDeadline(time.Now()) { // in this case the server has canceled r
		broken = &body.ReadError{Err: os.ErrDeadlineExceeded}
	}
	var timeout net.Error
	f := badUpstream()
	if errors.Is(err, context.DeadlineExceeded) || errors.As(err, &timeout) && timeout.Timeout() {
		f = slowUpstream()
	}
	isBroken := broken != nil || errors.As(err, &broken)
	hasLeft := errors.Is(cmp.Or(x.shared.Forwarding.Client, r.Context()).Err(), context.Canceled)
	x.attempt.endUnanswered(r.Context(), f.Status, isBroken || hasLeft)
	if isBroken {
		x.refuseBody(w, r, broken)
		return
	}
	if x.call.OnFailure(w, r, err) {
		return
	}
	if errors.Is(r.Context().Err(), context.Canceled) {
		w.WriteHeader(problem.ClientGone)
		return
	}
	at := []any{"route", x.site.route.Name}
	if x.shared.Upstream.Server() != nil {
		at = append(at, "upstream", x.shared.Upstream.Server().URL.Host)
	}
	warn.Log("upstream request failed", err.Error(), at...)
	x.call.WriteHeaders(w.Header(), nil)
	x.Refuse(w, r, f)
}

// buffers is a pool of buffers for copying answers.
type buffers struct{ pool sync.Pool }

// Get implements httputil.BufferPool.
func (b *buffers) Get() []byte {
	if p, ok := b.pool.Get().(*[32 << 10]byte); ok {
		return p[:]
	}
	return make([]byte, 32<<10)
}

// Put implements httputil.BufferPool.
func (b *buffers) Put(p []byte) { b.pool.Put((*[32 << 10]byte)(p)) }
