package cluster_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Status.Wanted counts partitions assigned to a node but not yet held. Fence is how long a node
// serves without a quorum, and store.HoldFor how long a charge can be rolled back.

// checkSteadily checks a new key at each interval, round-robin, until stop is called.
func checkSteadily(t *testing.T, every time.Duration, nodes ...*cluster.Node) (stop func() (longest time.Duration, degraded int)) {
	t.Helper()
	var (
		checks   sync.WaitGroup
		mu       sync.Mutex
		longest  time.Duration // guarded by mu
		degraded int           // guarded by mu
	)
	quota := limit(t, "quota 100")
	ctx, cancel := context.WithCancel(t.Context())
	checks.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			checks.Go(func() {
				began := time.Now()
				d, err := nodes[i%len(nodes)].Check(t.Context(), bucket.Request{Key: fmt.Sprint("user", i), Limit: quota, Cost: 1})
				mu.Lock()
				defer mu.Unlock()
				longest = max(longest, time.Since(began))
				if err != nil || d.Degraded {
					degraded++
				}
			})
			time.Sleep(every)
		}
	})
	return func() (time.Duration, int) {
		cancel()
		checks.Wait()
		return longest, degraded
	}
}

// In-flight replication to a restarted node does not keep it from regaining its partitions.
func TestQuickRestartWithSlowResponses(t *testing.T) {
	testtier.Slow(t)
	for _, down := range []time.Duration{0, 300 * time.Millisecond, time.Second} {
		t.Run(down.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				longWait := func(c *cluster.Config) { c.PeerWait = time.Second }
				c := clustertest.StartWith(t, clustertest.Setup{Config: longWait}, "c", "d", "a", "b")
				stop := checkSteadily(t, 2*time.Millisecond, c.Node("c"), c.Node("d"))
				if err := c.Node("b").Leave(t.Context()); err != nil {
					t.Fatal(err)
				}
				c.Kill("b")
				c.Kill("a")
				c.Net.SetLatency(60 * time.Millisecond)
				time.Sleep(down)
				c.Launch("a")
				time.Sleep(8 * time.Second)
				s := c.Node("a").Status()
				longest, _ := stop()
				if !s.Ready || s.Wanted > 0 || longest > 3*time.Second {
					t.Errorf("after 8 s a lacks %d partitions, and a check has waited for %v; want none, and at most 3 s",
						s.Wanted, longest)
				}
			})
		})
	}
}

func TestReadyWaitsWhileHandoffProgresses(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		slow := func(c *cluster.Config) { c.MoveRate, c.Ring.Partitions = 1<<20, 1<<15 } // 1,024 partitions a second
		c := clustertest.StartWith(t, clustertest.Setup{Config: slow}, "a")
		began := time.Now()
		c.Launch("b")
		<-c.Node("b").Ready()
		if took, s := time.Since(began), c.Node("b").Status(); s.Wanted > 0 || took < 12*time.Second {
			t.Errorf("b is ready after %v and lacks %d partitions, want at least 12 s and none", took, s.Wanted)
		}
	})
}

// With seven holders, most targets must fetch the lost partitions from an heir.
func TestCrashOfOneInSeven(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, names(7)...)
		c.Net.SetLatency(time.Millisecond)
		var living []*cluster.Node
		for _, name := range names(6) {
			living = append(living, c.Node(name))
		}
		stop := checkSteadily(t, time.Millisecond, living...)
		time.Sleep(2 * time.Second)
		key, l := c.KeyAt("n06", "key"), limit(t, "quota 10")
		c.Kill("n06")
		for _, n := range living { // make all nodes notice the crash immediately
			go func() { _, _ = n.Peek(t.Context(), key, l) }()
		}
		time.Sleep(300 * time.Millisecond)
		longest, degraded := stop()
		if longest > 200*time.Millisecond || degraded > 0 {
			t.Errorf("a check waited for %v, and %d were degraded; want at most 200ms, and none", longest, degraded)
		}
	})
}

// Idle holders notice a crash only with their next heartbeat. Failover still takes less than half a second.
func TestCrashAmongIdleHolders(t *testing.T) {
	testtier.Slow(t)
	for phase := time.Duration(0); phase < 250*time.Millisecond; phase += 50 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			c := clustertest.Start(t, names(5)...)
			c.Net.SetLatency(time.Millisecond)
			r := bucket.Request{Key: c.KeyAt("n04", "key"), Limit: limit(t, "quota 10"), Cost: 1}
			time.Sleep(5*time.Second + phase)
			c.Kill("n04")
			began := time.Now()
			if d, err := c.Node("n00").Check(t.Context(), r); err != nil || !d.Allowed || d.Degraded ||
				time.Since(began) >= 500*time.Millisecond {
				t.Errorf("after %v: %+v, %v", time.Since(began), d, err)
			}
		})
	}
}

// A holder crashes after it has replicated a sync charge, and before its response arrives. The
// check is charged once if the failover ends within store.HoldFor. With a request ID, the failover
// may take longer.
func TestSlowFailoverChargesOnce(t *testing.T) {
	testtier.Slow(t)
	for _, tc := range []struct {
		stall time.Duration // of the third node, without which there is no quorum
		id    string
	}{{0, ""}, {6 * time.Second, ""}, {12 * time.Second, "1"}} {
		t.Run(tc.stall.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				longWait := func(c *cluster.Config) { c.HolderWait, c.Fence = 30*time.Second, 20*time.Second }
				c := clustertest.StartWith(t, clustertest.Setup{Config: longWait}, "a", "b", "c")
				time.Sleep(time.Second) // until the heir has all replicas
				c.Net.SetLatency(10 * time.Millisecond)
				time.AfterFunc(25*time.Millisecond, func() {
					c.Kill("a")
					c.Freeze("c")
					time.Sleep(tc.stall)
					c.Thaw("c")
				})
				r := bucket.Request{
					Key: c.KeyAt("a", "key"), Limit: limit(t, "quota 5"), Cost: 1, ID: tc.id, Durability: bucket.Sync, OnLost: bucket.Deny,
				}
				if d, err := c.Node("b").Check(t.Context(), r); err != nil || !d.Allowed || d.Node == "a" {
					t.Fatalf("%+v, %v; want it allowed by the next holder", d, err)
				}
				time.Sleep(2 * store.HoldFor)
				if d, err := c.Node("b").Peek(t.Context(), r.Key, r.Limit); err != nil || d.Remaining != 4 {
					t.Errorf("%+v, %v; want 4 tokens left", d, err)
				}
			})
		})
	}
}
