package peer_test

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// A hold is a charge (take) that a multi-limit, or joint, check rolls back if another of its limits
// denies. Held tokens may thus return, so a request that needs them waits for the outcome.

// A multi-limit check holds 6 of 10 tokens while its other holder stalls. A request for 8 waits for
// the outcome; one for 11 is denied immediately.
func TestHeldTokensAreNotSpent(t *testing.T) {
	testtier.Slow(t)
	for _, holder := range []string{"a", "b"} {
		for _, origin := range []string{"a", "b", "d"} {
			for _, isRefunded := range []bool{true, false} {
				t.Run(fmt.Sprintf("held by %s, checked at %s, refunded %v", holder, origin, isRefunded), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) { checkWithHeldTokens(t, holder, origin, isRefunded) })
				})
			}
		}
	}
}

func checkWithHeldTokens(t *testing.T, holder, origin string, isRefunded bool) {
	c := clustertest.StartWith(t, overGRPC, "a", "b", "c", "d")
	quota := parseLimit(t, "quota 20")
	first := bucket.Request{Key: c.KeyAt(holder, "first"), Limit: quota, Cost: 10, Durability: bucket.Async} // sync would hold these too
	second := bucket.Request{Key: c.KeyAt("c", "second"), Limit: quota, Cost: 15, Durability: bucket.Async}
	decide(t, c.Node(holder), []bucket.Request{first})
	if isRefunded {
		decide(t, c.Node("c"), []bucket.Request{second})
	}
	c.Freeze("c")
	a, joint := c.Node("a"), make(chan bucket.Decision)
	first.Cost = 6
	go func(reqs []bucket.Request) { joint <- decide(t, a, reqs) }([]bucket.Request{first, second})
	time.Sleep(100 * time.Millisecond)
	time.AfterFunc(300*time.Millisecond, func() { c.Thaw("c") })

	began := time.Now()
	first.Cost = 11
	if d := decide(t, c.Node(origin), []bucket.Request{first}); d.Allowed || d.Degraded || time.Since(began) > 0 {
		t.Errorf("11 tokens: %+v after %v, want a denial immediately", d, time.Since(began))
	}
	first.Cost = 8
	d := decide(t, c.Node(origin), []bucket.Request{first})
	if took := time.Since(began); d.Allowed != isRefunded || d.Degraded || took < 300*time.Millisecond || took > time.Second {
		t.Errorf("8 tokens: %+v after %v, want allowed %v once the other check has ended", d, took, isRefunded)
	}
	if d := <-joint; d.Allowed == isRefunded {
		t.Errorf("the check of two limits: %+v, want allowed %v", d, !isRefunded)
	}
}

// A delayingTransport holds back one key's requests until released.
type delayingTransport struct {
	protocol.Transport
	key      *string
	released <-chan struct{}
}

func (d delayingTransport) Peer(id ring.Member, addr string) protocol.Peer {
	return delayingPeer{d.Transport.Peer(id, addr), d}
}

type delayingPeer struct {
	protocol.Peer
	of delayingTransport
}

func (p delayingPeer) Send(req *protocol.Request) {
	if len(req.Checks) == 0 || req.Op != protocol.OpTake || req.Checks[0].Request.Key != *p.of.key {
		p.Peer.Send(req)
		return
	}
	go func() {
		<-p.of.released
		p.Peer.Send(req)
	}()
}

// Waiting for held tokens survives a handoff.
func TestHeldTokensMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var delayed string
		released := make(chan struct{})
		c := clustertest.StartWith(t, clustertest.Setup{Transport: func(n *clustertest.Net, host string) protocol.Transport {
			return delayingTransport{overGRPC.Transport(n, host), &delayed, released}
		}}, "a", "b", "c")
		quota, a := parseLimit(t, "quota 20"), c.Node("a")
		first, second := bucket.Request{
			Key: c.KeyAt("b", "first"), Limit: quota, Cost: 15,
		}, bucket.Request{Key: c.KeyAt("c", "second"), Limit: quota, Cost: 15}
		decide(t, c.Node("c"), []bucket.Request{second})
		delayed = second.Key
		joint := make(chan bucket.Decision)
		go func() { joint <- decide(t, a, []bucket.Request{first, second}) }()
		time.Sleep(10 * time.Millisecond)
		c.Leave("b")
		time.AfterFunc(300*time.Millisecond, func() { close(released) })
		if d := decide(t, c.Node("c"), []bucket.Request{first}); !d.Allowed || d.Degraded {
			t.Errorf("%+v, want it allowed once the other check is denied", d)
		}
		if d := <-joint; d.Allowed {
			t.Errorf("the check of two limits: %+v, want it denied", d)
		}
	})
}

// Two checks each get the last token of one key, and lack that of the other key. One of them is allowed.
func TestChecksThatHoldEachOthersTokens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.StartWith(t, overGRPC, "a", "b", "c")
		c.Net.SetLatency(time.Millisecond)
		for round := range 20 {
			var reqs []bucket.Request
			for _, at := range []string{"a", "b"} { // a local sync take precedes remote responses
				reqs = append(reqs, bucket.Request{
					Key: c.KeyAt(at, fmt.Sprint(round)), Limit: parseLimit(t, "quota 1"), Cost: 1, Durability: bucket.Sync,
				})
			}
			var both sync.WaitGroup
			var allowed atomic.Int64
			for _, at := range []string{"a", "b"} {
				n := c.Node(at)
				both.Go(func() {
					if d := decide(t, n, reqs); d.Degraded {
						t.Errorf("round %d at %s: %+v", round, at, d)
					} else if d.Allowed {
						allowed.Add(1)
					}
				})
			}
			both.Wait()
			if allowed.Load() != 1 {
				t.Errorf("round %d: %d checks were allowed, want 1", round, allowed.Load())
			}
		}
	})
}

// Checks that are denied on another key keep taking tokens of a shared quota for a moment. The
// other callers get all of it.
func TestDeniedChecksTakeNothingFromOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.StartWith(t, overGRPC, "a", "b", "c")
		c.Net.SetLatency(time.Millisecond)
		shared := bucket.Request{Key: c.KeyAt("b", "team"), Limit: parseLimit(t, "quota 30"), Cost: 1}
		spent := bucket.Request{Key: c.KeyAt("c", "spent"), Limit: parseLimit(t, "quota 1"), Cost: 1}
		decide(t, c.Node("c"), []bucket.Request{spent})
		var all sync.WaitGroup
		var isOver atomic.Bool
		for i := range 6 {
			n := c.Node(c.Names()[i%2])
			all.Go(func() {
				for try := 0; !isOver.Load(); try++ {
					r := spent
					r.ID = fmt.Sprint(i, "/", try) // a request with an ID gets no cached denial
					decide(t, n, []bucket.Request{shared, r})
					time.Sleep(5 * time.Millisecond)
				}
			})
		}
		for i := range 31 {
			if d := decide(t, c.Node(c.Names()[i%3]), []bucket.Request{shared}); d.Allowed != (i < 30) || d.Degraded {
				t.Errorf("request %d of a quota of 30: %+v", i+1, d)
			}
		}
		isOver.Store(true)
		all.Wait()
	})
}

// A hot key beyond its limit always has tokens under open holds. Its denials still come within a few round trips.
func TestDenialsOfHotKeyEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.StartWith(t, overGRPC, "a", "b", "c")
		c.Net.SetLatency(time.Millisecond)
		hot := bucket.Request{Key: c.KeyAt("b", "all"), Limit: parseLimit(t, "500/s burst 5"), Cost: 1}
		var all sync.WaitGroup
		took := make([]time.Duration, 2000)
		for i := range took {
			n, user := c.Node(c.Names()[i%3]), bucket.Request{Key: fmt.Sprint("user ", i), Limit: parseLimit(t, "100/m"), Cost: 1}
			all.Go(func() {
				began := time.Now()
				if d := decide(t, n, []bucket.Request{hot, user}); d.Degraded {
					t.Errorf("%+v, want the holder's response", d)
				}
				took[i] = time.Since(began)
			})
			time.Sleep(time.Millisecond)
		}
		all.Wait()
		slices.Sort(took)
		if took[1800] > 20*time.Millisecond {
			t.Errorf("nine checks in ten took up to %v, want ten round trips at most", took[1800])
		}
	})
}
