package gateway

import (
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/transport/internal/problem"
)

// shedFor is how long a route repeats a shed. The node's queue of sync checks is full then, and takes several times longer to drain.
const shedFor = 50 * time.Millisecond

// A shedMemo lets a route reject calls that the node would shed anyway, before it identifies the caller or reads the body.
// It is safe for concurrent use.
type shedMemo struct{ last atomic.Pointer[shedCall] }

type shedCall struct {
	method, path string
	at           time.Time
	refusal      problem.Problem
}

// record remembers that r was shed with f, if the named limit applies to all callers of the route.
func (m *shedMemo) record(route *policy.Route, limit string, r *http.Request, f *problem.Problem) {
	if slices.ContainsFunc(route.Limits, func(l *policy.Limit) bool { return l.Name == limit && l.IsUnconditional() }) {
		refusal := problem.Undecided(f.Detail).RetryAfter(f.After) // without the caller's amounts
		m.last.Store(&shedCall{r.Method, r.URL.Path, time.Now(), *refusal})
	}
}

// repeat returns the refusal of r if a call of the same endpoint has just been shed, and otherwise nil.
func (m *shedMemo) repeat(r *http.Request) *problem.Problem {
	if c := m.last.Load(); c != nil && c.method == r.Method && c.path == r.URL.Path && time.Since(c.at) < shedFor {
		return new(c.refusal)
	}
	return nil
}
