package gateway

import (
	"context"
	"errors"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/bucket/usage"
	"github.com/noriahq/noria/transport/gateway/internal/ratelog"
	"github.com/noriahq/noria/transport/gateway/llm"
	"github.com/noriahq/noria/transport/internal/describe"
	"github.com/noriahq/noria/transport/internal/problem"
)

// newProxy returns the proxy that forwards the admitted requests of s.
func newProxy(c Config, s *site) *httputil.ReverseProxy {
	warn := ratelog.New(c.Logger)
	_, speaks := s.speaksLLM()
	var transport http.RoundTripper = s
	if c.Wrap != nil {
		transport = c.Wrap(transport)
	}
	if s.route.Kind == policy.MCP {
		transport = mcpTransport{transport}
	}
	return &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			x := exchangeOf(r.In)
			r.Out.URL.RawQuery = r.In.URL.RawQuery // httputil removes parts that it cannot parse
			describeOrigin(r.Out.Header, r.In, x.rules.Callers.Trusts(r.In))
			keepHTTP(r.Out.Header)
			r.Out.Header.Del("Expect") // the gateway sends the body at once; waiting for a 100 would delay requests to upstreams that never send it
			x.rules.Callers.Conceal(r.In, r.Out.Header)
			if speaks && s.hasOwnKey() { // a provider must not get the caller's credential for the gateway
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
			if speaks {
				r.Out.Header.Set("Accept-Encoding", "identity") // tokens in a compressed answer cannot be counted
			}
		},
		Transport:     transport,
		FlushInterval: time.Millisecond, // most answers go out in one write; event streams and answers without a length are never delayed
		BufferPool:    &buffers{},
		ErrorLog:      log.New(warn, "", 0),
		ModifyResponse: func(res *http.Response) error {
			x := exchangeOf(res.Request)
			x.onAnswer(res)
			return x.slices.headerError()
		},
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, err error) {
			exchangeOf(r).onFailure(warn, w, r, err)
		},
	}
}

// hasOwnKey reports whether the policy sets a credential for the upstreams of s.
func (s *site) hasOwnKey() bool {
	return s.key != nil || slices.ContainsFunc(policy.KeyHeaders(), func(name string) bool { return s.route.Headers[name] != "" })
}

// onAnswer records the upstream's answer, and changes its headers and body for the client.
func (x *exchange) onAnswer(res *http.Response) {
	x.payload.release()
	x.outcome.answered = res.StatusCode < 400
	if origin := res.Request.Header.Get("Origin"); origin != "" {
		x.gateway.grants.learn(x.site.route.Name, origin, res.Header)
	}
	if to := res.Header.Get("Location"); to != "" && x.upstream.Server() != nil {
		res.Header.Set("Location", x.site.outerLocation(res.Request, x.upstream.Server().URL, to))
	}
	x.labelSession(res.Header)
	x.labelMaximum(res.Header)
	x.addHeaders(res) // must come last, because it depends on the upstream's headers
	if res.StatusCode == http.StatusSwitchingProtocols {
		x.onUpgrade(res)
		return // the body is a connection
	}
	if x.body != nil {
		x.body.allowDuplex()
	}
	x.outcome.metered, x.outcome.result = false, llm.Result{}
	d := &download{exchange: x, asked: res.Request.Context()}
	if hasAnswer(res) && (x.link != nil || x.call.IsMetered() && x.site.countsTokens) {
		d.meter = x.call.NewMeter(res.Header, res.Body, func(r llm.Result) { x.outcome.result, x.outcome.metered = r, x.link != nil })
		res.Body, d.watches = x.gateway.shutdown.guard(x, x.slices.begin(res, d.meter)), x.link == nil
		if x.call.Stream {
			// The gateway may remove an event that it asked for itself, so the length may change.
			res.Header.Del("Content-Length")
			res.ContentLength = -1
		}
	} else if res.StatusCode >= http.StatusBadRequest && x.link != nil {
		d.meter = x.call.Refused().NewMeter(res.Header, res.Body, func(r llm.Result) { x.outcome.result, x.outcome.metered = r, len(r.Parts) > 0 })
		res.Body = d.meter
	}
	if x.link != nil {
		d.asked = x.link.client
		x.link.meter.Store(d.meter)
	}
	d.ReadCloser = res.Body
	x.waitFor(&d.pauses, res.Request, res.Body, x.maxPause(res.Request))
	d.watchEnd(res)
	res.Body = d
}

// hasAnswer reports whether res may contain output of a model. Redirects and the like are free.
func hasAnswer(res *http.Response) bool {
	return res.StatusCode/100 == 2 && res.StatusCode != http.StatusNoContent
}

// onFailure answers a request to which the upstream sent no answer because of err.
func (x *exchange) onFailure(warn *ratelog.Warner, w http.ResponseWriter, r *http.Request, err error) {
	if errors.Is(err, errRestRefused) {
		x.slices.refuseRest(w, r)
		return
	}
	broken := (*uploadError)(nil)
	if x.body != nil && x.body.missedDeadline(time.Now()) { // in this case the server has canceled r
		broken = &uploadError{os.ErrDeadlineExceeded}
	}
	if broken != nil || errors.As(err, &broken) {
		x.refuse(w, r, badBody(broken))
		return
	}
	if errors.Is(r.Context().Err(), context.Canceled) || x.link.hasLeft() && x.link.finishWait == 0 {
		if x.upstream.Server() != nil && x.call.Endpoint != llm.Other { // the upstream may be working on it
			c := x.reservedUsage()
			c[usage.Output] = min(c[usage.Output], x.call.Unanswered().Output)
			x.outcome.result, x.outcome.metered = llm.Result{Parts: []llm.Part{{Counts: c}}, Basis: llm.Interrupted}, true
		}
		if x.link != nil && !x.link.hasLeft() && x.gateway.shutdown.isCut.Load() {
			x.refuse(w, r, shuttingDown())
			return
		}
		w.WriteHeader(problem.ClientGone)
		return
	}
	var timeout net.Error
	f := badUpstream()
	if errors.Is(err, context.DeadlineExceeded) || errors.As(err, &timeout) && timeout.Timeout() {
		f = slowUpstream()
	}
	at := []any{"route", x.site.route.Name}
	if x.upstream.Server() != nil {
		at = append(at, "upstream", x.upstream.Server().URL.Host)
	}
	warn.Log("upstream does not answer", err.Error(), at...)
	x.writeHeaders(w.Header())
	x.refuse(w, r, f)
}

// writeHeaders adds the headers about the limits of the request to h.
func (x *exchange) writeHeaders(h http.Header) {
	v := x.verdict()
	if x.site.countsMoney {
		describe.WriteHeaders(h, inMicros(v.Applied))
		v.WriteShadowed(h)
		defer writeBudget(h, v.Applied) // llm.WriteHeaders deletes such headers
	} else {
		v.WriteHeaders(h)
	}
	if style, speaks := x.site.speaksLLM(); speaks {
		llm.WriteHeaders(h, style, time.Now(), x.llmBudgets())
	}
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
