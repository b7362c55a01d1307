package cluster_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Counts stay exact through a reservation, a handoff and a crash. The test is too short for any refill.
func TestLargeLimitsAreExact(t *testing.T) {
	testtier.Slow(t)
	for _, text := range []string{
		"quota 100000000000000000", "quota 100000000000000000 per year", "window 5000000000 per 7d", "1/d burst 20000000000000",
	} {
		t.Run(text, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, c, l := context.Background(), clustertest.Start(t, "a", "b", "c", "d"), limit(t, text)
				key, half := c.KeyAt("b", "large"), l.Burst/2
				var forwarder string
				take := func(r bucket.Request, allowed bool, left int64) {
					t.Helper()
					r.Key, r.Limit, r.Durability = key, l, bucket.Sync
					if d, err := c.Node(forwarder).Check(ctx, r); err != nil || d.Degraded || d.Allowed != allowed || d.Remaining != left {
						t.Fatalf("cost %d: %+v, %v; want allowed %t with %d left", r.Cost, d, err, allowed, left)
					}
				}
				forwarder = "a"
				take(bucket.Request{Cost: 1}, true, l.Burst-1)
				take(bucket.Request{Cost: l.Burst - 1, ID: "call", Reserve: time.Hour}, true, 0)

				c.Leave("b")
				c.Settle()
				if results, err := c.Node(forwarder).Settle(ctx, bucket.Settlement{Key: key, ID: "call", Cost: half}); err != nil ||
					results[0].Charged != half {
					t.Fatalf("settlement: %+v, %v", results, err)
				}
				take(bucket.Request{Cost: 2}, true, half-3)

				holder := c.Holder(key)
				if holder == forwarder {
					forwarder = "c"
				}
				c.Kill(holder)
				c.Settle()
				take(bucket.Request{Cost: half - 2}, false, half-3)
				take(bucket.Request{Cost: half - 3}, true, 0)
				take(bucket.Request{Cost: 1}, false, 0)
			})
		})
	}
}
