package cluster_test

import (
	"context"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
)

// A host failover keeps its bound however long gossip takes. Here gossip never drops the holder,
// because most gateways still reach it. Those keep it in their views, and must use its successor.
func TestFailoverDoesNotWaitForGossip(t *testing.T) {
	for _, caller := range []string{"a", "cut-off-gateway", "g1"} {
		t.Run(caller, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) {
					if len(c.Name) > 1 {
						c.Role = cluster.RoleGateway
					}
				}}, "a", "b", "c", "cut-off-gateway", "g1", "g2", "g3", "g4")
				time.Sleep(time.Second) // for the first full replicas
				r := bucket.Request{Key: c.KeyAt("c", "k"), Limit: limit(t, "quota 4"), Cost: 1, OnLost: bucket.Deny, Durability: bucket.Sync}
				expectRemaining := func(want int64) {
					t.Helper()
					if d, err := c.Node(caller).Check(context.Background(), r); err != nil || !d.Allowed || d.Degraded || d.Remaining != want {
						t.Fatalf("got %+v and %v, want %d remaining", d, err, want)
					}
				}
				expectRemaining(3)
				for _, name := range []string{"a", "b", "cut-off-gateway"} {
					c.BreakLink("c", name, clustertest.Drop)
				}
				began := time.Now()
				expectRemaining(2)
				if took := time.Since(began); took > 3*time.Second {
					t.Errorf("the failover took %v, want at most 3s", took)
				}
				time.Sleep(10 * time.Second) // learned routes would have expired
				expectRemaining(1)
				c.Heal()
				time.Sleep(5 * time.Second)
				if got := c.Holder(r.Key); got != "c" {
					t.Errorf("after the repair %s holds the key, want c", got)
				}
				expectRemaining(0)
			})
		})
	}
}
