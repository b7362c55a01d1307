package server

import (
	"context"
	"net/http"
	"time"

	"github.com/noriahq/noria/cmd/noria/internal/listener"
	"github.com/noriahq/noria/internal/policy"
)

const (
	// startupWait counts from the node's start, so a node that cannot join soon rejects requests
	// immediately again.
	startupWait = 5 * time.Second

	maxStartupRequests = 1024
)

// A startupQueue holds a starting gateway's requests until the node is ready. It rejects nothing:
// a request that cannot wait, or has waited in vain, gets the gateway's own response.
type startupQueue struct {
	policy   func() *policy.Policy
	slots    chan struct{} // one element per waiting request
	released chan struct{} // closed by run
}

// newStartupQueue holds at most half of maxCalls, because all requests reach the load shedder together.
func newStartupQueue(maxCalls int, current func() *policy.Policy) *startupQueue {
	return &startupQueue{policy: current, slots: make(chan struct{}, min(maxStartupRequests, maxCalls/2)), released: make(chan struct{})}
}

// run releases the requests when the node is ready or stops, or after startupWait.
func (q *startupQueue) run(ready, stopping <-chan struct{}) {
	defer close(q.released)
	select {
	case <-ready:
	case <-stopping:
	case <-time.After(startupWait):
	}
}

// wrap returns a handler that waits in q before it calls next.
func (q *startupQueue) wrap(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case <-q.released:
		default:
			if needsCluster(q.policy(), r) {
				q.wait(r.Context())
			}
		}
		next.ServeHTTP(w, r)
	})
}

// wait returns immediately if q is full. Over HTTP/1.1, net/http does not end ctx for a
// disconnected client while the request's body is unread.
func (q *startupQueue) wait(ctx context.Context) {
	select {
	case q.slots <- struct{}{}:
	default:
		return
	}
	select {
	case <-q.released:
	case <-ctx.Done():
	}
	<-q.slots
}

// needsCluster reports whether r depends on limits or API keys. Other requests, such as an
// upstream's health checks, are served before the node has joined.
func needsCluster(p *policy.Policy, r *http.Request) bool {
	g := p.Routing(r.Host, r.Method, r.URL, r.Header, r.ContentLength != 0)
	mayOverride := g.DependsOnMethod && r.ContentLength != 0 && policy.MayHaveForm(r.Method, r.Header)
	return g.Route != nil &&
		(len(g.Route.Limits) > 0 || g.Route.Scheduler != nil || p.Identities.Keys != nil || len(g.Others) > 0 || mayOverride)
}

// queuedGatewayPort is gatewayPort with the startup queue in front of the load shedder, which would
// count waiting requests as load.
func (s *Server) queuedGatewayPort() (listener.Protocol, error) {
	p, err := s.gatewayPort()
	port, ok := p.(listener.HTTP)
	if !ok {
		return p, err
	}
	s.startup = newStartupQueue(s.Settings.Bounds.Calls, s.gateway.Policy)
	newServer := port.Server
	port.Server = func(router http.Handler) *http.Server { return newServer(s.startup.wrap(router)) }
	return port, nil
}
