package cluster_test

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
)

// The limit of a key holds while its holders are lost one after the other. The callers of each node wait as long as they are told,
// and some want many tokens at once. If a share still kept promises from the first loss, up to 20 extra tokens would be admitted.
func TestHoldersLostInTurn(t *testing.T) {
	testtier.Long(t)
	for _, text := range []string{"20/s burst 30", "1/s burst 6"} {
		for _, between := range []time.Duration{0, 200 * time.Millisecond, time.Second} {
			t.Run(fmt.Sprintf("%s, %v between", text, between), func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) {
					if worst := loseInTurn(t, limit(t, text), between); worst > 0.001 {
						t.Errorf("%.1f tokens were admitted beyond the limit", worst)
					}
				})
			})
		}
	}
}

// loseInTurn starts seven nodes, and disconnects three successive holders of a key with the limit l. Before each loss it waits
// for the given time, and after each loss until the holder is replaced. It returns the largest number of tokens by which the
// admissions of all other nodes exceeded the limit.
func loseInTurn(t *testing.T, l bucket.Limit, between time.Duration) float64 {
	c := clustertest.Start(t, "a", "b", "c", "d", "e", "f", "g")
	var (
		begin   = time.Now()
		m       meter
		gone    = map[string]*atomic.Bool{}
		done    atomic.Bool
		callers sync.WaitGroup
	)
	key := c.KeyAt("a", "k")
	for _, name := range c.Names() {
		n, isGone := c.Node(name), new(atomic.Bool)
		gone[name] = isGone
		for _, cost := range []int64{1, 1 + l.Burst/6} {
			callers.Go(func() {
				for !isGone.Load() && !done.Load() {
					d, err := askAlone(n, bucket.Request{Key: key, Limit: l, Cost: cost, Durability: bucket.Sync})
					if err != nil {
						t.Error(err)
					}
					if d.Allowed && !isGone.Load() {
						m.admit(time.Since(begin), l, cost)
					}
					time.Sleep(max(d.RetryAfter, time.Millisecond))
				}
			})
		}
	}
	for range 3 {
		time.Sleep(between)
		holder := c.Holder(key)
		gone[holder].Store(true)
		c.Freeze(holder)
		for next := c.Holder(key); next == holder || next == ""; next = c.Holder(key) {
			time.Sleep(time.Millisecond)
		}
	}
	time.Sleep(time.Second)
	done.Store(true)
	callers.Wait()
	return m.worst
}
