package server

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/policy"
)

const limitedPolicy = `
limits: {client: {key: client.ip, limit: 5/s}, slots: {unit: concurrency, limit: 5}}
schedulers: {fair: {limits: [slots]}}
routes:
  api: {path: /api, upstreams: [http://api.test], limits: [client]}
  jobs: {path: /jobs, upstreams: [http://api.test], scheduler: fair}
  health: {path: /health, upstreams: [http://api.test], limits: []}
`

// A startingNode runs a startupQueue in a synctest bubble.
type startingNode struct {
	handler         http.Handler
	ready, stopping chan struct{}
}

func newStartingNode(t *testing.T, rules string, maxCalls int) *startingNode {
	t.Helper()
	p, err := policy.Parse("noria.yaml", []byte(rules), nil)
	if err != nil {
		t.Fatal(err)
	}
	q := newStartupQueue(maxCalls, func() *policy.Policy { return p })
	n := &startingNode{q.wrap(http.NotFoundHandler()), make(chan struct{}), make(chan struct{})}
	go q.run(n.ready, n.stopping)
	t.Cleanup(func() { <-q.released })
	return n
}

// wait returns how long a request takes to reach the gateway, or -1 if it never does.
func (n *startingNode) wait(ctx context.Context, path string) time.Duration {
	began, w := time.Now(), httptest.NewRecorder()
	n.handler.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, path, nil))
	if w.Code != http.StatusNotFound {
		return -1
	}
	return time.Since(began)
}

func TestStartupWaitEnds(t *testing.T) {
	for name, c := range map[string]struct {
		event      func(n *startingNode, leave func()) // after one second
		want, next time.Duration
	}{
		"node is ready":    {func(n *startingNode, _ func()) { close(n.ready) }, time.Second, 0},
		"node stops":       {func(n *startingNode, _ func()) { close(n.stopping) }, time.Second, 0},
		"client leaves":    {func(_ *startingNode, leave func()) { leave() }, time.Second, 4 * time.Second},
		"node cannot join": {func(*startingNode, func()) {}, 5 * time.Second, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := newStartingNode(t, limitedPolicy, 2) // one slot, which the first request must free
			ctx, leave := context.WithCancel(t.Context())
			defer leave()
			time.AfterFunc(time.Second, func() { c.event(n, leave) })
			if got, next := n.wait(ctx, "/api"), n.wait(t.Context(), "/api"); got != c.want || next != c.next {
				t.Errorf("%s: two requests in a row wait %v and %v, want %v and %v", name, got, next, c.want, c.next)
			}
		})
	}
}

func TestStartupQueueIsBounded(t *testing.T) {
	for maxCalls, want := range map[int]int{1: 0, 10: 5, 16_384: 1024} {
		synctest.Test(t, func(t *testing.T) {
			n, waits := newStartingNode(t, limitedPolicy, maxCalls), make(chan time.Duration)
			for range want + 3 {
				go func() { waits <- n.wait(t.Context(), "/api") }()
			}
			counts := map[time.Duration]int{}
			for range want + 3 {
				counts[<-waits]++
			}
			if counts[startupWait] != want || counts[0] != 3 {
				t.Errorf("--max-calls %d: requests by wait: %v, want %d held and 3 passed on", maxCalls, counts, want)
			}
		})
	}
}

func TestOnlyRequestsThatNeedTheClusterWait(t *testing.T) {
	const site = "  site: {upstreams: [http://api.test]}"
	for _, c := range []struct {
		more, path string
		want       time.Duration
	}{
		{"", "/health", 0},
		{"", "/unrouted", 0},
		{"", "/jobs", startupWait},
		{site, "/page", 0},
		{site, "/API", startupWait},
		{"identities: {keys: {}, anonymous: allow}", "/health", startupWait},
	} {
		synctest.Test(t, func(t *testing.T) {
			if got := newStartingNode(t, limitedPolicy+c.more, 100).wait(t.Context(), c.path); got != c.want {
				t.Errorf("%s with %q waits %v, want %v", c.path, c.more, got, c.want)
			}
		})
	}
}
