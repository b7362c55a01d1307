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
	"github.com/noriahq/noria/cluster/clustertest/bubble"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/ring"
)

// denies answers the ask by denying all of its checks.
func denies(a *Ask, by ring.Member, wait time.Duration) error {
	a.Answer = Answer{Status: Decided, Holder: by, Term: 3}
	for i := range a.Checks {
		a.Checks[i].Decision = bucket.Decision{RetryAfter: wait, ResetAfter: time.Second}
	}
	return nil
}

// A node repeats a denial until its RetryAfter has passed, for requests with the same cost or more. It does not repeat it for a
// request that the holder might allow.
func TestDenialRepeated(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n, s, r := scriptedNode(t, func(to ring.Member, a *Ask) error { return denies(a, to, 100*time.Millisecond) })
		r.Limit, r.Cost = bucket.Limit{Tokens: 10, Per: time.Second, Burst: 10}, 2
		ask := func(change func(*bucket.Request)) (d bucket.Decision, asked bool) {
			t.Helper()
			r, before := r, s.asks()
			change(&r)
			d, err := n.Check(t.Context(), r)
			if err != nil || d.Allowed {
				t.Fatalf("Check: %+v, %v, want it denied", d, err)
			}
			return d, s.asks() > before
		}
		same := func(*bucket.Request) {}
		if d, asked := ask(same); !asked || d.Source != bucket.FromHolder {
			t.Fatalf("first: %+v, asked %v", d, asked)
		}
		time.Sleep(30 * time.Millisecond)
		want := bucket.Decision{Source: bucket.FromDenial, RetryAfter: 70 * time.Millisecond, ResetAfter: 970 * time.Millisecond, Node: "b"}
		if d, asked := ask(same); asked || d != want {
			t.Errorf("again: %+v, asked %v, want %+v", d, asked, want)
		}
		if d, asked := ask(func(r *bucket.Request) { r.Cost = 5 }); asked || d.RetryAfter != 370*time.Millisecond {
			t.Errorf("for more: %+v, asked %v, want it after 370ms, not asked", d, asked)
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
			if _, asked := ask(is.change); !asked {
				t.Errorf("%s: the holder was not asked", is.what)
			}
		}
		ask(same) // a denial with another limit has replaced the first one
		time.Sleep(99 * time.Millisecond)
		if _, asked := ask(same); asked {
			t.Error("the holder was asked before RetryAfter had passed")
		}
		time.Sleep(time.Millisecond)
		if _, asked := ask(same); !asked {
			t.Error("the holder was not asked once RetryAfter had passed")
		}
		if got := n.Status().Repeated; got != 3 {
			t.Errorf("Status: %d repeated, want 3", got)
		}
	})
}

// If a denial never expires, the node still asks the holder again after a while.
func TestDenialsBounded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n, s, r := scriptedNode(t, func(to ring.Member, a *Ask) error { return denies(a, to, bucket.Never) })
		for range 2 {
			if d, err := n.Check(t.Context(), r); err != nil || d.RetryAfter != bucket.Never {
				t.Fatalf("Check: %+v, %v, want it denied for ever", d, err)
			}
		}
		if s.asks() != 1 {
			t.Errorf("the holder was asked %d times, want once", s.asks())
		}
		time.Sleep(timing.MaxRepeat)
		n.Check(t.Context(), r)
		if s.asks() != 2 {
			t.Errorf("the holder was asked %d times after %v, want twice", s.asks(), timing.MaxRepeat)
		}
	})
}

// When a denial has expired, one caller asks the holder. If it is denied, so are all callers that wait. If it is allowed, the
// next one asks.
func TestDenialOneAsks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var asked, tokens atomic.Int64
		n, _, r := scriptedNode(t, func(to ring.Member, a *Ask) error {
			asked.Add(1)
			time.Sleep(5 * time.Millisecond)
			left := tokens.Add(-1)
			if left < 0 {
				return denies(a, to, 100*time.Millisecond)
			}
			decided(a, to)
			a.Checks[0].Decision.Remaining = left
			return nil
		})
		r.Limit = bucket.Limit{Burst: 100} // an allowed answer for a quota says nothing about the next denial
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
				t.Errorf("with %d tokens: asked %d times for 50, want at most %d", there, asked.Load(), most)
			}
			time.Sleep(200 * time.Millisecond)
		}
	})
}

// If the caller that asks goes away, the next one can ask.
func TestDenialTurnPasses(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n, s, r := scriptedNode(t, func(to ring.Member, a *Ask) error { return denies(a, to, 100*time.Millisecond) })
		n.Check(t.Context(), r)
		time.Sleep(100 * time.Millisecond)
		_, _, turn := n.denials.Repeat(t.Context(), ring.Hash(r.Key), &r, n.self.now()+bucket.Instant(time.Second), false)
		if turn == nil {
			t.Fatal("there is no turn, though no caller asks")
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
		n.denials.PassTurn(turn)
		first, second := <-got, <-got
		if first.Allowed || second.Allowed || s.asks() > 3 {
			t.Errorf("%+v and %+v after %d asks, want two denials", first, second, s.asks())
		}
	})
}

// A caller waits no longer for another caller's answer than it would for a silent holder, so that it still gets an answer in
// time.
func TestDenialWaitEnds(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n, s, r := scriptedNode(t, func(to ring.Member, a *Ask) error { return denies(a, to, 100*time.Millisecond) })
		n.Check(t.Context(), r)
		time.Sleep(100 * time.Millisecond)
		if _, _, turn := n.denials.Repeat(t.Context(), ring.Hash(r.Key), &r, n.self.now()+bucket.Instant(time.Second), false); turn == nil {
			t.Fatal("there is no turn, though no caller asks") // the test keeps this turn and never passes it on
		}
		for _, most := range []time.Duration{n.self.config.PeerWait, 20 * time.Millisecond} {
			ctx, cancel := context.WithTimeout(t.Context(), most)
			began := time.Now()
			if d, err := n.Check(ctx, r); err != nil || d.Allowed || time.Since(began) >= most {
				t.Errorf("%+v, %v after %v, want an answer before %v", d, err, time.Since(began), most)
			}
			cancel()
		}
		if s.asks() != 2 { // one ask before the loop, and one by the first caller in it; the second gets the cached answer
			t.Errorf("the holder was asked %d times, want 2", s.asks())
		}
	})
}

// When tokens are given back, cached denials are dropped, and so are those in answers that are on their way.
func TestDenialForgotten(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var n *Node
		forget := func(r bucket.Request) {
			asks := []Ask{{Op: OpForget, Wait: time.Second, Checks: []Check{{Request: bucket.Request{Key: r.Key}}}}}
			n.Answer("b", asks)
			if asks[0].Answer.Status != Decided {
				t.Errorf("OpForget: %+v", asks[0].Answer)
			}
		}
		meanwhile := false
		n, s, r := scriptedNode(t, func(to ring.Member, a *Ask) error {
			if meanwhile {
				forget(a.Checks[0].Request)
			}
			return denies(a, to, time.Second)
		})
		for i, want := range []int{1, 1, 2, 3, 4, 4} {
			meanwhile = i == 3 || i == 2
			switch {
			case i == 2:
				forget(r)
			}
			time.Sleep(time.Millisecond)
			n.Check(t.Context(), r)
			if s.asks() != want {
				t.Errorf("check %d: the holder was asked %d times, want %d", i, s.asks(), want)
			}
		}
	})
}

// When tokens are given back to a key, the holder informs all nodes if it has denied the key to one of them. Otherwise it informs
// no node.
func TestRefundIsTold(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var told []string
		n, _, r := scriptedNode(t, func(to ring.Member, a *Ask) error {
			if a.Op == OpForget {
				told = append(told, string(to)+" "+a.Checks[0].Request.Key)
			}
			return decided(a, to)
		})
		r.Limit = bucket.Limit{Burst: 10}
		keys := map[bool]string{}
		for i := 0; len(keys) < 2; i++ {
			if place, err := n.Where(fmt.Sprint("own", i)); err == nil && place.Holder == "a" {
				keys[len(keys) == 0] = fmt.Sprint("own", i)
			}
		}
		answer := func(from ring.Member, op Op, hold uint64, cost int64, key string) bucket.Decision {
			t.Helper()
			r.Key, r.Cost = key, cost
			p := n.peers.View().Table.Partition(ring.Hash(r.Key))
			asks := []Ask{{Op: op, Hold: hold, Wait: time.Second, Checks: []Check{{Partition: p, Request: r}}}}
			n.Answer(from, asks)
			if asks[0].Answer.Status != Decided {
				t.Fatalf("%+v", asks[0].Answer)
			}
			synctest.Wait()
			return asks[0].Checks[0].Decision
		}
		hold := uint64(0)
		for _, key := range keys {
			hold++
			answer("b", OpTake, hold, 8, key)
			if key == keys[true] {
				if d := answer("c", OpTake, 0, 8, key); d.Allowed {
					t.Fatalf("%+v, want it denied", d)
				}
			}
			answer("b", OpRefund, hold, 8, key)
		}
		slices.Sort(told)
		k := keys[true]
		if want := []string{"b " + k, "c " + k, "d " + k, "e " + k}; !slices.Equal(told, want) {
			t.Errorf("told %q, want %q", told, want)
		}
	})
}
