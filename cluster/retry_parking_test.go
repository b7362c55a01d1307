package cluster

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A check is parked when its holder keeps responding NotHolder: it waits without sending requests,
// while another check retries as a probe.

// requestsAtB returns count copies of r with different keys, all of which n routes to b.
func requestsAtB(n *Node, r bucket.Request, count int) (all []bucket.Request) {
	for i := 0; len(all) < count; i++ {
		r.Key = fmt.Sprint("waiting/", i)
		if place, err := n.Locate(r.Key); err == nil && place.Holder == "b" {
			all = append(all, r)
		}
	}
	return all
}

// checkEvery starts a check of each request, one per interval, and returns when all have ended.
func checkEvery(t *testing.T, n *Node, interval time.Duration, all []bucket.Request, onEnd func(bucket.Decision)) {
	t.Helper()
	var checks sync.WaitGroup
	for _, r := range all {
		checks.Go(func() {
			d, err := n.Check(t.Context(), r)
			if err != nil {
				t.Errorf("Check: %v", err)
			}
			onEnd(d)
		})
		time.Sleep(interval)
	}
	checks.Wait()
}

func respondNotHolder(req *protocol.Request, to ring.Member) error {
	req.Response = protocol.Response{Status: protocol.NotHolder, Holder: to, Term: 9}
	return nil
}

// Each check sends its first request, one before OnLost applies, and one before it gives up.
func TestWaitingChecksShareOneProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const count = 500
		n, s, r := scriptedNode(t, func(to ring.Member, req *protocol.Request) error { return respondNotHolder(req, to) })
		began := time.Now()
		checkEvery(t, n, 4*time.Millisecond, requestsAtB(n, r, count), func(d bucket.Decision) {
			if !d.Undecided {
				t.Errorf("Check = %+v, want it undecided", d)
			}
		})
		probes := int(time.Since(began) / timing.Tick)
		if got, most := s.requestCount(), 4*count+probes; got > most {
			t.Errorf("%d waiting checks sent %d requests, want at most %d", count, got, most)
		}
	})
}

func TestProbeReleasesParkedChecks(t *testing.T) {
	for name, successor := range map[string]ring.Member{"the holder resumes": "b", "another takes over": "c"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var recovers time.Time
				n, _, r := scriptedNode(t, func(to ring.Member, req *protocol.Request) error {
					switch {
					case time.Now().Before(recovers):
						return respondNotHolder(req, to)
					case to != successor:
						req.Response = protocol.Response{Status: protocol.NotHolder, Holder: successor, Term: 10}
						return nil
					}
					return respondAllowed(req, to)
				})
				recovers = time.Now().Add(2 * time.Second)
				checkEvery(t, n, 5*time.Millisecond, requestsAtB(n, r, 398), func(d bucket.Decision) {
					if late := time.Since(recovers); !d.Allowed || d.Degraded || late > 3*timing.Tick {
						t.Errorf("Check = %+v, %v after the recovery, want it allowed within three ticks", d, late)
					}
				})
			})
		})
	}
}

// Probes for partitions that stay unavailable must not make a check miss its own.
func TestParkedCheckRetriesBeforeGivingUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lucky string
		var arrives time.Time
		n, _, r := scriptedNode(t, func(to ring.Member, req *protocol.Request) error {
			if req.Checks[0].Request.Key == lucky && time.Now().After(arrives) {
				return respondAllowed(req, to)
			}
			return respondNotHolder(req, to)
		})
		all := requestsAtB(n, r, 300)
		lucky, arrives = all[0].Key, time.Now().Add(4*time.Second)
		var allowed atomic.Int64
		checkEvery(t, n, 15*time.Millisecond, all, func(d bucket.Decision) {
			if d.Allowed {
				allowed.Add(1)
			}
		})
		if allowed.Load() != 1 {
			t.Errorf("%d checks were allowed, want the one whose partition arrived", allowed.Load())
		}
	})
}

// A holder forgets which partitions are awaited when its view changes.
func TestParkedChecksRetryAfterViewChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const count = 200
		var changes time.Time
		var mu sync.Mutex
		awaited := map[string]bool{} // guarded by mu
		n, _, r := scriptedNode(t, func(to ring.Member, req *protocol.Request) error {
			_ = respondNotHolder(req, to)
			if since := time.Since(changes); since > 0 {
				req.Response.Epoch = 1
				mu.Lock()
				defer mu.Unlock()
				if since < 4*maxBackoffStep {
					awaited[req.Checks[0].Request.Key] = true
				}
			}
			return nil
		})
		changes = time.Now().Add(2 * time.Second)
		checkEvery(t, n, 5*time.Millisecond, requestsAtB(n, r, count), func(bucket.Decision) {})
		if len(awaited) != count {
			t.Errorf("the holder heard of %d waiting checks within two backoffs, want %d", len(awaited), count)
		}
	})
}
