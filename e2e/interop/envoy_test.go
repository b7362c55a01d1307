package interop

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A real Envoy enforces the limits, applies failure_mode_deny on timeout, and detects dead or draining nodes.
func TestEnvoy(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	findEnvoy(t)
	dir := t.TempDir()
	write(t, filepath.Join(dir, "shop.yaml"), fmt.Sprintf(descriptors, 3))
	fleet := harness.Start(t, 3, harness.Options{Args: []string{"--rls-config", dir, "--drain-delay", "2s"}})
	longTimeout := "timeout: 30s"
	e := startEnvoy(t, &envoy{
		Domain:     "shop",
		RateLimits: `[{actions: [{request_headers: {header_name: x-user, descriptor_key: user}}]}, {actions: [{request_headers: {header_name: x-sale, descriptor_key: sale}}]}]`,
		Listeners: []listener{
			{Name: "deny", Fields: []string{longTimeout, "failure_mode_deny: true"}},
			{Name: "drafts", Fields: []string{longTimeout, "failure_mode_deny: true", "enable_x_ratelimit_headers: DRAFT_VERSION_03"}},
			{Name: "default-timeout"},
			{Name: "default-timeout-deny", Fields: []string{"failure_mode_deny: true"}},
		},
	}, grpcAddrs(fleet)...)

	t.Run("limits", func(t *testing.T) { testEnvoyLimits(t, e) })
	t.Run("timeout", func(t *testing.T) { testEnvoyTimeout(t, e, fleet) })
	t.Run("rolling restart", func(t *testing.T) { testEnvoyRollingRestart(t, e, fleet) })
	t.Run("kill", func(t *testing.T) {
		fleet.Node("b").Kill()
		e.awaitHealthy(t, grpcAddrs(fleet)...)
		fleet.WaitAgreed()
		e.want(t, "after a node died", "deny", "alice", 429, 429)
		e.want(t, "after a node died", "deny", "carol", 200, 200, 200, 429)
	})
}

func testEnvoyLimits(t *testing.T, e *envoy) {
	if r := e.want(t, "below the limit", "deny", "alice", 200, 200, 200); r.body != "app" {
		t.Errorf("the app's response comes as %q", r.body)
	}
	r := e.want(t, "above the limit", "deny", "alice", 429)
	after, err := strconv.Atoi(r.header.Get("Retry-After"))
	if err != nil || after < 1 || after > 3600 || r.header.Get("X-Envoy-Ratelimited") != "true" ||
		r.header.Get("X-RateLimit-Type") != "per-user" {
		t.Errorf("a denial has the headers %v, want Retry-After, X-Envoy-RateLimited and X-RateLimit-Type", r.header)
	}
	e.want(t, "another user", "deny", "bob", 200)
	if r := e.want(t, "with Envoy's own headers", "drafts", "bob", 200); !strings.HasPrefix(r.header.Get("X-Ratelimit-Limit"), "3") ||
		!slices.Equal(r.header["X-Ratelimit-Remaining"], []string{"1"}) {
		t.Errorf("the headers are %v, want X-RateLimit-Limit 3 and X-RateLimit-Remaining 1, once", r.header)
	}
	// The default timeout of Envoy is 20 ms, which nodes exceed only while the machine is busy.
	r = reply{}
	for deadline := time.Now().Add(hangTimeout); r.status != 429 && time.Now().Before(deadline); {
		if r, err = e.request(t.Context(), "default-timeout", "X-User", "alice"); err != nil {
			t.Fatal(err)
		}
	}
	if r.status != 429 {
		t.Errorf("the cluster never responds within 20 ms")
	}
}

// testEnvoyTimeout checks that Envoy waits for frozen nodes no longer than its timeout, and that the cluster recovers.
func testEnvoyTimeout(t *testing.T, e *envoy, fleet *harness.Fleet) {
	for _, n := range fleet.Alive() {
		n.Pause()
	}
	e.want(t, "while no node answers", "default-timeout", "alice", 200)
	e.want(t, "while no node answers", "default-timeout-deny", "dora", 500)
	for _, n := range fleet.Alive() {
		n.Resume()
	}
	fleet.WaitAgreed()
	e.awaitHealthy(t, grpcAddrs(fleet)...)
	e.want(t, "when nodes answer again", "deny", "alice", 429)
}

// testEnvoyRollingRestart checks that no request fails and no count is lost.
func testEnvoyRollingRestart(t *testing.T, e *envoy, fleet *harness.Fleet) {
	var (
		mu     sync.Mutex
		counts = map[int]int{} // responses by status; guarded by mu
		buyers sync.WaitGroup
	)
	ctx, cancel := context.WithCancel(t.Context())
	defer func() { cancel(); buyers.Wait() }()
	for range 2 {
		buyers.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
				r, err := e.request(t.Context(), "deny", "X-Sale", "today")
				if err != nil {
					t.Error(err)
					return
				}
				mu.Lock()
				counts[r.status]++
				mu.Unlock()
			}
		})
	}
	var logs []*harness.Log
	for _, n := range fleet.Alive() {
		logs = append(logs, n.Log, fleet.Restart(n, false).Log)
		e.setEndpoints(t, grpcAddrs(fleet)...)
		e.awaitHealthy(t, grpcAddrs(fleet)...)
	}
	cancel()
	buyers.Wait()
	t.Logf("responses by status: %v", counts)
	if counts[200] == 0 || counts[200]+counts[429] != sum(counts) {
		t.Errorf("responses by status are %v, want none but 200 and 429", counts)
	}
	wantNoneLost(t, logs...)
	// The limit of "sale" is 1000. During a handoff, a node may decide from its fraction of the rate.
	if counts[200] < 900 && counts[429] > counts[200]/20 {
		t.Errorf("responses by status are %v, want next to no denials below the limit of 1000", counts)
	}
	e.want(t, "after all nodes restarted", "deny", "alice", 429)
}

func sum(counts map[int]int) (all int) {
	for _, n := range counts {
		all += n
	}
	return all
}
