package cluster_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// checkAtRandom uses settings under which no fault excuses an overshoot.
func checkAtRandom(ctx context.Context, n *cluster.Node, keys []*trackedKey, rng *rand.Rand) {
	for ; ctx.Err() == nil; time.Sleep(time.Duration(rng.IntN(40)) * time.Millisecond) {
		picked := rng.Perm(len(keys))[:min(1+rng.IntN(2), len(keys))]
		var reqs []bucket.Request
		for _, i := range picked {
			reqs = append(reqs, bucket.Request{
				Key: keys[i].name, Limit: keys[i].limit, Cost: 1 + rng.Int64N(3), Durability: bucket.Sync, ColdStart: bucket.Empty,
			})
		}
		call, cancel := context.WithTimeout(ctx,
			[]time.Duration{30 * time.Millisecond, 200 * time.Millisecond, 5 * time.Second}[rng.IntN(3)])
		began := time.Now()
		ds, err := n.CheckAll(call, reqs)
		cancel()
		if err != nil || !ds.Allowed() {
			continue
		}
		for k, i := range picked {
			keys[i].admit(began, reqs[k].Cost)
		}
	}
}

type trackedKey struct {
	name  string
	limit bucket.Limit

	mu       sync.Mutex
	admitted []admittedCall // in the order of their ends; guarded by mu
}

type admittedCall struct {
	began, ended time.Time
	cost         int64
}

func (k *trackedKey) admit(began time.Time, cost int64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.admitted = append(k.admitted, admittedCall{began, time.Now(), cost})
}

// excess returns the largest overshoot by the calls that lie wholly inside any window.
func (k *trackedKey) excess() (worst float64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	rate := float64(k.limit.Tokens) / float64(max(k.limit.Per, 1))
	for _, first := range k.admitted {
		var sum int64
		for _, call := range k.admitted {
			if !call.began.Before(first.began) {
				sum += call.cost
				worst = max(worst, float64(sum-k.limit.Burst)-rate*float64(call.ended.Sub(first.began)))
			}
		}
	}
	return worst
}

// Shares refill from the holder's crash, not from an earlier silence of the next target: the holder
// has spent the refill until then.
func TestSharesBeginAtLossOfLastHolder(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c", "d", "e")
		builder, err := ring.NewBuilder(ring.Params{Partitions: partitionsAt(c.Node("a"))})
		if err != nil {
			t.Fatal(err)
		}
		next, err := builder.Table([]ring.Member{"a", "b", "c", "e"})
		if err != nil {
			t.Fatal(err)
		}
		k := &trackedKey{limit: limit(t, "100/s burst 100")}
		for i := 0; k.name == "" || next.Target(next.Partition(ring.Hash(k.name))) != "b"; i++ {
			k.name = c.KeyAt("d", fmt.Sprint("key", i))
		}
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		for i := range uint64(12) {
			n := c.Node([]string{"a", "c", "e"}[i%3])
			running.Go(func() { checkAtRandom(ctx, n, []*trackedKey{k}, rand.New(rand.NewPCG(1, i))) })
		}
		time.Sleep(time.Second)
		c.Freeze("b")
		time.Sleep(1200 * time.Millisecond)
		c.Kill("d")
		time.Sleep(time.Second)
		stop()
		running.Wait()
		if excess := k.excess(); excess > 0.001 || len(k.admitted) == 0 {
			t.Errorf("%d calls were admitted, %.2f tokens too many", len(k.admitted), excess)
		}
	})
}

func partitionsAt(n *cluster.Node) int {
	_, targets := n.Targets()
	return len(targets)
}
