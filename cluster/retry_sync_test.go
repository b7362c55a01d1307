package cluster_test

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// budgetCalls makes calls under ample budgets, and expects holders to admit them all.
type budgetCalls struct {
	t     *testing.T
	c     *clustertest.Cluster
	keys  []string // one at each holder
	limit bucket.Limit
	rule  bucket.OnLost

	wg    sync.WaitGroup
	ids   atomic.Int64
	spent [3]atomic.Int64 // of each key
}

// call charges the keys atomically. With reserves, it reserves 10 tokens and settles 1.
func (b *budgetCalls) call(at string, reserves bool, keys ...int) {
	var reqs []bucket.Request
	var ends []bucket.Settlement
	for _, k := range keys {
		r := bucket.Request{Key: b.keys[k], Limit: b.limit, Cost: 1, Durability: bucket.Sync, OnLost: b.rule}
		if reserves {
			r.Cost, r.ID, r.Reserve = 10, fmt.Sprint(b.ids.Add(1)), time.Minute
			ends = append(ends, bucket.Settlement{Key: r.Key, ID: r.ID, Cost: 1})
		}
		reqs = append(reqs, r)
	}
	began := time.Now()
	ds, err := b.c.Node(at).CheckAll(b.t.Context(), reqs)
	for _, d := range ds {
		if !d.Allowed || d.Degraded {
			err = fmt.Errorf("decision %+v", d)
		}
	}
	if err == nil && reserves {
		_, err = b.c.Node(at).Settle(b.t.Context(), ends...)
	}
	if err != nil {
		b.t.Errorf("at %s, keys %v, reserves %t, after %v: %v", at, keys, reserves, time.Since(began), err)
		return
	}
	for _, k := range keys {
		b.spent[k].Add(1)
	}
}

// run starts every kind of call at each node, every 200 ms.
func (b *budgetCalls) run(d time.Duration, nodes ...string) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
		for _, at := range nodes {
			for _, keys := range [][]int{{0}, {1}, {2}, {0, 1, 2}} {
				b.wg.Go(func() { b.call(at, false, keys...) })
				b.wg.Go(func() { b.call(at, true, keys...) })
			}
		}
	}
}

// A stalled or killed holder or heir only delays calls, and each is charged once.
func TestSlowHolderRejectsNoSyncCall(t *testing.T) {
	testtier.Long(t)
	stall := func(d time.Duration) func(*budgetCalls) {
		return func(b *budgetCalls) {
			b.c.Freeze("b")
			defer b.c.Thaw("b")
			b.wg.Go(func() { b.run(d, "a", "g") })
			time.Sleep(d)
		}
	}
	for name, fault := range map[string]func(*budgetCalls){
		"100ms": stall(100 * time.Millisecond), "300ms": stall(300 * time.Millisecond), "900ms": stall(900 * time.Millisecond),
		"killed":    func(b *budgetCalls) { b.c.Kill("b") },
		"replaced":  func(b *budgetCalls) { b.c.Kill("b"); b.c.Launch("d") },
		"restarted": func(b *budgetCalls) { b.c.Kill("b"); b.c.Launch("b") },
		"host lost": func(b *budgetCalls) { b.c.Freeze("b"); b.run(4*time.Second, "a", "g"); b.c.Kill("b") },
	} {
		for _, rule := range []bucket.OnLost{bucket.Share, bucket.Deny} {
			t.Run(fmt.Sprint(name, " ", rule), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := clustertest.StartWith(t, roles(), "a", "b", "c", "g")
					c.Net.SetLatency(time.Millisecond)
					b := &budgetCalls{t: t, c: c, limit: limit(t, "quota 1000000 per month from day 15"), rule: rule}
					b.keys = []string{c.KeyAt("a", "user"), c.KeyAt("b", "team"), c.KeyAt("c", "all")}
					time.Sleep(time.Second) // until the heirs have all replicas
					b.run(100*time.Millisecond, "a", "g")
					fault(b)
					b.run(time.Second, "a", "g")
					b.wg.Wait()
					time.Sleep(15 * time.Second) // until all refunds have arrived
					for k, key := range b.keys {
						d, err := c.Node("a").Peek(t.Context(), key, b.limit)
						if got, want := b.limit.Burst-d.Remaining, b.spent[k].Load(); err != nil || got != want {
							t.Errorf("%s has spent %d (%v), want %d", key, got, err, want)
						}
					}
				})
			})
		}
	}
}
