// Package gateway is a reverse proxy that forwards a request if the limits of a policy allow it.
//
// This package is for building servers. Applications use transport/noria.
//
// The route of a request determines its limits, which may count by the client's address, by the caller, or for the
// upstream as a whole. One check covers all of them, and charges all or none. The tokens of a language model are reserved
// before a call and settled after its answer. A request holds a slot of each concurrency limit until it ends. Slots and
// unused tokens are free before the client sees the end of the answer. If the gateway dies, the slots become free after some
// seconds.
package gateway

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/transport/admit"
	"github.com/noriahq/noria/transport/callers"
	"github.com/noriahq/noria/transport/gateway/internal/billing"
	"github.com/noriahq/noria/transport/gateway/internal/body"
	"github.com/noriahq/noria/transport/gateway/internal/plugin"
	"github.com/noriahq/noria/transport/internal/problem"
	"github.com/noriahq/noria/transport/internal/ratelog"
	"github.com/noriahq/noria/transport/internal/settle"
	"github.com/noriahq/noria/transport/metrics/figures"
	"github.com/noriahq/noria/transport/socket"
)

// ErrConfig is wrapped by errors about a Config.
var ErrConfig = errors.New("invalid gateway configuration")

var errNoPolicy = fmt.Errorf("%w: Policy is nil; create one with policy.Parse", ErrConfig)

// A Limiter checks requests against limits, as *cluster.Node does. Its methods must be safe for concurrent use.
type Limiter interface {
	// Check takes r's cost from its bucket or denies the request.
	Check(ctx context.Context, r bucket.Request) (bucket.Decision, error)

	// CheckAll takes the costs of all requests in rs, or none.
	CheckAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error)

	// Settle replaces the reserved costs by the actual ones, or renews reservations.
	Settle(ctx context.Context, s ...bucket.Settlement) ([]bucket.Settled, error)
}

// Config configures a Gateway. Limiter is required, and Policy or Rules.
type Config struct {
	// Policy has the routes with their limits. There must be at least one route, and each must have an upstream.
	Policy *policy.Policy

	// Rules, if not nil, have the policy in place of Policy. Other adapters may share them.
	Rules *admit.Rules

	// Limiter checks requests against limits.
	Limiter Limiter

	// Callers, if not nil, lets callers read their own usage at /.well-known/noria/usage. No route gets that path then. It must
	// have the same Rules.
	Callers *callers.Service

	// Node is the member of the fleet at which the thresholds of budgets are checked and reported. Default: Limiter, if that is a
	// *cluster.Node or a *noria.Fleet. Only a policy with thresholds needs it.
	Node *cluster.Node

	// Dial opens connections to upstreams and to the webhook. Default: TCP with a timeout of 5 seconds.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)

	// Wrap, if not nil, wraps the transport of requests to upstreams, for example to trace them. It is called once for
	// each route.
	Wrap func(http.RoundTripper) http.RoundTripper

	// BodyMemory is the approximate memory limit, in bytes, for request bodies that the gateway holds whole. These are the
	// bodies of calls to language models and MCP servers, and small bodies that may be sent to a second upstream. The first
	// 16 KiB of each body do not count, and one body at a time may exceed the limit while it is parsed. Default: 128 MiB.
	BodyMemory int64

	// BodyFiles is the maximum size, in bytes, of the temporary files for such bodies. They are used when half of
	// BodyMemory is taken. When both are full, requests are refused with the status 503. One caller gets at most half
	// of each. Default: 10 GiB. A negative number means no files.
	BodyFiles int64

	// BodyDir is the directory of these files. Default: os.TempDir.
	BodyDir string

	// Crowded reports whether the node is short of room for new requests. If so, clients that read nothing of their answers
	// are cut off sooner. Default: always true.
	Crowded func() bool

	// AccessLog, if not nil, receives a line of JSON for each completed request, with its caller, its cost and the
	// limit that refused it. Run writes it. Requests never wait for it: if it is too slow, lines are dropped, and Stats
	// counts these.
	AccessLog io.Writer

	// Logger logs upstreams that do not answer, and internal errors. Default: no log.
	Logger *slog.Logger
}

// withDefaults returns c with its zero fields filled in.
func (c Config) withDefaults() Config {
	if c.Dial == nil {
		c.Dial = socket.Dialer((&net.Dialer{Timeout: 5 * time.Second, KeepAlive: 30 * time.Second}).DialContext)
	}
	if c.BodyMemory <= 0 {
		c.BodyMemory = 128 << 20
	}
	if c.BodyFiles == 0 {
		c.BodyFiles = 10 << 30
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

// A Gateway is an http.Handler that forwards the requests that the limits of its policy allow, and refuses the others.
// Its methods are safe for concurrent use.
//
// A request may have to wait in a queue. Answers are forwarded as they arrive: streams without buffering, and answers
// with a known length after a millisecond at most. If the client cancels a request, the gateway cancels it at the
// upstream, after up to two seconds if the usage of a language model is about to come.
//
// All answers have the headers of api.WriteHeaders, and on routes of language models those of llm.WriteHeaders. Headers
// about the upstream's own limits stay. A 429 of the upstream is forwarded unchanged. Depending on the route and the request,
// the gateway's own errors are RFC 9457 problems, errors in the format of the model's API, JSON-RPC errors, or gRPC statuses.
// If a request is refused because other requests have reserved the rest of a limit, Retry-After is less than a minute,
// however long the limit takes to refill.
//
// Scripts in browsers can read refusals if the policy or the upstream allows them to read answers. CORS preflights are
// not limited.
type Gateway struct {
	config  Config
	prefix  string // prefix of the IDs of this process
	lastID  atomic.Uint64
	stalls  stalls
	grants  grants
	bodies  *body.Store
	readers *readers
	access  *accessLog // nil if there is none
	rules   atomic.Pointer[rules]
	free    sync.Pool // of *exchange

	services plugin.Services
	plugins  []plugin.Plugin
	billing  *billing.Plugin // one of plugins, for Cut and the counters
	awaited  atomic.Int64    // requests that a graceful stop waits for
	shed     atomic.Uint64   // requests that a shedMemo has rejected
}

// New returns a gateway. It opens no connections. Run does the work in the background. Errors wrap ErrConfig.
func New(c Config) (_ *Gateway, err error) {
	c = c.withDefaults()
	if c.Limiter == nil {
		return nil, fmt.Errorf("%w: Limiter is nil, expected a limiter such as *cluster.Node", ErrConfig)
	}
	if c.Rules == nil {
		if c.Policy == nil {
			return nil, errNoPolicy
		}
		if c.Rules, err = admit.New(admit.Config{Policy: c.Policy, Logger: c.Logger}.At(c.Limiter)); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrConfig, err)
		}
	}
	g := &Gateway{
		config: c, prefix: rand.Text() + "-", bodies: body.NewStore(c.BodyMemory, c.BodyFiles, c.BodyDir, c.Logger),
		stalls: stalls{open: map[*pauses]struct{}{}, warn: ratelog.New(c.Logger), crowded: c.Crowded},
	}
	warn := ratelog.New(c.Logger)
	g.services = plugin.Services{Limiter: c.Limiter, Settler: settle.New(c.Limiter, warn), NextID: g.nextID, Logger: c.Logger, Warn: warn}
	if g.readers, err = newReaders(); err != nil {
		return nil, err
	}
	if c.AccessLog != nil {
		g.access = &accessLog{to: c.AccessLog, lines: make(chan []byte, accessMost), warn: ratelog.New(c.Logger)}
	}
	if err := g.watchThresholds(); err != nil {
		return nil, err
	}
	g.addPlugins()
	return g, c.Rules.Attach(g.prepareRules)
}

// Use makes p the policy for all new requests, and does not wait for running ones, which keep their policy. If it
// returns an error, which wraps ErrConfig, the previous policy stays.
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

// Run does the gateway's work in the background until ctx ends, and returns nil. It checks the health of upstreams,
// reloads credentials and prices that change, renews reservations, sends queued settlements, and ends answers that make no progress.
// Without Run none of this happens, and settlements are dropped once their queue is full.
func (g *Gateway) Run(ctx context.Context) error {
	g.bodies.RemoveLeftFiles()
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
	children.Go(func() { _ = g.config.Rules.Run(ctx) }) // it returns nil
	g.config.Rules.Follow(ctx, func(ctx context.Context, _ *admit.Version) { g.rules.Load().run(ctx) })
	children.Wait()
	return nil
}

// Drain blocks until all reservations of completed requests are settled or ctx ends, and returns the number of those
// that are left. Call it in a graceful stop, after the last request and before Run ends. It then spends up to two
// seconds on thresholds and webhooks.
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
	s.Stalled, s.Shed, s.EndedStreams = g.stalls.cut.Load(), g.shed.Load(), g.billing.EndedStreams.Load()
	return s
}

// Stats are the counters of a gateway.
type Stats = figures.Gateway

// ServeHTTP implements http.Handler.
func (g *Gateway) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var seen *statusRecorder
	if g.access != nil {
		seen = &statusRecorder{ResponseWriter: w, began: time.Now()}
		w = seen
	}
	rules := g.rules.Load()
	for _, wrap := range rules.mounts.Writers {
		w = wrap(w, r)
	}
	route, isUsage := routeOf(rules.Policy, r), r.URL.Path == usagePath && g.config.Callers != nil
	if isUsage {
		route = usageRoute(rules.Policy)
	}
	if f := unserved(w.Header(), route, r); f != nil {
		new(admit.Request).Recorder(rules.Version, r).AddRefusal(f)
		f.Write(w, r)
		if seen != nil {
			key, _ := rules.Callers.KeyOf(r)
			g.access.queueLine(seen.complete(&plugin.LogLine{APIKey: key, Reason: f.Kind()}, r))
		}
		return
	}
	if len(r.Header["Origin"]) > 0 {
		removeReadable(w.Header())
	}
	x := g.newExchange(rules, rules.sites[route])
	x.call = rules.mounts.Routes[route](&x.shared, r)
	if x.shared.Forwarding.DelaysStop {
		g.awaited.Add(1)
		defer g.awaited.Add(-1)
	}
	x.writer = w
	if seen != nil {
		x.shared.Log.APIKey, _ = rules.Callers.KeyOf(r) // before forwarding strips it
	}
	ctx := r.Context()
	defer func() {
		x.call.Conclude(ctx)
		if seen != nil {
			x.logAccess(seen, r)
		}
		upload := x.upload
		x.finish(ctx)
		if upload != nil {
			upload.Drain()
		}
	}()
	if isUsage {
		x.serveUsage(w, r)
	} else if admitted := x.admit(w, r); admitted != nil {
		rules.Callers.ConcealQuery(admitted)
		x.attempt.forward(x.site.proxy, w, admitted, x.shared.Forwarding.Client != nil)
	}
}

// unserved returns a refusal if r must not be forwarded, or nil. It may add headers to h, the answer's header. route is nil
// if r has none.
func unserved(h http.Header, route *policy.Route, r *http.Request) *problem.Problem {
	switch {
	case r.Method == http.MethodTrace, r.Method == http.MethodConnect:
		h.Set("Allow", "GET, HEAD, POST, PUT, PATCH, DELETE, OPTIONS")
		return problem.New("bad-method", http.StatusMethodNotAllowed, "Method not allowed",
			r.Method+" is not forwarded, because it could expose what the gateway adds to upstream requests, or bypass the gateway")
	case route == nil:
		return problem.NoRoute("No route matches this host, method and path")
	}
	return nil
}

// nextID returns an ID for reservations that is unique among all gateways.
func (g *Gateway) nextID() string {
	return g.prefix + formatID(g.lastID.Add(1))
}
