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
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Under bucket.Share, a node that cannot reach a key's holder admits its share, an equal fraction
// of the limit.

// The model times an admission by its response, but the bucket refills from the decision. Right after a
// failover, a sync response follows its decision by confirmationDelay, when the heir has the replica.
const confirmationDelay = timing.MinReplicaPause

// If bucket.Share kept tokens set aside during the first loss, up to 20 extra would be admitted.
func TestSuccessiveFailoversKeepLimit(t *testing.T) {
	testtier.Long(t)
	for _, text := range []string{"20/s burst 30", "1/s burst 6"} {
		for _, between := range []time.Duration{0, 200 * time.Millisecond, time.Second} {
			t.Run(fmt.Sprintf("%s, %v between", text, between), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					l := limit(t, text)
					refilled := float64(l.Tokens) * float64(confirmationDelay) / float64(l.Per)
					if worst := loseSuccessiveHolders(t, l, between); worst > 0.001+refilled {
						t.Errorf("%.3f tokens were admitted beyond the limit", worst)
					}
				})
			})
		}
	}
}

// loseSuccessiveHolders freezes three holders of one key, and returns the largest overshoot at the
// other nodes, in tokens.
func loseSuccessiveHolders(t *testing.T, l bucket.Limit, between time.Duration) float64 {
	c := clustertest.Start(t, "a", "b", "c", "d", "e", "f", "g")
	var (
		begin   = time.Now()
		m       modelBucket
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
					d, err := viaCheck(n, bucket.Request{Key: key, Limit: l, Cost: cost, Durability: bucket.Sync})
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
