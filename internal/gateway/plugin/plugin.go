// Package plugin is the interface between the gateway's proxy and route kinds. The proxy identifies
// callers, checks limits and forwards requests. A plugin implements one protocol, and may touch
// only the Request and Services.
//
// To add a route kind, name it in policy.Kind. Then:
//
//   - Create a Plugin whose Mount claims those routes and whose Call embeds Plain. See package mcproute.
//   - List it in the gateway's plugins.go.
package plugin

import (
	"context"
	"io"
	"log/slog"
	"net/http"

	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/admit/settle"
	"github.com/noriahq/noria/internal/gateway/lastevent"
	"github.com/noriahq/noria/internal/gateway/thresholds"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/problem"
	"github.com/noriahq/noria/internal/ratelog"
)

// A Plugin serves route kinds at one gateway. It must be safe for concurrent use.
type Plugin interface {
	// Mount adds the plugin's routes to m, without side effects, because v may never be used. An
	// error rejects the policy.
	Mount(v *admit.Version, m *Mounts) error

	// Run does the background work that outlives policies, until ctx ends.
	Run(ctx context.Context)
}

// Mounts is what plugins add to a policy version.
type Mounts struct {
	Routes map[*policy.Route]Begin // other routes get BeginPlain
	Tasks  []func(context.Context) // run while the version is active

	// Writers may wrap the ResponseWriter of any request, before it is routed.
	Writers []func(http.ResponseWriter, *http.Request) http.ResponseWriter
}

// Begin returns the Call for r, whose caller is not identified yet.
type Begin func(q *Request, r *http.Request) Call

// A Call is a plugin's per-request state, used only by the request's goroutine.
type Call interface {
	Preparer
	Observer
	Finisher
}

// A Preparer has the steps before a request is forwarded.
type Preparer interface {
	// Prepare resolves r's limits and sets all costs but bytes. It may read the body of a known
	// caller. It returns false if it rejected r. Preflights skip it.
	Prepare(w http.ResponseWriter, r *http.Request, isKnown bool) bool

	// Reconsider may wait after a denial, and check the limits again.
	Reconsider(r *http.Request) (allowed bool, err error)

	// Explain may reword p, a denial by the limit with the index by.
	Explain(ctx context.Context, p *problem.Problem, by int)

	// WriteRejection writes p in the protocol's error format.
	WriteRejection(w http.ResponseWriter, r *http.Request, p *problem.Problem)

	// OnAdmitted returns the request to forward, or nil if it rejected r.
	OnAdmitted(w http.ResponseWriter, r *http.Request) *http.Request
}

// An Observer sees the response on its way to the client.
type Observer interface {
	// RoundTrip sends r through next, which selects upstreams and retries.
	RoundTrip(next http.RoundTripper, r *http.Request) (*http.Response, error)

	// WriteHeaders adds rate limit headers, including to rejections. theirs holds the upstream's, or is nil.
	WriteHeaders(h, theirs http.Header)

	// Observe may wrap the body of a non-upgrade response. The new body may be closed concurrently.
	// An error triggers OnFailure.
	Observe(res *http.Response) error

	// EndFinder returns a finder for the final message of a JSON or event stream response, or nil.
	EndFinder(res *http.Response, mediaType string) *lastevent.Finder

	// AfterRead runs before each chunk is forwarded, outside the upstream's idle timeout.
	AfterRead(ctx context.Context)

	// CloseBody closes the response body.
	CloseBody(ctx context.Context, body io.Closer) error

	// OnFailure reports whether it responded to a failed upstream request.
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

// Services are the gateway components that plugins may use, concurrently.
type Services struct {
	Limiter    capability.Limiter
	Unmetered  capability.Limiter // Limiter, without counting calls as decisions
	Settler    *settle.Settler
	Thresholds *thresholds.Watcher
	NextID     func() string // unique across gateways
	Logger     *slog.Logger
	Warn       *ratelog.Warner // for failed limiter calls
}
