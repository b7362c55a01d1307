package gateway

import (
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/problem"
)

// shedCacheTTL is a fraction of the time that the node's full queue of sync (durable) checks takes to drain.
const shedCacheTTL = 50 * time.Millisecond

// A shedCache rejects calls that the overloaded node would shed anyway, before authentication or
// reading the body. It is safe for concurrent use.
type shedCache struct{ last atomic.Pointer[shedCall] }

type shedCall struct {
	method, path string
	at           time.Time
	rejection    problem.Problem
}

// record caches f if the named limit applies to all of the route's callers.
func (m *shedCache) record(route *policy.Route, limit string, r *http.Request, f *problem.Problem) {
	if slices.ContainsFunc(route.Limits, func(l *policy.Limit) bool { return l.Name == limit && l.IsUnconditional() }) {
		rejection := problem.Undecided(f.Detail).RetryAfter(f.After) // without the caller's amounts
		m.last.Store(&shedCall{r.Method, r.URL.Path, time.Now(), *rejection})
	}
}

// lookup returns the cached rejection for r's endpoint, or nil.
func (m *shedCache) lookup(r *http.Request) *problem.Problem {
	if c := m.last.Load(); c != nil && c.method == r.Method && c.path == r.URL.Path && time.Since(c.at) < shedCacheTTL {
		return new(c.rejection)
	}
	return nil
}
