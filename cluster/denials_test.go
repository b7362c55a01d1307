package cluster

import (
	"context"
	"fmt"
	"slices"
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

// OpInvalidateDenials invalidates a key's cached denial, and Request.Hold is the ID by
// which OpRefund rolls back an OpTake. Status.Repeated counts cached denials served.

func respondDenied(req *protocol.Request, by ring.Member, wait time.Duration) error {
	req.Response = protocol.Response{Status: protocol.Decided, Holder: by, Term: 3}
	for i := range req.Checks {
		req.Checks[i].Decision = bucket.Decision{RetryAfter: wait, ResetAfter: time.Second}
	}
	return nil
}

// A denial is cached until RetryAfter, but only for requests that the holder could not allow.
func TestDenialIsCached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, s, r := scriptedNode(t, func(to ring.Member, req *protocol.Request) error { return respondDenied(req, to, 100*time.Millisecond) })
		r.Limit, r.Cost = bucket.Limit{Tokens: 10, Per: time.Second, Burst: 10}, 2
		check := func(change func(*bucket.Request)) (d bucket.Decision, forwarded bool) {
			t.Helper()
			r, before := r, s.requestCount()
			change(&r)
			d, err := n.Check(t.Context(), r)
			if err != nil || d.Allowed {
				t.Fatalf("Check: %+v, %v, want it denied", d, err)
			}
			return d, s.requestCount() > before
		}
		same := func(*bucket.Request) {}
		if d, asked := check(same); !asked || d.Source != bucket.FromHolder {
			t.Fatalf("first: %+v, called %v", d, asked)
		}
		time.Sleep(30 * time.Millisecond)
		want := bucket.Decision{Source: bucket.FromDenial, RetryAfter: 70 * time.Millisecond, ResetAfter: 970 * time.Millisecond, Node: "b"}
		if d, asked := check(same); asked || d != want {
			t.Errorf("again: %+v, called %v, want %+v", d, asked, want)
		}
		if d, asked := check(func(r *bucket.Request) { r.Cost = 5 }); asked || d.RetryAfter != 370*time.Millisecond {
			t.Errorf("for more: %+v, called %v, want it after 370ms, not called", d, asked)
		}
		for _, is := range []struct {
			what   string
			change func(*bucket.Request)
		}{
			{"less", func(r *bucket.Request) { r.Cost = 1 }},
			{"an id", func(r *bucket.Request) { r.ID = "id" }},
			{"nothing", func(r *bucket.Request) { r.Cost = 0 }},
			{"another limit", func(r *bucket.Request) { r.Limit.Burst++ }},
		} {
			if _, asked := check(is.change); !asked {
				t.Errorf("%s: the holder was not called", is.what)
			}
		}
		check(same) // a denial with another limit has replaced the first one
		time.Sleep(99 * time.Millisecond)
		if _, asked := check(same); asked {
			t.Error("the holder was called before RetryAfter had passed")
		}
		time.Sleep(time.Millisecond)
		if _, asked := check(same); !asked {
			t.Error("the holder was not called once RetryAfter had passed")
		}
		if got := n.Status().Repeated; got != 3 {
			t.Errorf("Status: %d repeated, want 3", got)
		}
	})
}

func TestPermanentDenialExpiresFromCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, s, r := scriptedNode(t, func(to ring.Member, req *protocol.Request) error { return respondDenied(req, to, bucket.Never) })
		for range 2 {
			if d, err := n.Check(t.Context(), r); err != nil || d.RetryAfter != bucket.Never {
				t.Fatalf("Check: %+v, %v, want it denied for ever", d, err)
			}
		}
		if s.requestCount() != 1 {
			t.Errorf("the holder was called %d times, want once", s.requestCount())
		}
		time.Sleep(timing.MaxDenialTTL)
		n.Check(t.Context(), r)
		if s.requestCount() != 2 {
			t.Errorf("the holder was called %d times after %v, want twice", s.requestCount(), timing.MaxDenialTTL)
		}
	})
}

// One caller refreshes an expired denial. A new denial applies to all waiters; otherwise the next
// one refreshes.
func TestDenialRefreshIsSingleFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var asked, tokens atomic.Int64
		n, _, r := scriptedNode(t, func(to ring.Member, req *protocol.Request) error {
			asked.Add(1)
			time.Sleep(5 * time.Millisecond)
			left := tokens.Add(-1)
			if left < 0 {
				return respondDenied(req, to, 100*time.Millisecond)
			}
			respondAllowed(req, to)
			req.Checks[0].Decision.Remaining = left
			return nil
		})
		r.Limit = bucket.Limit{Burst: 100} // a quota's admission predicts no denial
		n.Check(t.Context(), r)
		time.Sleep(200 * time.Millisecond)
		for _, there := range []int{0, 1, 3, 50} {
			asked.Store(0)
			tokens.Store(int64(there))
			allowed := make(chan bool, 50)
			var all sync.WaitGroup
			for range 50 {
				all.Go(func() {
					d, err := n.Check(t.Context(), r)
					if err != nil {
						t.Error(err)
					}
					allowed <- d.Allowed
				})
			}
			all.Wait()
			close(allowed)
			got := 0
			for is := range allowed {
				if is {
					got++
				}
			}
			if got != there {
				t.Errorf("with %d tokens: %d allowed", there, got)
			}
			if most := there + 3; there < 50 && int(asked.Load()) > most {
				t.Errorf("with %d tokens: called %d times for 50, want at most %d", there, asked.Load(), most)
			}
			time.Sleep(200 * time.Millisecond)
		}
	})
}

func TestAbandonedRefreshPassesToNextCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, s, r := scriptedNode(t, func(to ring.Member, req *protocol.Request) error { return respondDenied(req, to, 100*time.Millisecond) })
		n.Check(t.Context(), r)
		time.Sleep(100 * time.Millisecond)
		_, _, expired := n.denials.Deny(t.Context(), ring.Hash(r.Key), &r, n.self.now()+bucket.Instant(time.Second), false)
		if expired == nil {
			t.Fatal("the first caller does not get to refresh")
		}
		got := make(chan bucket.Decision, 2)
		for range 2 {
			go func() {
				d, _ := n.Check(t.Context(), r)
				got <- d
			}()
		}
		gone, cancel := context.WithCancel(t.Context())
		go n.Check(gone, r)
		synctest.Wait()
		cancel()
		n.denials.PassRefresh(expired)
		first, second := <-got, <-got
		if first.Allowed || second.Allowed || s.requestCount() > 3 {
			t.Errorf("%+v and %+v after %d requests, want two denials", first, second, s.requestCount())
		}
	})
}

func TestWaitForRefreshTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, s, r := scriptedNode(t, func(to ring.Member, req *protocol.Request) error { return respondDenied(req, to, 100*time.Millisecond) })
		n.Check(t.Context(), r)
		time.Sleep(100 * time.Millisecond)
		if _, _, expired := n.denials.Deny(t.Context(), ring.Hash(r.Key), &r, n.self.now()+bucket.Instant(time.Second),
			false); expired == nil {
			t.Fatal("the first caller does not get to refresh") // this refresh never completes
		}
		for _, most := range []time.Duration{n.self.config.PeerWait, 20 * time.Millisecond} {
			ctx, cancel := context.WithTimeout(t.Context(), most)
			began := time.Now()
			if d, err := n.Check(ctx, r); err != nil || d.Allowed || time.Since(began) >= most {
				t.Errorf("%+v, %v after %v, want a response before %v", d, err, time.Since(began), most)
			}
			cancel()
		}
		if s.requestCount() != 2 { // the second caller in the loop hits the cache
			t.Errorf("the holder was called %d times, want 2", s.requestCount())
		}
	})
}

func TestInvalidationDropsCachedAndInFlightDenials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var n *Node
		forget := func(r bucket.Request) {
			reqs := []protocol.Request{{Op: protocol.OpInvalidateDenials, Wait: time.Second, Checks: []protocol.Check{{Request: bucket.Request{Key: r.Key}}}}}
			n.Handle("b", reqs)
			if reqs[0].Response.Status != protocol.Decided {
				t.Errorf("OpForget: %+v", reqs[0].Response)
			}
		}
		meanwhile := false
		n, s, r := scriptedNode(t, func(to ring.Member, req *protocol.Request) error {
			if meanwhile {
				forget(req.Checks[0].Request)
			}
			return respondDenied(req, to, time.Second)
		})
		for i, want := range []int{1, 1, 2, 3, 4, 4} {
			meanwhile = i == 3 || i == 2
			switch {
			case i == 2:
				forget(r)
			}
			time.Sleep(time.Millisecond)
			n.Check(t.Context(), r)
			if s.requestCount() != want {
				t.Errorf("check %d: the holder was called %d times, want %d", i, s.requestCount(), want)
			}
		}
	})
}

func TestRefundInvalidatesOnlyDeniedKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var notified []string
		n, _, r := scriptedNode(t, func(to ring.Member, req *protocol.Request) error {
			if req.Op == protocol.OpInvalidateDenials {
				notified = append(notified, string(to)+" "+req.Checks[0].Request.Key)
			}
			return respondAllowed(req, to)
		})
		r.Limit = bucket.Limit{Burst: 10}
		keys := map[bool]string{}
		for i := 0; len(keys) < 2; i++ {
			if place, err := n.Locate(fmt.Sprint("own", i)); err == nil && place.Holder == "a" {
				keys[len(keys) == 0] = fmt.Sprint("own", i)
			}
		}
		serve := func(from ring.Member, op protocol.Op, hold uint64, cost int64, key string) bucket.Decision {
			t.Helper()
			r.Key, r.Cost = key, cost
			p := n.peers.View().Table.Partition(ring.Hash(r.Key))
			reqs := []protocol.Request{{Op: op, Hold: hold, Wait: time.Second, Checks: []protocol.Check{{Partition: p, Request: r}}}}
			n.Handle(from, reqs)
			if reqs[0].Response.Status != protocol.Decided {
				t.Fatalf("%+v", reqs[0].Response)
			}
			synctest.Wait()
			return reqs[0].Checks[0].Decision
		}
		hold := uint64(0)
		for _, key := range keys {
			hold++
			serve("b", protocol.OpTake, hold, 8, key)
			if key == keys[true] {
				if d := serve("c", protocol.OpTake, 0, 8, key); d.Allowed {
					t.Fatalf("%+v, want it denied", d)
				}
			}
			serve("b", protocol.OpRefund, hold, 8, key)
		}
		slices.Sort(notified)
		k := keys[true]
		if want := []string{"b " + k, "c " + k, "d " + k, "e " + k}; !slices.Equal(notified, want) {
			t.Errorf("notified %q, want %q", notified, want)
		}
	})
}
