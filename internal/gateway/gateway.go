// Package gateway is a reverse proxy that enforces the limits of a policy.
//
// A request's route determines its limits, which may be per client address, per caller or global.
// One check charges all or none. LLM tokens are reserved before a call and settled after it. A
// request holds a slot of each concurrency limit. Slots and unused tokens are released before the
// client sees the response end. If the gateway crashes, its slots expire within seconds.
package gateway

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/admit/settle"
	"github.com/noriahq/noria/internal/admit/target"
	"github.com/noriahq/noria/internal/figures"
	"github.com/noriahq/noria/internal/gateway/billing"
	"github.com/noriahq/noria/internal/gateway/body"
	"github.com/noriahq/noria/internal/gateway/plugin"
	"github.com/noriahq/noria/internal/gateway/resolver"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/problem"
	"github.com/noriahq/noria/internal/ratelog"
)

// ErrConfig is wrapped by configuration errors.
var ErrConfig = errors.New("invalid gateway configuration")

var errNoPolicy = fmt.Errorf("%w: Policy is nil; create one with policy.Parse", ErrConfig)

// Config configures a Gateway. Limiter and either Policy or Rules are required.
type Config struct {
	// Policy defines routes and limits. It needs at least one route, each with an upstream.
	Policy *policy.Policy

	// Rules, if not nil, replaces Policy. Other adapters may share it.
	Rules *admit.Rules

	// Limiter checks requests against limits.
	Limiter capability.Limiter

	// Meter counts what the calls to Limiter do not show. Default: nothing is counted.
	Meter capability.Meter

	// Callers, if not nil, serves callers their own usage at /.well-known/noria/usage, overriding
	// any route. It must use the same Rules.
	Callers *callers.Service

	// Node is the cluster member behind Limiter. It checks and reports budget thresholds, and has the
	// overrides and API keys for Policy. Default: none.
	Node *cluster.Node

	// Dial connects to upstreams and the webhook, and resolves their hosts itself. Default: TCP to
	// the addresses from Resolve, with a 5-second timeout.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)

	// Proxy, if not nil, selects an egress proxy for requests to https upstreams, as in http.Transport.
	Proxy func(*http.Request) (*url.URL, error)

	// Resolve returns the IP addresses of a host, for the default Dial and for routes with all_addresses.
	// A *net.DNSError with IsNotFound removes the host's last addresses, and any other error keeps
	// them. Default: net.DefaultResolver.
	Resolve func(ctx context.Context, host string) ([]netip.Addr, error)

	// Wrap, if not nil, is called once per route to wrap its upstream transport, for example for tracing.
	Wrap func(http.RoundTripper) http.RoundTripper

	// BodyMemory is the approximate limit in bytes for buffered request bodies: those of LLM and
	// MCP calls, and small ones kept for retries. The first 16 KiB of each are exempt, and one body
	// at a time may exceed the limit during parsing. HTTP/2 uploads that wait for a queue or a slow
	// upstream hold up to 1 MiB each, and together at most four times BodyMemory. Default: 128 MiB.
	BodyMemory int64

	// BodyFiles is the limit in bytes for temporary files, used once BodyMemory is half full. When
	// both are full, requests get a 503. One caller gets at most half of each. Negative disables
	// files. Default: 10 GiB.
	BodyFiles int64

	// BodyDir is the directory of these files. Default: os.TempDir.
	BodyDir string

	// Crowded reports whether the node is near capacity. If so, clients that stop reading are
	// disconnected sooner. Default: always true.
	Crowded func() bool

	// AccessLog, if not nil, receives a JSON line per completed request, with its caller, cost and
	// any rejecting limit. Run writes it asynchronously; if it falls behind, lines are dropped and
	// counted in Stats.
	AccessLog io.Writer

	// Logger logs upstream failures and internal errors. Default: no log.
	Logger *slog.Logger

	intervals intervals // tests shorten them
}

// intervals determine how quickly a gateway follows DNS.
type intervals struct {
	// After connectionAge and up to a quarter more, new requests get new connections. They thus follow
	// DNS, and leave a connection that has died silently. Pings would notice that too, but gRPC servers
	// disconnect clients that ping often.
	connectionAge time.Duration

	resolve time.Duration // between the lookups for all_addresses
}

func (c Config) withDefaults() Config {
	c.intervals = cmp.Or(c.intervals, intervals{connectionAge: 20 * time.Second, resolve: 5 * time.Second})
	if c.BodyMemory <= 0 {
		c.BodyMemory = 128 << 20
	}
	if c.BodyFiles == 0 {
		c.BodyFiles = 10 << 30
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Resolve == nil {
		c.Resolve = resolver.System(net.DefaultResolver)
	}
	names := resolver.New(c.Resolve)
	c.Resolve = names.Resolve
	if c.Dial == nil {
		c.Dial = newDialer(names, c.Logger)
	}
	return c
}

// A Gateway is an http.Handler that forwards the requests its policy allows. It is safe for concurrent use.
//
// Requests may be queued. Streams are forwarded unbuffered, and responses of known length within a
// millisecond. Client cancellation propagates to the upstream, after up to two seconds if LLM usage
// is about to arrive.
//
// Responses carry the headers of problem.WriteHeaders and, on LLM routes, llm.WriteHeaders. The
// upstream's own rate limit headers and 429s are preserved. Depending on route and request, gateway
// errors are RFC 9457 problems, model API errors, JSON-RPC errors or gRPC statuses. Rejections
// caused by other requests' reservations have a Retry-After under a minute, regardless of refill
// time.
//
// Origins that the policy or upstream allows can also read rejections. CORS preflights need no
// credentials, and have only a generous limit per address.
type Gateway struct {
	config       Config
	idPrefix     string // unique to this process
	lastID       atomic.Uint64
	stalls       stallMonitor
	sockets      webSockets
	grants       corsGrants
	bodies       *body.Store
	usageLimiter *usageLimiter
	access       *accessLog // nil if disabled
	rules        atomic.Pointer[rules]
	exchangePool sync.Pool // of *exchange

	services plugin.Services
	plugins  []plugin.Plugin
	billing  *billing.Plugin // one of plugins, for Cut and the counters
	awaited  atomic.Int64    // requests that delay graceful shutdown
	shed     atomic.Uint64   // requests rejected by a shedCache
}

// New returns a gateway without opening connections. Call Run for background work. Errors wrap ErrConfig.
func New(c Config) (_ *Gateway, err error) {
	c = c.withDefaults()
	if c.Limiter == nil {
		return nil, fmt.Errorf("%w: Limiter is nil, expected a limiter such as *cluster.Node", ErrConfig)
	}
	if c.Rules == nil {
		if c.Policy == nil {
			return nil, errNoPolicy
		}
		if c.Rules, err = admit.New(admit.Config{Policy: c.Policy, Logger: c.Logger}.At(c.Node)); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrConfig, err)
		}
	}
	g := &Gateway{
		config: c, idPrefix: rand.Text() + "-", bodies: body.NewStore(c.BodyMemory, c.BodyFiles, c.BodyDir, c.Logger),
		stalls: stallMonitor{open: map[*progress]struct{}{}, warn: ratelog.New(c.Logger), crowded: c.Crowded},
	}
	warn := ratelog.New(c.Logger)
	g.services = plugin.Services{
		Limiter: c.Limiter, Unmetered: c.Limiter, Settler: settle.New(capability.MeterOr(c.Meter, c.Limiter).SettleOwn, warn),
		NextID: g.nextID, Logger: c.Logger, Warn: warn,
	}
	if c.Node != nil {
		g.services.Unmetered = c.Node
	}
	if g.usageLimiter, err = newUsageLimiter(); err != nil {
		return nil, err
	}
	if c.AccessLog != nil {
		g.access = &accessLog{to: c.AccessLog, lines: make(chan []byte, accessLogQueueSize), warn: ratelog.New(c.Logger)}
	}
	if err := g.watchThresholds(); err != nil {
		return nil, err
	}
	g.addPlugins()
	return g, c.Rules.Attach(g.prepareRules)
}

// Use applies p to new requests and to those that wait at a scheduler. It does not wait for running
// ones, which keep their policy. Errors wrap ErrConfig and leave the policy unchanged.
func (g *Gateway) Use(p *policy.Policy) error {
	if p == nil {
		return errNoPolicy
	}
	use, err := g.config.Rules.Prepare(p)
	switch {
	case err == nil:
		use()
	case !errors.Is(err, ErrConfig):
		err = fmt.Errorf("%w: %w", ErrConfig, err)
	}
	return err
}

// Policy returns the policy in use.
func (g *Gateway) Policy() *policy.Policy { return g.rules.Load().Policy }

// Run checks upstream health, reloads credentials and prices, renews reservations, sends queued
// settlements and aborts stalled responses. It returns nil when ctx ends. Without Run, settlements
// are dropped once their queue is full.
func (g *Gateway) Run(ctx context.Context) error {
	g.bodies.RemoveStaleFiles()
	var children sync.WaitGroup
	children.Go(func() { g.services.Settler.Run(ctx) })
	children.Go(func() { g.stalls.run(ctx) })
	children.Go(func() { g.services.Thresholds.Run(ctx) })
	for _, p := range g.plugins {
		children.Go(func() { p.Run(ctx) })
	}
	if g.access != nil {
		children.Go(func() { g.access.run(ctx) })
	}
	children.Go(func() { _ = g.config.Rules.Run(ctx) }) // always nil
	g.config.Rules.Follow(ctx, func(ctx context.Context, _ *admit.Version) { g.rules.Load().run(ctx) })
	children.Wait()
	return nil
}

// Drain blocks until the reservations of completed requests are settled or ctx ends, then spends up
// to two seconds on thresholds and webhooks. It returns the number left unsettled. Call it during
// graceful shutdown, after the last request and before Run ends.
func (g *Gateway) Drain(ctx context.Context) (left int) {
	defer g.flushThresholds(ctx)
	return g.services.Settler.Drain(ctx)
}

// Stats returns the gateway's counters.
func (g *Gateway) Stats() Stats {
	s := g.services.Settler.Stats()
	s.BodyMemory, s.BodyFiles, s.NoRoom = g.bodies.Stats()
	if g.access != nil {
		s.Unlogged = g.access.dropped.Load()
	}
	s.Stalled, s.Shed, s.EndedStreams = g.stalls.slowClients.Load(), g.shed.Load(), g.billing.EndedStreams.Load()
	return s
}

// Stats are the counters of a gateway.
type Stats = figures.Gateway

// ServeHTTP implements http.Handler.
func (g *Gateway) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var recorder *statusRecorder
	if g.access != nil {
		recorder = &statusRecorder{ResponseWriter: w, began: time.Now()}
		w = recorder
	}
	r = target.Normalize(r)
	if body.MayFillWindow(r) {
		var stop func()
		r, stop = g.bodies.ReadAhead(r, g.rules.Load().Callers.ClientIP(r))
		defer stop()
	}
	for next := g.serve(w, r, recorder, readmission{}); next.isDue; {
		next = g.serve(w, next.restoreBody(r), recorder, next)
	}
}

// serve handles r under the current policy, unless it returns a readmission that is due. last is the
// previous one, if any. recorder is nil without an access log.
func (g *Gateway) serve(w http.ResponseWriter, r *http.Request, recorder *statusRecorder, last readmission) (next readmission) {
	rules := g.rules.Load()
	for _, wrap := range rules.mounts.Writers {
		w = wrap(w, r)
	}
	isUsage := r.URL.Path == usagePath && g.config.Callers != nil
	to, f := targetOf(w.Header(), rules.Policy, r, isUsage)
	if to.NeedsForm {
		r = new(*r)
		to, f = addFormGuards(w, rules.Policy, r, to, &last.upload)
	}
	if f != nil {
		new(admit.Request).Recorder(rules.Version, r).AddRejection(f)
		defer drain(w, rejectUpload(w, r, last.upload))
		f.Write(w, r)
		last.buffer.Free()
		if recorder != nil {
			key, _ := rules.Callers.KeyOf(r)
			g.access.queueLine(recorder.complete(&plugin.LogLine{APIKey: key, Reason: f.Kind()}, r))
		}
		return readmission{}
	}
	if len(r.Header["Origin"]) > 0 {
		removeCORSHeaders(w.Header())
	}
	if to.Host != r.Host || to.URL != r.URL {
		r = new(*r)
		r.Host, r.URL = to.Host, to.URL
	}
	x := g.newExchange(rules, to.Routing)
	x.upload, x.shared.Body, x.readmission.queued = last.upload, last.buffer, last.queued
	x.call = rules.mounts.Routes[to.Route](&x.shared, r)
	if x.shared.Forwarding.DelaysShutdown {
		g.awaited.Add(1)
		defer g.awaited.Add(-1)
	}
	x.writer = w
	if recorder != nil {
		x.shared.Log.APIKey, _ = rules.Callers.KeyOf(r) // before forwarding strips it
	}
	ctx := r.Context()
	defer func() {
		x.call.Conclude(ctx)
		if recorder != nil && !next.isDue {
			x.logAccess(recorder, r)
		}
		upload := x.upload
		x.finish(ctx)
		drain(w, upload)
	}()
	if isUsage {
		x.serveUsage(w, r)
	} else if admitted := x.admit(w, r); admitted != nil {
		rules.Callers.ConcealQuery(admitted)
		x.streamBody(admitted)
		x.attempt.forward(x.backend.proxyFor(admitted), recordHijack(w, admitted), admitted, x.shared.Forwarding.Client != nil)
	}
	if x.readmission.isDue {
		x.readmission.takeFrom(x)
	}
	return x.readmission
}

// targetOf returns the target of r, or else its rejection, for which it may add response headers to h.
func targetOf(h http.Header, p *policy.Policy, r *http.Request, isUsage bool) (target.Target, *problem.Problem) {
	switch {
	case r.Method == http.MethodTrace, r.Method == http.MethodConnect:
		h.Set("Allow", "GET, HEAD, POST, PUT, PATCH, DELETE, OPTIONS")
		return target.Target{}, problem.New("bad-method", http.StatusMethodNotAllowed, "Method not allowed",
			r.Method+" is not forwarded, because it could expose what the gateway adds to upstream requests, or bypass the gateway")
	case isUsage:
		return target.Target{Route: usageRoute(p), Host: r.Host, URL: r.URL}, nil
	}
	return validate(p, r, nil)
}

func validate(p *policy.Policy, r *http.Request, formMethods []string) (target.Target, *problem.Problem) {
	return target.Validator{
		Match: matchRoute, FormMethods: formMethods, IsGateway: true, SameMetering: billing.SameMetering,
	}.Validate(p, r)
}

// nextID returns a reservation ID that is unique across gateways.
func (g *Gateway) nextID() string {
	return g.idPrefix + formatID(g.lastID.Add(1))
}
