package gateway

import (
	"github.com/noriahq/noria/transport/gateway/internal/billing"
	"github.com/noriahq/noria/transport/gateway/internal/mcproute"
	"github.com/noriahq/noria/transport/gateway/internal/plugin"
	"github.com/noriahq/noria/transport/metrics/figures"
)

// addPlugins creates the plug-ins. Package plugin describes how to add one.
func (g *Gateway) addPlugins() {
	g.billing = billing.New(&g.services)
	g.plugins = []plugin.Plugin{
		g.billing,
		mcproute.New(&g.services, describeOrigin),
	}
}

// ModelCalls returns the number of LLM calls in progress, including those whose client has left. A graceful stop should wait for
// them. Requests that may never end, such as WebSockets and MCP listeners, do not count.
func (g *Gateway) ModelCalls() int { return int(g.awaited.Load()) }

// Cut ends metered LLM calls at the end of a graceful stop, before the server closes its connections. Streams get an error event,
// and calls without a response get the status 503. Incomplete responses are charged only for the part that was received. Cut does
// not block; ModelCalls shows when the calls have ended.
func (g *Gateway) Cut() { g.billing.Cut() }

// Tokens counts calls to language models and their tokens, for one combination of route, model and tier. Model and Tier are
// "" if a call has none. They are "other" for names of more than 128 bytes, and after the first 200 pairs of a route. Route
// is "other" after the first 100 routes.
type Tokens = figures.Tokens

// Tokens returns the counts of all calls to language models since New, sorted by route, model and tier.
func (g *Gateway) Tokens() []Tokens { return g.billing.Tallies.Tokens() }

// Usage returns the usage of language models since New, sorted by route, model, tier, service tier and the name of the kind.
// It omits kinds that did not occur.
func (g *Gateway) Usage() []figures.Usage { return g.billing.Tallies.Usage() }

// Unreported returns the counts of the calls to language models since New whose usage the gateway did not see, sorted by route,
// path and reason.
func (g *Gateway) Unreported() []figures.Unreported { return g.billing.Tallies.Unreported() }
