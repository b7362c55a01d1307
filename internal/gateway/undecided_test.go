package gateway_test

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
)

const dailyLimits = `
limits:
  user: {key: header.X-User, limit: 10/d}
  trial: {key: header.X-User, limit: 10/d, shadow: true}
routes:
  web: {path: /, upstreams: ["http://up"], limits: [user]}
  trial: {path: /trial, upstreams: ["http://up"], limits: [trial]}
`

// The log distinguishes a timed-out check (undecided) from a lost quorum (degraded).
func TestRejectionReasonIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, log := startCluster(t, "a", "b", "c"), &syncBuffer{}
		r := newFixtureAt(t, c.Node("a"), dailyLimits, hosts{"up": http.HandlerFunc(hello)}, withAccessLog(log))
		sendAll := func() {
			ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
			defer cancel()
			var users sync.WaitGroup
			for i := range 20 {
				users.Go(func() {
					r.gateway.ServeHTTP(httptest.NewRecorder(), r.request("GET", "/", "", "X-User", strconv.Itoa(i)).WithContext(ctx))
				})
			}
			users.Wait()
		}
		c.Freeze("c")
		sendAll()
		c.Cut("a")
		time.Sleep(10 * time.Second)
		sendAll()
		seen := map[string]bool{}
		for _, line := range accessLogLines(t, log) {
			seen[fmt.Sprint(line["status"], " ", line["reason"])] = true
		}
		if diff := cmp.Diff([]string{"200 <nil>", "429 degraded", "503 undecided"}, slices.Sorted(maps.Keys(seen))); diff != "" {
			t.Errorf("statuses and reasons (-want +got):\n%s", diff)
		}
	})
}

// A shadow limit with a stalled holder neither delays a request for long nor marks it.
func TestShadowLimitDoesNotWaitForSuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, "a", "b", "c")
		r := newFixtureAt(t, c.Node("a"), dailyLimits, hosts{"up": http.HandlerFunc(hello)})
		c.Freeze("c")
		began := time.Now()
		var users sync.WaitGroup
		for i := range 20 {
			users.Go(func() {
				if res, _ := r.do("GET", "/trial", "", "X-User", strconv.Itoa(i)); res.StatusCode != http.StatusOK ||
					res.Header.Get("X-Ratelimit-Shadow") != "" {
					t.Errorf("user %d gets %d %v", i, res.StatusCode, res.Header)
				}
			})
		}
		users.Wait()
		if time.Since(began) > 510*time.Millisecond {
			t.Errorf("the requests take %v, want half a second at most", time.Since(began))
		}
	})
}
