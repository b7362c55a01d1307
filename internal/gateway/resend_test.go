package gateway_test

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// arrivals counts requests by their X-Id header and the server that they reach.
type arrivals struct {
	mu   sync.Mutex
	byID map[string]map[string]int
}

func (a *arrivals) at(server string, respond http.HandlerFunc) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		id := r.Header.Get("X-Id")
		a.mu.Lock()
		if a.byID[id] == nil {
			a.byID[id] = map[string]int{}
		}
		a.byID[id][server]++
		a.mu.Unlock()
		respond(w, r)
	})
}

func (a *arrivals) of(id string) (total, mostAtOne int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, n := range a.byID[id] {
		total, mostAtOne = total+n, max(mostAtOne, n)
	}
	return total, mostAtOne
}

// forEachRetryPath runs test for an http route in each arrangement that has its own way to retry.
// servers is the number of distinct hosts.
func forEachRetryPath(t *testing.T, respond http.HandlerFunc, test func(t *testing.T, r *fixture, seen *arrivals, servers int)) {
	t.Helper()
	const scheduled = "scheduler: s, " + ownCredential + ", "
	routes := map[string]string{
		"one server":           `upstreams: ["http://one"]`,
		"two servers":          `upstreams: ["http://one", "http://two"]`,
		"two paths":            `upstreams: ["http://one/a", "http://one/b"]`,
		"scheduled, no key":    `scheduler: s, upstreams: ["http://one", "http://two"]`,
		"scheduled, one":       scheduled + `upstreams: ["http://one"]`,
		"scheduled, two":       scheduled + `upstreams: ["http://one", "http://two"]`,
		"scheduled, two paths": scheduled + `upstreams: ["http://one/a", "http://one/b"]`,
		"accounts":             scheduled + `upstreams: [{url: "http://one/a"}, {url: "http://one/b"}, {url: "http://two"}]`,
	}
	for _, name := range slices.Sorted(maps.Keys(routes)) {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				seen := &arrivals{byID: map[string]map[string]int{}}
				text := "identities: {anonymous: allow}\nroutes: {r: {retries: 3, timeout: 2s, " + routes[name] + "}}\n"
				if strings.Contains(text, "scheduler:") {
					text += "limits: {slots: {unit: concurrency, limit: 2}}\nschedulers: {s: {limits: [slots]}}"
				}
				r := newFixture(t, text, hosts{"one": seen.at("one", respond), "two": seen.at("two", respond)})
				test(t, r, seen, 1+strings.Count(routes[name], "//two"))
			})
		})
	}
}

// On an http route, a request that is not idempotent arrives once after any 5xx, and after a 429 unless
// a scheduler queues it again. Others still fail over after an overload.
func TestOnlyIdempotentRequestsAreResentAfter5xx(t *testing.T) {
	respond := func(w http.ResponseWriter, r *http.Request) {
		status, _ := strconv.Atoi(r.Header.Get("X-Status"))
		w.WriteHeader(status)
	}
	forEachRetryPath(t, respond, func(t *testing.T, r *fixture, seen *arrivals, servers int) {
		for _, c := range []struct {
			method, key string
			resentAfter []int
		}{
			{"POST", "", nil},
			{"PATCH", "", nil},
			{"LOCK", "", nil},
			{"PUT", "", []int{429, 503, 529}},
			{"DELETE", "", []int{429, 503, 529}},
			{"GET", "", []int{429, 500, 502, 503, 529}},
			{"POST", "7", []int{429, 500, 502, 503, 529}},
		} {
			for _, status := range []int{429, 500, 502, 503, 504, 529} {
				id := fmt.Sprintf("%s with the key %q after %d", c.method, c.key, status)
				res, _ := r.do(c.method, "/", "order", "X-Id", id, "X-Status", strconv.Itoa(status), "Idempotency-Key", c.key)
				n, _ := seen.of(id)
				isRequeued := status == http.StatusTooManyRequests && r.gateway.Policy().Routes[0].Scheduler != nil
				if isSafe := isRequeued || slices.Contains(c.resentAfter, status); res.StatusCode != status || !isSafe && n != 1 ||
					isSafe && servers > 1 && n < 2 {
					t.Errorf("%s: got %d after %d attempts", id, res.StatusCode, n)
				}
			}
		}
	})
}

// After a timeout, a GET tries each other server once, and a POST none.
func TestTimeoutIsNeverRetriedAtTheSameServer(t *testing.T) {
	hang := func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }
	forEachRetryPath(t, hang, func(t *testing.T, r *fixture, seen *arrivals, servers int) {
		for _, method := range []string{"GET", "POST"} {
			began, want := time.Now(), map[string]int{"GET": servers, "POST": 1}[method]
			res, _ := r.do(method, "/", "", "X-Id", method)
			total, most := seen.of(method)
			if took := time.Since(began); res.StatusCode != http.StatusGatewayTimeout || total != want || most != 1 ||
				took > time.Duration(2*want+1)*time.Second {
				t.Errorf("%s: got %d after %v and %d attempts, %d of them at one server; want 504 after %d",
					method, res.StatusCode, took, total, most, want)
			}
		}
	})
}

// A request that times out at one server and is rejected by the other returns to the queue, but not to the first.
func TestRequeuedRequestAvoidsServerThatTimedOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		seen := &arrivals{byID: map[string]map[string]int{}}
		r := newFixture(t, `
identities: {anonymous: allow}
limits: {slots: {unit: concurrency, limit: 2}}
schedulers: {s: {limits: [slots]}}
routes: {r: {scheduler: s, retries: 3, timeout: 2s, upstreams: ["http://slow", "http://full"], `+ownCredential+`}}`, hosts{
			"slow": seen.at("slow", func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }),
			"full": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTooManyRequests) }),
		})
		res, _ := r.do("GET", "/", "", "X-Id", "1")
		if n, _ := seen.of("1"); n != 1 || res.StatusCode != http.StatusTooManyRequests {
			t.Errorf("got %d after %d attempts at the slow server, want 429 after one", res.StatusCode, n)
		}
	})
}
