// Package billing is the gateway's plugin for LLM routes. It reserves a call's estimated tokens and
// money, meters the response, and settles the actual usage. It owns prices, usage counters and the
// records of objects that outlive their calls.
//
// Its locks guard counters and caches, and nothing is called under them.
package billing

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/gateway/llm"
	"github.com/noriahq/noria/internal/gateway/objects"
	"github.com/noriahq/noria/internal/gateway/plugin"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/ratelog"
)

// A Plugin serves the LLM routes of one gateway.
type Plugin struct {
	Counters     Counters
	EndedStreams atomic.Uint64 // streams aborted by a limit

	services    *plugin.Services
	objects     *objects.Store
	history     *History
	issuers     issuers
	responders  responders
	tokenCounts llm.TokenCache
	abandoned   atomic.Int64 // calls that finish without their clients
	shutdown    *shutdown
	truncations *ratelog.Warner // responses that hit the gateway's max_tokens
	callPool    sync.Pool       // of *modelCall
}

// New returns the plugin.
func New(s *plugin.Services) *Plugin {
	return &Plugin{
		services: s, shutdown: newShutdown(), truncations: ratelog.New(s.Logger),
		objects: &objects.Store{Limiter: s.Limiter, Now: time.Now, NextID: s.NextID, MaxCells: maxObjectCells},
		history: NewHistory(s.Unmetered),
	}
}

// rules is a policy with its prices.
type rules struct {
	policy       *policy.Policy
	prices       priceFile
	countsTokens bool // some route limits tokens or money
}

// A route has the settings of an LLM route, and the quirks of its upstreams.
type route struct {
	style     llm.Style
	hasOwnKey bool // the policy sets an upstream credential
	options   llm.Options

	hasOwnNames bool // an upstream has its own names for models
	hasAccounts bool // there are several

	countsTokens bool // limits tokens or money
	countsMoney  bool
	needsBodies  bool // an unread body could evade a limit or llm.unknown_paths

	reservesLikely bool // the route has a budget and reserve: estimate
	adaptsToQuotas bool // see quota.go

	typicalOutput typicalOutput
	quirks        quirks // gateway-added fields that models have rejected
}

// Mount implements plugin.Plugin.
func (p *Plugin) Mount(v *admit.Version, m *plugin.Mounts) error {
	rs := &rules{policy: v.Policy}
	if err := rs.prices.open(v.Policy); err != nil {
		return fmt.Errorf("prices: %w", err)
	}
	m.Tasks = append(m.Tasks, func(ctx context.Context) { rs.prices.run(ctx, p.services.Logger) })
	for _, from := range v.Policy.Routes {
		if style, ok := styleOf(from.Kind); ok {
			on := newRoute(from, style)
			rs.countsTokens = rs.countsTokens || on.countsTokens
			m.Routes[from] = func(q *plugin.Request, r *http.Request) plugin.Call { return p.begin(rs, on, q, r) }
		}
	}
	return nil
}

// Run records call history until ctx ends.
func (p *Plugin) Run(ctx context.Context) { p.history.Run(ctx) }

func newRoute(from *policy.Route, style llm.Style) *route {
	r := &route{style: style}
	r.hasOwnKey = len(from.UpstreamKeys()) > 0 ||
		slices.ContainsFunc(policy.KeyHeaders(), func(name string) bool { return from.Headers[name] != "" })
	r.countsMoney = slices.ContainsFunc(from.Limits, func(l *policy.Limit) bool { return l.Unit == policy.USD })
	r.countsTokens = r.countsMoney || slices.ContainsFunc(from.Limits, func(l *policy.Limit) bool { return l.Unit == policy.LLMTokens })
	for i := range from.Upstreams {
		u := from.UpstreamAt(i)
		r.hasOwnNames = r.hasOwnNames || u.OwnNames != nil
		r.hasAccounts = r.hasAccounts || u.Account != "" && len(from.Upstreams) > 1
	}
	r.options = llmOptions(from, r.countsTokens)
	r.needsBodies = r.countsTokens || r.options.UnknownPaths == llm.DenyUnknown ||
		slices.ContainsFunc(from.Limits, func(l *policy.Limit) bool { return l.Uses("model") })
	r.reservesLikely = r.countsMoney && from.LLM.Reserve == "estimate"
	r.adaptsToQuotas = from.LLM.AdaptsToQuotas()
	r.options.Strict = r.options.Strict || r.reservesLikely
	return r
}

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

func tokenizerOf(name string) llm.Tokenizer {
	switch name {
	case "o200k":
		return llm.O200k
	case "cl100k":
		return llm.CL100k
	}
	return llm.Chars
}
