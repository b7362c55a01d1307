package gateway

import (
	"github.com/noriahq/noria/internal/figures"
	"github.com/noriahq/noria/internal/gateway/billing"
	"github.com/noriahq/noria/internal/gateway/mcproute"
	"github.com/noriahq/noria/internal/gateway/plugin"
)

// addPlugins creates the plugins. Package plugin describes how to add one.
func (g *Gateway) addPlugins() {
	g.billing = billing.New(&g.services)
	g.plugins = []plugin.Plugin{
		g.billing,
		mcproute.New(&g.services, setForwardedHeaders),
	}
}

// ModelCalls returns the number of in-flight LLM calls, even if their clients have disconnected.
// Graceful shutdown should wait for them. Open-ended requests, such as WebSockets and MCP
// listeners, do not count.
func (g *Gateway) ModelCalls() int { return int(g.awaited.Load()) }

// Cut aborts metered LLM calls at the end of graceful shutdown, before connections close. Streams
// get an error event, and calls without a response get a 503. Only the received part is charged.
// Cut does not block; poll ModelCalls.
func (g *Gateway) Cut() { g.billing.AbortCalls() }

// Tokens counts LLM calls and tokens for one route, model and tier. Model and Tier are "" if
// absent, and "other" if longer than 128 bytes or beyond a route's first 200 pairs. Route is
// "other" beyond the first 100 routes.
type Tokens = figures.Tokens

// Tokens returns cumulative counts, sorted by route, model and tier.
func (g *Gateway) Tokens() []Tokens { return g.billing.Counters.Tokens() }

// Usage returns cumulative LLM usage, sorted by route, model, tier, service tier and kind name. It
// omits unused kinds.
func (g *Gateway) Usage() []figures.Usage { return g.billing.Counters.Usage() }

// Unreported returns cumulative counts of LLM calls without reported usage, sorted by route, path and reason.
func (g *Gateway) Unreported() []figures.Unreported { return g.billing.Counters.Unreported() }
