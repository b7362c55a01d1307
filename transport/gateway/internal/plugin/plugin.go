// Package plugin is the interface between the gateway's proxy and the kinds of routes. The proxy identifies callers, checks limits
// and forwards requests. A plug-in knows a protocol: it prepares a request, observes the response, and finishes the request. It may
// touch only the Request and the Services.
//
// To add a route kind, give it a name in policy.Kind, so that policy files can select it. Then:
//
//  1. Create a package with a Plugin whose Mount claims the routes of that kind. Its Call embeds Plain, and overrides the methods
//     that differ. Package mcproute is an example.
//  2. Add the Plugin to the list in the gateway's plugins.go.
package plugin

import (
	"context"
	"io"
	"log/slog"
	"net/http"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/transport/admit"
	"github.com/noriahq/noria/transport/gateway/internal/fleetstate"
	"github.com/noriahq/noria/transport/gateway/internal/lastevent"
	"github.com/noriahq/noria/transport/gateway/internal/thresholds"
	"github.com/noriahq/noria/transport/internal/problem"
	"github.com/noriahq/noria/transport/internal/ratelog"
	"github.com/noriahq/noria/transport/internal/settle"
)

// A Plugin serves some kinds of routes at one gateway. Its methods must be safe for concurrent use.
type Plugin interface {
	// Mount adds the plug-in's routes in v to m. An error rejects the policy. Mount changes nothing else, because v may never be used.
	Mount(v *admit.Version, m *Mounts) error

	// Run does the background work that outlives policies, until ctx ends.
	Run(ctx context.Context)
}

// Mounts are what the plug-ins add to one version of the policy.
type Mounts struct {
	Routes map[*policy.Route]Begin // other routes get BeginPlain
	Tasks  []func(context.Context) // run while the version is in force

	// Writers may wrap the ResponseWriter of any request, before it is routed.
	Writers []func(http.ResponseWriter, *http.Request) http.ResponseWriter
}

// Begin returns the Call for r, whose caller is not identified yet.
type Begin func(q *Request, r *http.Request) Call

// A Call is a plug-in's state for one request. Only the request's goroutine calls its methods.
type Call interface {
	Preparer
	Observer
	Finisher
}

// A Preparer has the steps before a request is forwarded.
type Preparer interface {
	// Prepare resolves the limits of r, and sets their costs in all units but bytes. It may read the body if the caller is known. It
	// returns false if it has refused r. Preflights skip it.
	Prepare(w http.ResponseWriter, r *http.Request, isKnown bool) bool

	// Reconsider may wait after a denial, and check the limits again.
	Reconsider(r *http.Request) (allowed bool, err error)

	// Explain may reword p, a denial by the limit with the index by.
	Explain(ctx context.Context, p *problem.Problem, by int)

	// WriteRefusal writes p in the protocol's error format.
	WriteRefusal(w http.ResponseWriter, r *http.Request, p *problem.Problem)

	// OnAdmitted returns the request to forward, or nil if it has refused r after all.
	OnAdmitted(w http.ResponseWriter, r *http.Request) *http.Request
}

// An Observer sees the response on its way to the client.
type Observer interface {
	// RoundTrip sends r through next, which selects upstreams and retries.
	RoundTrip(next http.RoundTripper, r *http.Request) (*http.Response, error)

	// WriteHeaders adds the rate limit headers to h, also for refusals. theirs has those of the upstream, or is nil.
	WriteHeaders(h, theirs http.Header)

	// Observe may wrap the body of res, which is no upgrade. The new body may be closed concurrently. An error leads to OnFailure.
	Observe(res *http.Response) error

	// EndFinder returns the finder of the last message in res, which is JSON or an event stream, or nil.
	EndFinder(res *http.Response, mediaType string) *lastevent.Finder

	// AfterRead runs before each piece of the body goes to the client. Its time does not count as a pause of the upstream.
	AfterRead(ctx context.Context)

	// CloseBody closes the body of the response.
	CloseBody(ctx context.Context, body io.Closer) error

	// OnFailure may answer a request that got no response because of err, and reports whether it did.
	OnFailure(w http.ResponseWriter, r *http.Request, err error) bool
}

// A Finisher charges a request. Conclude and Finish run once for every request, however it ends.
type Finisher interface {
	// Release frees slots and unused tokens, if the client is about to see the end of the response before Finish.
	Release(ctx context.Context)

	// Conclude completes Request.Log.
	Conclude(ctx context.Context)

	// Finish settles all reservations. Afterward neither the Call nor its Request may be used.
	Finish(ctx context.Context)
}

// Services are the parts of a gateway that plug-ins may use. They are safe for concurrent use.
type Services struct {
	Limiter    fleetstate.Limiter
	Settler    *settle.Settler
	Thresholds *thresholds.Watcher
	NextID     func() string // returns an ID that is unique among all gateways
	Logger     *slog.Logger
	Warn       *ratelog.Warner // for calls of the limiter that fail
}
