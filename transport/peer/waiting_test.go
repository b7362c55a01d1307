package peer_test

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Checks wait for a slow holder or a failover. One that times out is Undecided: rejected without a
// verdict on its limit. A node that knows it has no quorum applies on_lost immediately.

// A caller is one request shape.
type caller struct {
	name string
	keys int
	edit func(r *bucket.Request)
}

func callers() []caller {
	return []caller{
		{"one limit", 1, func(*bucket.Request) {}},
		{"on_lost deny", 1, func(r *bucket.Request) { r.OnLost = bucket.Deny }},
		{"sync", 1, func(r *bucket.Request) { r.Durability = bucket.Sync }},
		{"three limits", 3, func(*bucket.Request) {}},
		{"three limits, sync", 3, func(r *bucket.Request) { r.Durability = bucket.Sync }},
	}
}

// spendWholeQuotas exhausts quotas while disturb runs, and verifies that no token is double-charged
// or forgotten.
func spendWholeQuotas(t *testing.T, nodes []*cluster.Node, disturb func()) {
	t.Helper()
	const tokens = 24
	quota := parseLimit(t, fmt.Sprint("quota ", tokens, " per year"))
	var all sync.WaitGroup
	for _, c := range callers() {
		for user := range 12 {
			reqs := make([]bucket.Request, c.keys)
			for i := range reqs {
				reqs[i] = bucket.Request{Key: fmt.Sprint(c.name, "/", user, "/", i), Limit: quota, Cost: 1}
				c.edit(&reqs[i])
			}
			all.Go(func() {
				for i := range tokens + 1 {
					time.Sleep(250*time.Millisecond + time.Duration(user)*time.Millisecond)
					d := decide(t, nodes[(user+i)%len(nodes)], reqs)
					if d.Allowed != (i < tokens) || d.Degraded {
						t.Errorf("%s, user %d, request %d of a quota of %d: %+v", c.name, user, i+1, tokens, d)
						return
					}
				}
			})
		}
	}
	disturb()
	all.Wait()
}

// decide returns the denying decision, or else the first.
func decide(t *testing.T, n *cluster.Node, reqs []bucket.Request) bucket.Decision {
	var err error
	ds := make(bucket.Decisions, 1)
	if len(reqs) == 1 {
		ds[0], err = n.Check(t.Context(), reqs[0])
	} else {
		ds, err = n.CheckAll(t.Context(), reqs)
	}
	if err != nil {
		t.Error(err)
		return bucket.Decision{}
	}
	return ds[max(ds.DeniedBy(), 0)]
}

// Periodic stalls delay checks but reject none.
func TestThrottledHolder(t *testing.T) {
	testtier.Slow(t)
	for _, pause := range []time.Duration{100 * time.Millisecond, 400 * time.Millisecond} {
		t.Run(pause.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.StartWith(t, overGRPC, "a", "b", "c")
				spendWholeQuotas(t, []*cluster.Node{c.Node("a"), c.Node("b"), c.Node("c")}, func() {
					for range 8 {
						time.Sleep(time.Second - pause)
						c.Freeze("c")
						time.Sleep(pause)
						c.Thaw("c")
					}
				})
			})
		})
	}
}

func TestCallersWaitForFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.StartWith(t, overGRPC, "a", "b", "c")
		time.Sleep(2 * time.Second)
		spendWholeQuotas(t, []*cluster.Node{c.Node("a"), c.Node("b")}, func() {
			time.Sleep(1200 * time.Millisecond) // between two rounds of requests, so that the heirs have all of them
			c.Cut("c")
		})
	})
}

// High latency needs no tuning, even when sync checks take over half a second.
func TestFarNodesAreNotSilent(t *testing.T) {
	testtier.Slow(t)
	for _, latency := range []time.Duration{40 * time.Millisecond, 55 * time.Millisecond} {
		t.Run(latency.String(), func(t *testing.T) { checkAtFarNodes(t, latency) })
	}
}

func checkAtFarNodes(t *testing.T, latency time.Duration) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.StartWith(t, overGRPC, "a", "b", "c", "d")
		c.Net.SetLatency(latency)
		time.Sleep(3 * time.Second)
		var all sync.WaitGroup
		var degraded atomic.Int64
		for i := range 400 {
			r := bucket.Request{Key: fmt.Sprint("user ", i), Limit: parseLimit(t, "100/m"), Cost: 1, OnLost: bucket.Allow}
			if i%3 == 0 {
				r.Durability = bucket.Sync
			}
			n := c.Node(c.Names()[i%4])
			all.Go(func() {
				if d := decide(t, n, []bucket.Request{r}); !d.Allowed || d.Degraded {
					degraded.Add(1)
				}
			})
			time.Sleep(7 * time.Millisecond)
		}
		all.Wait()
		if degraded.Load() > 0 {
			t.Errorf("%d of 400 checks were degraded", degraded.Load())
		}
	})
}

// A request admitted by a share (degraded mode) is charged once, even if it reaches the holder late.
func TestShareAndLateHolderChargeOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.StartWith(t, overGRPC, "a", "b", "c")
		l := parseLimit(t, "6/s burst 90") // a share has a token after half a second
		key, a := c.KeyAt("b", "key"), c.Node("a")
		began := time.Now()
		decide(t, a, []bucket.Request{{Key: key, Limit: l, Cost: 50}})
		c.Freeze("b")
		if d := decide(t, a, []bucket.Request{{Key: key, Limit: l, Cost: 1}}); !d.Allowed || !d.Degraded {
			t.Fatalf("%+v, want it allowed by the share", d)
		}
		c.Thaw("b")
		time.Sleep(2050*time.Millisecond - time.Since(began))
		if d, err := a.Peek(t.Context(), key, l); err != nil || d.Remaining != 90-51+12 {
			t.Errorf("%+v, %v; want 51 left after 2 s", d, err)
		}
	})
}

// A node waits only while it may still have quorum.
func TestMinorityDegradesImmediately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.StartWith(t, overGRPC, "a", "b", "c")
		r := bucket.Request{Key: c.KeyAt("b", "key"), Limit: parseLimit(t, "10/d"), Cost: 1}
		c.Cut("a")
		for _, most := range []time.Duration{2600 * time.Millisecond, 60 * time.Millisecond} {
			began := time.Now()
			d := decide(t, c.Node("a"), []bucket.Request{r})
			if took := time.Since(began); d.Allowed || !d.Degraded || d.Undecided || d.RetryAfter > time.Minute || took > most {
				t.Errorf("%+v after %v, want a denial by on_lost for a minute at most, within %v", d, took, most)
			}
		}
	})
}

// A stalled holder that resumes after a failover keeps its successor's settlements and resets.
func TestResumedHolderUndoesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.StartWith(t, overGRPC, "a", "b", "c")
		a, quota := c.Node("a"), parseLimit(t, "quota 100")
		settled, reset, kept := c.KeyAt("b", "settled"), c.KeyAt("b", "reset"), c.KeyAt("b", "kept")
		decide(t, a, []bucket.Request{{Key: settled, Limit: quota, Cost: 90, ID: "call", Reserve: time.Minute}})
		decide(t, a, []bucket.Request{{Key: reset, Limit: quota, Cost: 90}})
		decide(t, a, []bucket.Request{{Key: kept, Limit: quota, Cost: 90}})
		time.Sleep(2 * time.Second)
		c.Freeze("b")
		if _, err := a.Settle(t.Context(), bucket.Settlement{Key: settled, ID: "call", Cost: 3}); err != nil {
			t.Fatal(err)
		}
		if err := a.Reset(t.Context(), reset); err != nil {
			t.Fatal(err)
		}
		c.Thaw("b")
		time.Sleep(15 * time.Second)
		c.Settle()
		for key, want := range map[string]int64{settled: 97, reset: 100, kept: 10} {
			if d, err := a.Peek(t.Context(), key, quota); err != nil || d.Remaining != want || d.Node != "b" {
				t.Errorf("%s: %+v, %v; want %d left at b", key, d, err, want)
			}
		}
	})
}
