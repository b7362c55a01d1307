package cluster

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A forwarded request has two timeouts: Wait for a silent peer, and MaxWait for a slow but live
// one. An undecided check is rejected because no holder confirmed it in time, not because of its
// limit.

// A check waits PeerWait for a silent holder and 0.5 s for a slow one, within its deadline.
func TestForwardTimeouts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const wait = 50 * time.Millisecond
		for _, tt := range []struct{ deadline, wait, most time.Duration }{
			{time.Minute, wait, timing.MoveWait},
			{400 * time.Millisecond, wait, 350 * time.Millisecond},
			{40 * time.Millisecond, 35 * time.Millisecond, 35 * time.Millisecond},
		} {
			n, s, r := scriptedNode(t, func(to ring.Member, req *protocol.Request) error {
				if req.Wait != tt.wait || req.MaxWait != tt.most {
					t.Errorf("with %v left the peer was given Wait %v and Most %v, want %v and %v",
						tt.deadline, req.Wait, req.MaxWait, tt.wait, tt.most)
				}
				return respondAllowed(req, to)
			})
			ctx, cancel := context.WithTimeout(context.Background(), tt.deadline)
			if _, err := n.Check(ctx, r); err != nil {
				t.Errorf("Check: %v", err)
			}
			if _, err := n.CheckAll(ctx, []bucket.Request{r}); err != nil {
				t.Errorf("CheckAll: %v", err)
			}
			cancel()
			if len(s.recipients) != 2 {
				t.Errorf("%d requests, want 2", len(s.recipients))
			}
		}
	})
}

func TestSlowRedirectLeavesNextHopFullTimeout(t *testing.T) {
	for _, takes := range []time.Duration{200 * time.Millisecond, 480 * time.Millisecond, timing.MoveWait} {
		synctest.Test(t, func(t *testing.T) {
			n, s, r := scriptedNode(t, func(to ring.Member, req *protocol.Request) error {
				if to == "c" {
					if req.Wait != 50*time.Millisecond || req.MaxWait != timing.MoveWait {
						t.Errorf("after %v the next one was given Wait %v and Most %v, want 50ms and %v",
							takes, req.Wait, req.MaxWait, timing.MoveWait)
					}
					return respondAllowed(req, to)
				}
				time.Sleep(takes)
				req.Response = protocol.Response{Status: protocol.NotHolder, Holder: "c", Term: 9}
				return nil
			})
			r.OnLost = bucket.Allow
			if d, err := n.Check(context.Background(), r); err != nil || d.Degraded || len(s.recipients) != 2 {
				t.Errorf("first response after %v: Check = %+v, %v after contacting %v, want the response of c",
					takes, d, err, s.recipients)
			}
		})
	}
}

// A check backs off, and is undecided after HolderWait or just before its deadline. RetryAfter is
// always a second.
func TestUndecided(t *testing.T) {
	for _, tt := range []struct{ deadline, took time.Duration }{{time.Hour, 5 * time.Second}, {time.Second, 875 * time.Millisecond}} {
		for _, rule := range []bucket.OnLost{bucket.Share, bucket.Deny} {
			synctest.Test(t, func(t *testing.T) {
				n, s, r := scriptedNode(t, func(to ring.Member, req *protocol.Request) error {
					req.Response = protocol.Response{Status: protocol.NotHolder, Holder: to, Term: 9}
					return nil
				})
				r.Limit, r.OnLost = limitOf(t, "10/d"), rule
				ctx, cancel := context.WithTimeout(context.Background(), tt.deadline)
				defer cancel()
				began := time.Now()
				d, err := n.Check(ctx, r)
				want := bucket.Decision{Degraded: true, Undecided: true, Source: bucket.FromDegraded, RetryAfter: time.Second, Node: "a"}
				if took := time.Since(began); err != nil || d != want || took != tt.took {
					t.Errorf("%v within %v: %+v, %v after %v, want %+v after %v", rule, tt.deadline, d, err, took, want, tt.took)
				}
				if asks := s.requestCount(); asks > 75 {
					t.Errorf("%d requests in %v, want 75 at most", asks, tt.took)
				}
			})
		}
	}
}

// Backoffs grow to most of a second, but must not use up the end of HolderWait.
func TestHolderArrivesJustBeforeDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var began time.Time
		n, _, r := scriptedNode(t, func(to ring.Member, req *protocol.Request) error {
			if time.Since(began) < timing.HolderWait-2*timing.PeerWait {
				req.Response = protocol.Response{Status: protocol.NotHolder, Holder: to, Term: 9}
				return nil
			}
			return respondAllowed(req, to)
		})
		r.OnLost = bucket.Deny
		for range 10 { // backoffs are random
			began = time.Now()
			if d, err := n.Check(t.Context(), r); err != nil || !d.Allowed {
				t.Fatalf("Check = %+v, %v after %v, want it allowed", d, err, time.Since(began))
			}
		}
	})
}

// A check waits for a partition that moves. After half a second on_lost may admit it.
func TestMovingPartition(t *testing.T) {
	const arrives = 800 * time.Millisecond
	for _, tt := range []struct {
		rule        bucket.OnLost
		least, most time.Duration
	}{{bucket.Allow, timing.MoveWait, timing.MoveWait}, {bucket.Deny, arrives, arrives + 2*maxBackoffStep}} {
		synctest.Test(t, func(t *testing.T) {
			var began time.Time
			n, _, r := scriptedNode(t, func(to ring.Member, req *protocol.Request) error {
				switch {
				case to == "b":
					req.Response = protocol.Response{Status: protocol.NotHolder, Holder: "c", Term: 9}
				case time.Since(began) < arrives:
					req.Response = protocol.Response{Status: protocol.NotHolder, Term: 8}
				default:
					return respondAllowed(req, to)
				}
				return nil
			})
			began, r.OnLost = time.Now(), tt.rule
			d, err := n.Check(context.Background(), r)
			if took := time.Since(began); err != nil || !d.Allowed || d.Degraded != (tt.rule == bucket.Allow) ||
				took < tt.least || took > tt.most {
				t.Errorf("%v: %+v, %v after %v, want it allowed after %v to %v", tt.rule, d, err, took, tt.least, tt.most)
			}
		})
	}
}

func TestWaitingIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _, r := scriptedNode(t, func(_ ring.Member, req *protocol.Request) error { req.Unsent = true; return protocol.ErrPeerSilent })
		n.peers.Waiters().Count.Store(maxWaiting - 1)
		go func() { _, _ = n.Check(t.Context(), r) }()
		synctest.Wait()
		began := time.Now()
		if d, err := n.Check(t.Context(), r); err != nil || !d.Undecided || time.Since(began) > 0 {
			t.Errorf("Check = %+v, %v after %v, want it undecided immediately", d, err, time.Since(began))
		}
		time.Sleep(6 * time.Second)
		if got := n.peers.Waiters().Count.Load(); got != maxWaiting-1 {
			t.Errorf("%d checks count as waiting after both have ended, want %d", got, maxWaiting-1)
		}
	})
}

func TestRetriesSlowDownWithRoundTrips(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, s, r := scriptedNode(t, func(to ring.Member, req *protocol.Request) error { return respondNotHolder(req, to) })
		n.peers.SetSlowRoundTrip(2500 * time.Millisecond)
		if d, err := n.Check(t.Context(), r); err != nil || !d.Undecided || s.requestCount() > 16 {
			t.Errorf("Check = %+v, %v after %d requests; want it undecided after at most 16", d, err, s.requestCount())
		}
	})
}
