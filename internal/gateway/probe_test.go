package gateway_test

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// A probedServer is an upstream whose health checks and calls have separate outcomes.
type probedServer struct {
	mu          sync.Mutex
	check, call int           // statuses
	takes       time.Duration // of a call
	poison      int           // the status of calls with the ID "poison"

	arrived, served []string // IDs
	running, peak   int
}

func (s *probedServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.URL.Path == "/up" {
		w.WriteHeader(s.check)
		return
	}
	id, status, takes := r.Header.Get("X-Id"), s.call, s.takes
	if id == "poison" {
		status = s.poison
	}
	s.arrived = append(s.arrived, id)
	s.running++
	s.peak = max(s.peak, s.running)
	s.mu.Unlock()
	select {
	case <-time.After(takes):
	case <-r.Context().Done():
	}
	s.mu.Lock()
	s.running--
	if status == http.StatusOK {
		s.served = append(s.served, id)
	}
	w.WriteHeader(status)
}

func (s *probedServer) set(check, call int, takes time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.check, s.call, s.takes = check, call, takes
}

// take returns the calls that have arrived since the last take, and how many ran concurrently.
func (s *probedServer) take() (arrived []string, peak int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	arrived, peak = s.arrived, s.peak
	s.arrived, s.peak = nil, s.running
	return arrived, peak
}

const (
	oneProbedUpstream = `kind: openai, upstreams: ["http://one"]`
	quickCall         = 100 * time.Millisecond
)

// newProbedFixture returns a gateway without retries, whose first health checks have ended.
func newProbedFixture(t *testing.T, slots int, route string, up hosts) *fixture {
	t.Helper()
	r := newFixture(t, probedPolicy(slots, route), up)
	time.Sleep(quickCall)
	return r
}

func probedPolicy(slots int, route string) string {
	return fmt.Sprintf(`
identities: {anonymous: allow}
limits: {slots: {unit: concurrency, limit: %d}}
schedulers: {s: {limits: [slots], tenant: header.x-user}}
routes: {r: {scheduler: s, retries: 0, queue: {wait: 20s}, health: {path: /up, interval: 1s}, %s}}`, slots, route)
}

func (r *fixture) chatAs(user, id string) (status int) {
	res, _ := r.do("POST", "/v1/chat/completions", chatBody, "X-User", user, "X-Id", id)
	return res.StatusCode
}

// startChats sends n calls of one user in the order of their IDs. wait counts their statuses.
func (r *fixture) startChats(n int) (wait func() map[int]int) {
	statuses := make(chan int, n)
	for i := range n {
		go func() { statuses <- r.chatAs("ann", strconv.Itoa(i)) }()
		time.Sleep(time.Millisecond)
	}
	return func() map[int]int {
		counts := map[int]int{}
		for range n {
			counts[<-statuses]++
		}
		return counts
	}
}

// A wrong health check costs one probe. Then the upstream gets all slots.
func TestSuccessfulProbeRestoresConcurrency(t *testing.T) {
	for _, check := range []int{401, 404, 500} {
		synctest.Test(t, func(t *testing.T) {
			up := &probedServer{check: check, call: 200, takes: 2 * time.Second}
			wait := newProbedFixture(t, 4, oneProbedUpstream, hosts{"one": up}).startChats(9)
			time.Sleep(time.Second)
			if arrived, _ := up.take(); len(arrived) != 1 {
				t.Errorf("checks get %d: calls %v have arrived, want one probe", check, arrived)
			}
			got := wait()
			if _, peak := up.take(); got[200] != 9 || peak != 4 {
				t.Errorf("checks get %d: statuses %v with %d concurrent calls, want all served, 4 at a time", check, got, peak)
			}
		})
	}
}

// During an outage, spaced probes go out one at a time. They fail no request, even without retries.
func TestFailedProbeKeepsItsPlace(t *testing.T) {
	for _, status := range []int{500, 502, 503, 529} {
		for _, checkAfterward := range []int{200, 404} {
			synctest.Test(t, func(t *testing.T) {
				up := &probedServer{check: 503, call: status, takes: quickCall}
				wait := newProbedFixture(t, 3, `kind: openai, upstreams: ["http://one", "http://two"]`, hosts{"one": up, "two": up}).
					startChats(6)
				time.Sleep(10 * time.Second)
				if probes, peak := up.take(); peak != 1 || len(probes) < 4 || len(probes) > 12 {
					t.Errorf("after %d: probes %v, %d at a time; want 2 to 6 per upstream, one at a time", status, probes, peak)
				}
				up.set(checkAfterward, 200, quickCall)
				if got := wait(); got[200] != 6 {
					t.Errorf("after %d: statuses %v, want all served", status, got)
				}
			})
		}
	}
	synctest.Test(t, func(t *testing.T) {
		up := &probedServer{check: 404, call: 503, takes: quickCall}
		wait := newProbedFixture(t, 1, oneProbedUpstream, hosts{"one": up}).startChats(4)
		time.Sleep(5 * time.Second)
		up.set(404, 200, time.Second)
		wait()
		if want := []string{"0", "1", "2", "3"}; !slices.Equal(up.served, want) {
			t.Errorf("served %v after the attempts %v, want %v", up.served, up.arrived, want)
		}
	})
}

// A probe that may have run is not resent. The requests behind it keep waiting.
func TestUnsafeProbeIsSentOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		up := &probedServer{check: 503, call: 503}
		wait := newProbedFixture(t, 4, `upstreams: ["http://one"], `+ownCredential, hosts{"one": up}).startChats(20)
		time.Sleep(3 * time.Second)
		up.set(200, 200, 0)
		got := wait()
		if arrived, _ := up.take(); len(arrived) != 20 || got[503] > 3 || got[200]+got[503] != 20 {
			t.Errorf("statuses %v after the attempts %v, want one attempt each, and at most 3 failures", got, arrived)
		}
	})
}

// An upstream that served despite its check is probed again after it fails.
func TestOutageUnderWrongHealthCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		up := &probedServer{check: 404, call: 200}
		r := newProbedFixture(t, 4, oneProbedUpstream, hosts{"one": up})
		r.chatAs("ann", "first")
		up.set(404, 503, quickCall)
		r.chatAs("bob", "second")
		wait := r.startChats(6)
		time.Sleep(5 * time.Second)
		up.set(404, 200, 0)
		if got := wait(); got[200] != 6 {
			t.Errorf("statuses %v, want all served", got)
		}
	})
}

func TestPoisonedProbeBlocksNobody(t *testing.T) {
	for status, next := range map[int]string{400: "ann", 500: "ann", 502: "ann", 503: "bob"} {
		synctest.Test(t, func(t *testing.T) {
			up := &probedServer{check: 404, call: 200, poison: status, takes: quickCall}
			r := newProbedFixture(t, 4, oneProbedUpstream, hosts{"one": up})
			var poisoned sync.WaitGroup
			poisoned.Go(func() { r.chatAs("ann", "poison") })
			time.Sleep(time.Millisecond)
			began := time.Now()
			if got := r.chatAs(next, "good"); got != 200 || time.Since(began) > 5*time.Second {
				t.Errorf("behind a call that gets %d: got %d after %v", status, got, time.Since(began))
			}
			poisoned.Wait()
		})
	}
}

func TestProbeWithoutResponse(t *testing.T) {
	t.Run("its client leaves", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			up := &probedServer{check: 503, call: 200, takes: time.Hour}
			r := newProbedFixture(t, 4, `upstreams: ["http://one"]`, hosts{"one": up})
			r.abandonAfter(time.Second, "/", "")
			up.set(503, 200, 0)
			began := time.Now()
			if got := r.chatAs("bob", "next"); got != 200 || time.Since(began) > 2*time.Second {
				t.Errorf("the next request got %d after %v", got, time.Since(began))
			}
		})
	})
	t.Run("the upstream hangs", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			up := &probedServer{check: 503, call: 200, takes: time.Hour}
			got := newProbedFixture(t, 4, oneProbedUpstream+", timeout: 30s", hosts{"one": up}).startChats(4)()
			if arrived, _ := up.take(); len(arrived) != 1 || got[504] != 1 || got[503] != 3 {
				t.Errorf("statuses %v after the attempts %v, want 504 for one probe, and 503 for the others", got, arrived)
			}
		})
	})
	t.Run("calls outlast the wait", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			up := &probedServer{check: 404, call: 200, takes: 40 * time.Second}
			if got := newProbedFixture(t, 4, oneProbedUpstream, hosts{"one": up}).startChats(4)(); got[200] != 4 {
				t.Errorf("statuses %v, want all served", got)
			}
		})
	})
}

// A request that another limit denies at its turn does not keep the right to probe.
func TestDeniedRequestIsNoProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		up := &probedServer{check: 503, call: 400, takes: quickCall}
		r := newFixture(t, strings.Replace(probedPolicy(4, oneProbedUpstream+", limits: [once]"),
			"limits: {", "limits: {once: {key: header.x-user, limit: quota 2}, ", 1), hosts{"one": up})
		time.Sleep(quickCall)
		var all sync.WaitGroup
		for range 4 {
			all.Go(func() { r.chatAs("ann", "hers") })
		}
		all.Wait()
		up.set(503, 200, 0)
		if got := r.chatAs("bob", "his"); got != 200 {
			t.Errorf("got %d, want 200", got)
		}
	})
}

// Only a request without a healthy upstream of its own probes.
func TestProbesConcernEligibleUpstreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failing, passing := &probedServer{check: 404, call: 200}, &probedServer{check: 200, call: 200}
		r := newProbedFixture(t, 4, `kind: openai, upstreams: [{url: "http://one"}, {url: "http://two", models: [m], priority: 2}]`,
			hosts{"one": failing, "two": passing})
		other := strings.Replace(chatBody, `"m"`, `"other"`, 1)
		if res, body := r.do("POST", "/v1/chat/completions", other, "X-User", "ann"); res.StatusCode != http.StatusOK {
			t.Errorf("a model of the failing upstream: %d %s", res.StatusCode, body)
		}
		got := r.startChats(4)()
		if arrived, _ := passing.take(); got[200] != 4 || len(arrived) != 4 {
			t.Errorf("statuses %v, and the healthy upstream got %v; want all", got, arrived)
		}
	})
}

// Probes from a gateway that is cut off pause no other gateway, and wait for the link.
func TestProbesAreLocalToGateway(t *testing.T) {
	policy := strings.Replace(serversPolicy, `, "http://second"`, "", 1)
	withAccounts(t, "one link is broken", policy, func(t *testing.T, c *accountCluster) {
		c.first.unreachableFrom.Store(new("a"))
		time.Sleep(2 * time.Second)
		wait := c.gateways[0].startChats(3)
		for range 12 {
			began := time.Now()
			if got := c.gateways[1].chatAs("bob", ""); got != 200 || time.Since(began) > 50*time.Millisecond {
				t.Errorf("another gateway: got %d after %v", got, time.Since(began))
			}
			time.Sleep(410 * time.Millisecond)
		}
		c.first.unreachableFrom.Store(nil)
		if got := wait(); got[200] != 3 {
			t.Errorf("statuses %v, want all served", got)
		}
	})
}

// Under a wrong health path, requests that the application rejects do not hold up the queue.
func TestRejectedProbesBlockNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &probedServer{check: http.StatusNotFound, call: http.StatusNotFound, takes: quickCall}
		r := newProbedFixture(t, 4, oneProbedUpstream, hosts{"one": s})
		began := time.Now()
		if got := r.startChats(20)(); got[http.StatusNotFound] != 20 || time.Since(began) > 2*time.Second {
			t.Errorf("got %v after %v, want the upstream's 404 for all within 2s", got, time.Since(began))
		}
	})
}
