package gateway

import (
	"context"
	"fmt"
	"log/slog"
	"net/http/httputil"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/transport/admit"
	"github.com/noriahq/noria/transport/gateway/internal/upstream"
	"github.com/noriahq/noria/transport/gateway/llm"
)

// rules are a policy together with its runtime state.
type rules struct {
	*admit.Version
	logger *slog.Logger
	sites  map[*policy.Route]*site

	countsTokens bool // a route has a limit of tokens or of money

	keyFiles map[string]*upstreamKey // keys for upstreams, by the paths of their files
	prices   priceFile
}

// A site is a route together with its runtime state.
type site struct {
	route     *policy.Route
	pool      *upstream.Pool
	transport *connections
	key       *upstreamKey // nil for none
	proxy     *httputil.ReverseProxy
	options   llm.Options

	countsTokens bool // a limit of the route counts tokens or their price
	countsMoney  bool // a limit of the route counts their price

	refusesOptions atomic.Bool // an upstream refused a call with stream_options, and accepted it without them

	wantsNewerMaximum atomic.Bool // an upstream refused max_tokens, and accepted llm.NewerMaximum

	longest atomic.Int64 // approximate maximum time for which recent requests have held reservations, in nanoseconds
}

// recordDuration records that a request held its reservations for d. If two requests end at once, one may be ignored.
func (s *site) recordDuration(d time.Duration) {
	longest := int64(d)
	if was := s.longest.Load(); longest < was { // decreases slowly towards the time of recent requests
		longest = was - (was-longest)/16
	}
	s.longest.Store(longest)
}

// prepareRules returns a function that makes g serve v. It opens no connections, but reads the files that the routes name.
func (g *Gateway) prepareRules(v *admit.Version) (use func(), err error) {
	p := v.Policy
	if len(p.Routes) == 0 {
		return nil, fmt.Errorf("%w: the policy has no routes, so there is nothing to forward", ErrConfig)
	}
	r := &rules{Version: v, logger: g.config.Logger, sites: make(map[*policy.Route]*site, len(p.Routes)), keyFiles: map[string]*upstreamKey{}}
	for _, route := range p.Routes {
		if len(route.Upstreams) == 0 {
			return nil, fmt.Errorf("%w: route %s has no upstreams", ErrConfig, route.Name)
		}
		if route.MaxHeader > maxHeader {
			return nil, fmt.Errorf("%w: route %s allows %d bytes of headers; the maximum is %d", ErrConfig, route.Name, route.MaxHeader, maxHeader)
		}
		if r.sites[route], err = newSite(g.config, route); err != nil {
			return nil, err
		}
		r.countsTokens = r.countsTokens || r.sites[route].countsTokens
		if r.sites[route].key, err = r.openKey(route.UpstreamKey); err != nil {
			return nil, fmt.Errorf("%w: route %s: upstream_key: %w", ErrConfig, route.Name, err)
		}
	}
	if err := r.prices.open(p); err != nil {
		return nil, fmt.Errorf("%w: prices: %w", ErrConfig, err)
	}
	return func() {
		if old := g.rules.Swap(r); old != nil {
			old.closeIdle()
		}
	}, nil
}

// newSite returns the site for route.
func newSite(c Config, route *policy.Route) (_ *site, err error) {
	s := &site{route: route}
	s.countsMoney = slices.ContainsFunc(route.Limits, func(l *policy.Limit) bool { return l.Unit == policy.USD })
	s.countsTokens = s.countsMoney || slices.ContainsFunc(route.Limits, func(l *policy.Limit) bool { return l.Unit == policy.LLMTokens })
	s.options = llmOptions(route, s.countsTokens)
	if s.transport, err = newConnections(c, route); err != nil {
		return nil, err
	}
	s.pool = upstream.NewPool(route, s.transport, s.requestFor)
	s.proxy = newProxy(c, s)
	return s, nil
}

// llmOptions returns the options for reading calls on route. The flag counted is set if a limit counts their tokens.
func llmOptions(route *policy.Route, counted bool) llm.Options {
	o := llm.Options{
		MaxOutput: route.LLM.DefaultMaxTokens, CharsPerToken: route.LLM.CharsPerToken, Tokenizer: tokenizerOf(route.LLM.Tokenizer),
		MaxBody: route.MaxBody, KeepStreamOptions: !counted || !route.LLM.IncludeUsage,
		Strict: counted && (route.LLM.Reserve == "strict" || route.LLM.Reserve == "slices"),
	}
	switch route.LLM.UnknownPaths {
	case "deny":
		o.UnknownPaths = llm.DenyUnknown
	case "allow":
		o.UnknownPaths = llm.AllowUnknown
	}
	return o
}

// tokenizerOf returns the tokenizer that a policy calls by the given name.
func tokenizerOf(name string) llm.Tokenizer {
	switch name {
	case "o200k":
		return llm.O200k
	case "cl100k":
		return llm.CL100k
	}
	return llm.Chars
}

// run does the background work for r until ctx ends.
func (r *rules) run(ctx context.Context) {
	var children sync.WaitGroup
	children.Go(func() { r.prices.run(ctx, r.logger) })
	for path, k := range r.keyFiles {
		children.Go(func() { k.run(ctx, path, r.logger) })
	}
	for _, s := range r.sites {
		if s.route.Health.Path != "" {
			children.Go(func() { s.pool.WatchHealth(ctx, r.logger) })
		}
		if pair := s.transport.pair; pair != nil {
			children.Go(func() { _ = pair.Run(ctx) }) // it ends with ctx, and logs its own errors
		}
	}
	children.Wait()
}

// closeIdle closes all idle connections. Running requests close theirs when they end, or after the idle timeout.
func (r *rules) closeIdle() {
	for _, s := range r.sites {
		s.transport.CloseIdleConnections()
	}
}

// speaksLLM reports whether the route of s is for language models, and returns its style.
func (s *site) speaksLLM() (style llm.Style, yes bool) {
	switch s.route.Kind {
	case policy.OpenAI:
		return llm.OpenAI, true
	case policy.Anthropic:
		return llm.Anthropic, true
	case policy.HTTP, policy.MCP:
	}
	return 0, false
}

// formatID returns n as text.
func formatID(n uint64) string { return strconv.FormatUint(n, 36) }
