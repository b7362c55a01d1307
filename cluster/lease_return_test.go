package cluster_test

import (
	"context"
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

// A halfSpent is a leased key that is never full, so refill cannot hide lost tokens.
type halfSpent struct {
	t     *testing.T
	nodes *clustertest.Cluster
	key   string
	limit bucket.Limit
	began time.Time
	spent int64 // the test adds the cost of each admitted check
}

func spendHalf(t *testing.T, fleet *clustertest.Cluster, key string) *halfSpent {
	t.Helper()
	k := &halfSpent{t: t, nodes: fleet, key: key, limit: limit(t, "1000/s burst 1000000"), began: time.Now(), spent: 500_000}
	if d, err := fleet.Node(fleet.Holder(key)).Check(t.Context(),
		bucket.Request{Key: key, Limit: k.limit, Cost: k.spent}); err != nil || !d.Allowed {
		t.Fatalf("%+v, %v", d, err)
	}
	return k
}

// ideal returns the level of a bucket that lends nothing.
func (k *halfSpent) ideal() int64 {
	return k.limit.Burst - k.spent + time.Since(k.began).Milliseconds()
}

// lost returns the tokens missing without a matching check.
func (k *halfSpent) lost() int64 {
	k.t.Helper()
	d, err := k.nodes.Node(k.nodes.Holder(k.key)).Peek(k.t.Context(), k.key, k.limit)
	if err != nil || d.Degraded {
		k.t.Fatalf("%+v, %v", d, err)
	}
	return k.ideal() - d.Remaining
}

// Without a fault, leases lose no tokens.
func TestLeasesReturnAll(t *testing.T) {
	testtier.Long(t)
	testtier.SkipUnderRace(t)
	for _, c := range []struct {
		name         string
		keys, rounds int   // each round checks that many keys, and runs longer than the last
		cost         int64 // of each request
		others       int64 // the quota of one more key in each check
	}{
		{"one key", 1, 40, 50, 1000},
		{"many keys", 50, 12, 50, 1000},
		{"cheap checks", 10, 40, 1, 1000},
		{"another limit denies", 3, 40, 50, 16},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nodes := clustertest.Start(t, "a", "b", "c")
				nodes.Net.SetLatency(200 * time.Microsecond)
				var keys []*halfSpent
				for round := range c.rounds {
					reqs := make([]bucket.Request, c.keys)
					for i := range reqs {
						k := spendHalf(t, nodes, fmt.Sprint(round, "/", i))
						keys, reqs[i] = append(keys, k), bucket.Request{Key: k.key, Limit: k.limit, Cost: c.cost}
					}
					admitted := checkWithExtraKey(t, nodes, reqs, 12+round, c.others)
					for _, k := range keys[len(keys)-c.keys:] {
						k.spent += admitted * c.cost
					}
				}
				time.Sleep(2 * time.Second)
				for _, k := range keys {
					if lost := k.lost(); lost != 0 {
						t.Errorf("%s has lost %d tokens", k.key, lost)
					}
				}
				if nodes.Node("a").Status().Leased == 0 {
					t.Error("no lease allowed a check")
				}
			})
		})
	}
}

// checkWithExtraKey checks reqs at a, together with a new key of c. After allowed checks, that key
// is empty, with no cached denial.
func checkWithExtraKey(t *testing.T, nodes *clustertest.Cluster, reqs []bucket.Request, checks int, allowed int64) (admitted int64) {
	t.Helper()
	for i := range checks {
		other := bucket.Request{Key: nodes.KeyAt("c", fmt.Sprint(reqs[0].Key, "/", i)), Limit: limit(t, "quota 1"), Cost: 1}
		if int64(i) >= allowed {
			if _, err := nodes.Node("c").Check(t.Context(), other); err != nil {
				t.Fatal(err)
			}
		}
		ds, err := nodes.Node("a").CheckAll(t.Context(), append([]bucket.Request{other}, reqs...))
		if err != nil {
			t.Fatal(err)
		}
		if ds.Allowed() {
			admitted++
		}
		time.Sleep(time.Millisecond)
	}
	return admitted
}

func TestLeasesReturnAllWhateverCallersDo(t *testing.T) {
	testtier.Slow(t)
	for name, c := range map[string]struct {
		callers int
		timeout time.Duration // of the first attempt; a round trip takes 400 µs
		leaves  bool
	}{
		"callers overlap":     {16, time.Second, false},
		"callers give up":     {4, 100 * time.Microsecond, false},
		"the borrower leaves": {4, time.Second, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nodes := clustertest.Start(t, "a", "b", "c")
				nodes.Net.SetLatency(200 * time.Microsecond)
				k := spendHalf(t, nodes, nodes.KeyAt("b", "hot"))
				hot := bucket.Request{Key: k.key, Limit: k.limit, Cost: 7, OnLost: bucket.Deny}
				a, b, quota := nodes.Node("a"), nodes.Node("b"), limit(t, "quota 1")
				var admitted atomic.Int64
				check := func(at *cluster.Node, user string, timeout time.Duration) {
					ctx, cancel := context.WithCancel(t.Context())
					defer time.AfterFunc(timeout, cancel).Stop()
					if ds, err := at.CheckAll(ctx, []bucket.Request{hot, {Key: user, Limit: quota, Cost: 1}}); err == nil && ds.Allowed() {
						admitted.Add(1)
					}
				}
				var callers sync.WaitGroup
				for caller := range c.callers {
					callers.Go(func() {
						for i := range 100 {
							user := fmt.Sprint("user ", caller, "/", i)
							check(a, user, c.timeout)
							check(b, user, time.Second)
							check(a, user, time.Second)
							check(a, "new "+user, time.Second)
						}
					})
				}
				callers.Wait()
				if a.Status().Leased == 0 {
					t.Error("no lease allowed a check")
				}
				if c.leaves {
					if err := a.HandOver(t.Context()); err != nil {
						t.Fatal(err)
					}
				}
				time.Sleep(2 * time.Second)
				k.spent += admitted.Load() * hot.Cost
				if lost := k.lost(); lost != 0 {
					t.Errorf("%d tokens are lost after %d checks of %d were admitted", lost, admitted.Load(), hot.Cost)
				}
			})
		})
	}
}
