package peer_test

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/peer"
)

// overGRPC runs the real transport on an in-memory network.
var overGRPC = clustertest.Setup{Transport: func(n *clustertest.Net, host string) protocol.Transport {
	return &lazyTransport{net: n, host: host}
}}

// A lazyTransport binds its simulated address in Listen.
type lazyTransport struct {
	net  *clustertest.Net
	host string
	*peer.Transport

	dialed func(from, to string) // called for each connection, unless nil
}

// Listen implements protocol.Transport.
func (l *lazyTransport) Listen() (string, error) {
	listener, err := l.net.Listen(net.JoinHostPort(l.host, "7947"))
	if err != nil {
		return "", err
	}
	l.Transport, err = peer.New(peer.Config{Listener: listener, Dialer: func(ctx context.Context, addr string) (net.Conn, error) {
		if to, _, err := net.SplitHostPort(addr); err == nil && l.dialed != nil {
			l.dialed(l.host, to)
		}
		return l.net.Dial(ctx, l.host, addr)
	}})
	if err != nil {
		return "", err
	}
	return l.Transport.Listen()
}

func names(n int) []string {
	all := make([]string, n)
	for i := range all {
		all[i] = fmt.Sprintf("n%02d", i)
	}
	return all
}

func parseLimit(t *testing.T, s string) bucket.Limit {
	t.Helper()
	l, err := bucket.ParseLimit(s)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func TestClusterEnforcesLimitsExactly(t *testing.T) {
	testtier.Slow(t)
	sizes := []int{3, 10, 30}
	if raceEnabled {
		sizes = sizes[:2] // 30 nodes have no code path that 10 do not have
	}
	for _, size := range sizes {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.StartWith(t, overGRPC, names(size)...)
				for _, key := range []string{"a", "user:42"} {
					if got := spendConcurrently(t, c, key, parseLimit(t, "quota 100"), 1000); got != 100 {
						t.Errorf("%d of 1000 checks of %q allowed, want 100", got, key)
					}
				}
			})
		})
	}
}

// spendConcurrently spreads checks over all nodes and returns how many were allowed.
func spendConcurrently(t *testing.T, c *clustertest.Cluster, key string, l bucket.Limit, times int) int64 {
	t.Helper()
	var allowed atomic.Int64
	var wg sync.WaitGroup
	all := c.Names()
	for i := range times {
		n := c.Node(all[i%len(all)])
		wg.Go(func() {
			d, err := n.Check(context.Background(), bucket.Request{Key: key, Limit: l, Cost: 1, Durability: bucket.Async})
			if err != nil || d.Degraded {
				t.Errorf("Check(%q) = %+v, %v, want a response from the holder", key, d, err)
			}
			if d.Allowed {
				allowed.Add(1)
			}
		})
	}
	wg.Wait()
	return allowed.Load()
}

func TestClusterCheckAllRefundsOnDenial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.StartWith(t, overGRPC, "a", "b", "c")
		reqs := []bucket.Request{{Key: c.KeyAt("c", "scarce"), Limit: parseLimit(t, "quota 30"), Cost: 1}}
		for _, at := range c.Names() {
			reqs = append(reqs, bucket.Request{Key: c.KeyAt(at, "plenty"), Limit: parseLimit(t, "quota 1000"), Cost: 1})
		}
		var allowed atomic.Int64
		var wg sync.WaitGroup
		for i := range 200 {
			n := c.Node(c.Names()[i%3])
			wg.Go(func() {
				ds, err := n.CheckAll(context.Background(), reqs)
				if err != nil {
					t.Error(err)
				}
				if ds.Allowed() {
					allowed.Add(1)
				}
			})
		}
		wg.Wait()
		if got := allowed.Load(); got != 30 {
			t.Errorf("%d of 200 all-or-nothing checks allowed, want 30", got)
		}
		for _, r := range reqs[1:] {
			if d, err := c.Node("b").Peek(context.Background(), r.Key, r.Limit); err != nil || d.Remaining != 970 {
				t.Errorf("Peek(%q) = %+v, %v, want 970 remaining", r.Key, d, err)
			}
		}
	})
}

// A stalled holder costs PeerWait once; later checks degrade immediately.
func TestClusterFrozenHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.StartWith(t, overGRPC, "a", "b", "c")
		r := bucket.Request{Key: c.KeyAt("b", "key"), Limit: parseLimit(t, "100/s"), Cost: 1, OnLost: bucket.Allow}
		check := func() (bucket.Decision, time.Duration) {
			began := time.Now()
			d, err := c.Node("a").Check(context.Background(), r)
			if err != nil {
				t.Fatal(err)
			}
			return d, time.Since(began)
		}
		if d, _ := check(); d.Degraded {
			t.Fatalf("Check before the freeze = %+v, want a response from the holder", d)
		}
		c.Freeze("b")
		if d, took := check(); !d.Degraded || took < 40*time.Millisecond || took > 60*time.Millisecond {
			t.Errorf("first Check of a frozen holder = %+v after %v, want it degraded after 50ms", d, took)
		}
		waited := time.Duration(0)
		for range 100 {
			d, took := check()
			waited += took
			if !d.Degraded {
				t.Errorf("Check of a frozen holder = %+v, want it degraded", d)
			}
		}
		if waited > 60*time.Millisecond {
			t.Errorf("100 more checks waited %v together, want at most one probe's 50ms", waited)
		}
		c.Thaw("b")
		time.Sleep(time.Second)
		check() // probes the holder
		time.Sleep(time.Second)
		if d, _ := check(); d.Degraded {
			t.Errorf("Check after the thaw = %+v, want a response from the holder", d)
		}
	})
}

func TestClusterFailoverAndRejoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.StartWith(t, overGRPC, names(5)...)
		key := c.KeyAt("n03", "key")
		c.Kill("n03")
		c.Settle()
		if got := spendConcurrently(t, c, key, parseLimit(t, "quota 10"), 50); got != 10 {
			t.Errorf("%d allowed after the holder's death, want 10", got)
		}
		c.Add("n03")
		if at := c.Holder(key); at != "n03" {
			t.Errorf("after its return %s holds the key, want n03", at)
		}
		if got := spendConcurrently(t, c, key, parseLimit(t, "quota 10"), 50); got != 0 {
			t.Errorf("%d more allowed after the holder's return, want none: it was handed the bucket", got)
		}
		if got := spendConcurrently(t, c, c.KeyAt("n03", "fresh"), parseLimit(t, "quota 10"), 50); got != 10 {
			t.Errorf("%d of a fresh key allowed after the holder's return, want 10", got)
		}
	})
}

// While some of a holder's sync checks wait for a failed heir, those for its other keys pass them.
// The waiting ones are admitted after the failover, and all are charged once.
func TestSyncChecksPassThoseOfFailedHeir(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.StartWith(t, overGRPC, "a", "b", "c")
		time.Sleep(2 * time.Second) // for the replicas
		n, byHeir := c.Node("a"), map[string]bucket.Request{}
		for i := 0; len(byHeir) < 2; i++ {
			key := c.KeyAt("b", fmt.Sprint("budget", i))
			place, _ := n.Locate(key)
			byHeir[string(place.Heir)] = bucket.Request{Key: key, Limit: bucket.Limit{Burst: 100}, Cost: 1, Durability: bucket.Sync}
		}
		c.Freeze("c")
		const rounds = 50
		var callers sync.WaitGroup
		for range rounds {
			for heir, r := range byHeir {
				callers.Go(func() {
					began := time.Now()
					d, err := n.Check(t.Context(), r)
					took := time.Since(began)
					if err != nil || !d.Allowed || d.Degraded || (took < 50*time.Millisecond) != (heir == "a") {
						t.Errorf("a key with the heir %s: %+v, %v after %v", heir, d, err, took)
					}
				})
			}
			time.Sleep(7 * time.Millisecond)
		}
		callers.Wait()
		for heir, r := range byHeir {
			if d, err := n.Check(t.Context(), r); err != nil || d.Remaining != r.Limit.Burst-rounds-1 {
				t.Errorf("a key with the heir %s has %d tokens left (%v), expected %d", heir, d.Remaining, err, r.Limit.Burst-rounds-1)
			}
		}
		c.Thaw("c")
	})
}
