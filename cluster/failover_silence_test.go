package cluster_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// A host failover keeps its bound however long gossip takes. Here gossip never drops the holder,
// because most gateways still reach it. Those keep it in their views, and must use its successor.
func TestFailoverDoesNotWaitForGossip(t *testing.T) {
	for _, caller := range []string{"a", "cut-off-gateway", "g1"} {
		t.Run(caller, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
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

// Gateways that still reach a holder that the other holders have lost must follow the quorum, for all
// keys, however often that happens and whenever they have started.
func TestGatewaysFollowTheQuorum(t *testing.T) {
	testtier.Slow(t)
	holders := []string{"a", "b", "c", "d", "e"}
	for _, faults := range [][]string{{"c", "a", "c"}, {"ab", "e", "ab"}} { // neither a nor b is the other's heir
		t.Run(strings.Join(faults, ","), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				gateways := []string{"g1", "g2", "g3"}
				c := clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) {
					if len(c.Name) > 1 {
						c.Role = cluster.RoleGateway
					}
				}}, slices.Concat(holders, gateways)...)
				var keys []string
				for i := range 30 {
					keys = append(keys, c.KeyAt(holders[i%len(holders)], fmt.Sprint("k", i, "-")))
				}
				time.Sleep(time.Second) // for the first full replicas
				remaining := map[string]int64{}
				checkAll := func(when string) {
					t.Helper()
					for _, name := range gateways {
						for _, key := range keys {
							remaining[key]--
							r := bucket.Request{Key: key, Limit: limit(t, "quota 1000"), Cost: 1, OnLost: bucket.Deny, Durability: bucket.Sync}
							if d, err := c.Node(name).Check(context.Background(), r); err != nil || d.Degraded || d.Remaining != 1000+remaining[key] {
								t.Fatalf("%s, %s got %+v and %v for %s, want %d remaining", when, name, d, err, key, 1000+remaining[key])
							}
						}
					}
				}
				for i, cutOff := range faults {
					for lost := range strings.SplitSeq(cutOff, "") {
						for _, other := range holders {
							if !strings.Contains(cutOff, other) {
								c.BreakLink(lost, other, clustertest.Drop)
							}
						}
					}
					time.Sleep(3 * time.Second)
					for range 6 {
						checkAll("without " + cutOff)
						time.Sleep(time.Second)
					}
					gateways = append(gateways, fmt.Sprint("late", i))
					c.Launch(gateways[len(gateways)-1])
					time.Sleep(time.Second)
					checkAll("after a start without " + cutOff)
					c.Heal()
					time.Sleep(5 * time.Second)
					checkAll("after the return of " + cutOff)
				}
			})
		})
	}
}

// Zones a and b are cut from each other, and only the holder in zone c reaches both.
func TestHoldersThatRelayReachesStayInView(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := []string{"a1", "a2", "a3", "ga1", "ga2"}, []string{"b1", "b2", "gb1"}
		c := clustertest.StartWith(t, withGateways(clustertest.Setup{}), slices.Concat([]string{"c1"}, a, b)...)
		time.Sleep(3 * time.Second)
		for _, from := range a {
			for _, to := range b {
				c.BreakLink(from, to, clustertest.Drop)
			}
		}
		for began := time.Now(); time.Since(began) < 6*time.Second; time.Sleep(50 * time.Millisecond) {
			for _, name := range c.Names() {
				view := c.Node(name).Status().Members
				for _, holder := range []ring.Member{"a1", "a2", "a3", "b1", "b2", "c1"} {
					if !slices.ContainsFunc(view, func(m cluster.MemberStatus) bool { return m.ID == holder }) {
						t.Fatalf("%s dropped %s after %v", name, holder, time.Since(began))
					}
				}
			}
		}
	})
}
