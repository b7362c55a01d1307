package cluster_test

import (
	"context"
	"fmt"
	"slices"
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

// RoleAuto nodes elect a few holders. The others are candidates: they act as gateways, which only
// forward, until promoted. In a succession, a leaving holder passes all its partitions to one
// candidate, its successor.

// startAutoCluster starts RoleAuto nodes in order. change may be nil.
func startAutoCluster(t *testing.T, names []string, change func(*cluster.Config)) *clustertest.Cluster {
	t.Helper()
	c := clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) {
		c.Role = cluster.RoleAuto
		if change != nil {
			change(c)
		}
	}}, names[0])
	for _, name := range names[1:] {
		c.Launch(name)
		time.Sleep(50 * time.Millisecond)
	}
	settleRoles(c)
	return c
}

// settleRoles waits until promoted nodes hold their partitions.
func settleRoles(c *clustertest.Cluster) {
	c.Settle()
	time.Sleep(3 * time.Second)
	c.Settle()
}

func numbered(prefix string, count int) (names []string) {
	for i := range count {
		names = append(names, fmt.Sprintf("%s%02d", prefix, i))
	}
	return names
}

func withRole(c *clustertest.Cluster, role cluster.Role) []string {
	return slices.DeleteFunc(c.Names(), func(name string) bool { return c.Node(name).Status().Role != role })
}

func leaveConcurrently(t *testing.T, c *clustertest.Cluster, names ...string) {
	t.Helper()
	leaveWithin(t, c, 25*time.Second, names...)
}

func leaveWithin(t *testing.T, c *clustertest.Cluster, timeout time.Duration, names ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	var leaving sync.WaitGroup
	for _, name := range names {
		n := c.Node(name)
		leaving.Go(func() {
			if err := n.Leave(ctx); err != nil {
				t.Errorf("%s.Leave: %v", name, err)
			}
		})
	}
	leaving.Wait()
	for _, name := range names {
		c.Kill(name)
	}
}

func targetsAt(c *clustertest.Cluster, name string) (targets []ring.Member) {
	members, indices := c.Node(name).Targets()
	for _, i := range indices {
		targets = append(targets, members[i])
	}
	return targets
}

func TestClusterChoosesHolders(t *testing.T) {
	testtier.Slow(t)
	for _, tc := range []struct{ nodes, fixed, want int }{{1, 0, 1}, {3, 0, 3}, {7, 0, 7}, {12, 0, 7}, {6, 3, 3}, {12, 9, 9}} {
		t.Run(fmt.Sprintf("%d nodes, Holders %d", tc.nodes, tc.fixed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startAutoCluster(t, numbered("n", tc.nodes), func(c *cluster.Config) { c.Holders = tc.fixed })
				if got := withRole(c, cluster.RoleHolder); len(got) != tc.want {
					t.Errorf("the holders are %v, want %d", got, tc.want)
				}
				if got := spendQuotas(t, c, c.Names()...); got != 60 {
					t.Errorf("%d requests are allowed, want 60", got)
				}
			})
		})
	}
}

func TestNodesThatStartTogetherChooseSeven(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		var (
			mu    sync.Mutex
			seeds []string // guarded by mu
		)
		find := func(context.Context) ([]string, error) {
			time.Sleep(time.Millisecond) // until all nodes are listed
			mu.Lock()
			defer mu.Unlock()
			return slices.Clone(seeds), nil
		}
		c := clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) {
			mu.Lock()
			defer mu.Unlock()
			seeds = append(seeds, c.Gossip)
			c.Role, c.Seeds, c.FindSeeds = cluster.RoleAuto, nil, find
		}}, numbered("n", 15)...)
		settleRoles(c)
		if got := withRole(c, cluster.RoleHolder); len(got) != 7 {
			t.Errorf("the holders are %v, want 7", got)
		}
	})
}

func TestEachHolderHandsOffToOneSuccessor(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		c := startAutoCluster(t, numbered("old", 10), nil)
		spendQuotas(t, c, "old09")
		holders, before := withRole(c, cluster.RoleHolder), targetsAt(c, "old09")
		fresh := numbered("new", 7)
		c.Add(fresh...)
		began := time.Now()
		leaveConcurrently(t, c, holders...)
		if took := time.Since(began); took > 5*time.Second { // 2 s for replacements, then the successions
			t.Errorf("leaving takes %v", took)
		}
		settleRoles(c)
		if got := withRole(c, cluster.RoleHolder); !slices.Equal(got, fresh) {
			t.Errorf("the holders are %v, want %v", got, fresh)
		}
		successors := map[ring.Member]ring.Member{}
		for p, is := range targetsAt(c, "old09") {
			if other, ok := successors[before[p]]; ok && other != is {
				t.Fatalf("partitions of %s went to %s and %s, want one successor", before[p], other, is)
			}
			successors[before[p]] = is
		}
		if got := spendQuotas(t, c, "old09", "new00"); got != 0 {
			t.Errorf("%d spent tokens are given out again", got)
		}
	})
}

// Leaving holders wait for replacements, although those start late and keep gossip unsettled.
func TestLeavingHoldersWaitForRollout(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		c := startAutoCluster(t, numbered("old", 14), nil)
		holders, fresh := withRole(c, cluster.RoleHolder), numbered("new", 24)
		var leaving sync.WaitGroup
		for _, name := range holders {
			n := c.Node(name)
			leaving.Go(func() {
				if err := n.Leave(t.Context()); err != nil {
					t.Errorf("%s.Leave: %v", name, err)
				}
			})
		}
		time.Sleep(time.Second)
		for _, name := range fresh {
			c.Launch(name)
			time.Sleep(60 * time.Millisecond)
		}
		leaving.Wait()
		for _, name := range holders {
			c.Kill(name)
		}
		settleRoles(c)
		if got, want := withRole(c, cluster.RoleHolder), fresh[len(fresh)-7:]; !slices.Equal(got, want) {
			t.Errorf("the holders are %v, want the youngest nodes %v", got, want)
		}
	})
}

// A ready node starts the next wave of a rollout, which would take the CPU time that handoffs need.
func TestNewNodeIsReadyOnlyAfterSuccessions(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		c := startAutoCluster(t, numbered("old", 10), nil)
		var leaving sync.WaitGroup
		var leavers []*cluster.Node
		for _, name := range withRole(c, cluster.RoleHolder)[:3] {
			n := c.Node(name)
			leavers = append(leavers, n)
			leaving.Go(func() { _ = n.Leave(t.Context()) })
		}
		time.Sleep(200 * time.Millisecond)
		c.Launch("new")
		<-c.Node("new").Ready()
		for _, n := range leavers {
			if s := n.Status(); s.Partitions > 0 {
				t.Errorf("the new node is ready while a leaver holds %d partitions", s.Partitions)
			}
		}
		leaving.Wait()
	})
}

func TestShortDrainTimeoutKeepsSuccessors(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		c := startAutoCluster(t, numbered("old", 10), nil)
		spendQuotas(t, c, "old09")
		holders, fresh := withRole(c, cluster.RoleHolder), numbered("new", 7)
		c.Add(fresh...)
		leaveWithin(t, c, 4*time.Second, holders...)
		if got := withRole(c, cluster.RoleHolder); !slices.Equal(got, fresh) {
			t.Errorf("the holders are %v, want %v", got, fresh)
		}
		settleRoles(c)
		if got := spendQuotas(t, c, "old09", "new00"); got != 0 {
			t.Errorf("%d spent tokens are given out again", got)
		}
	})
}

// StatefulSet pods return under names that their successors still use as ring positions.
func TestRestartsUnderSameNames(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		names := numbered("n", 9)
		c := startAutoCluster(t, names, nil)
		spendQuotas(t, c, "n08")
		for _, name := range names {
			c.Leave(name)
			c.Add(name)
		}
		settleRoles(c)
		if got := withRole(c, cluster.RoleHolder); len(got) != 7 {
			t.Errorf("the holders are %v, want 7", got)
		}
		if got := spendQuotas(t, c, names...); got != 0 {
			t.Errorf("%d spent tokens are given out again", got)
		}
	})
}

// Fixed-role holders name no successor, so they wait for promotions.
func TestLastHoldersWaitForCandidates(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		fixed := numbered("a", 7)
		c := startAutoCluster(t, append(slices.Clone(fixed), "x", "y"), func(c *cluster.Config) {
			if slices.Contains(fixed, c.Name) {
				c.Role = cluster.RoleHolder
			}
		})
		spendQuotas(t, c, "x")
		leaveConcurrently(t, c, fixed...)
		settleRoles(c)
		if got := spendQuotas(t, c, "x", "y"); got != 0 {
			t.Errorf("%d spent tokens are given out again", got)
		}
	})
}

func TestLostHolderIsReplaced(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		c := startAutoCluster(t, numbered("n", 10), nil)
		spendQuotas(t, c, "n09")
		c.Kill("n03")
		settleRoles(c)
		if got := withRole(c, cluster.RoleHolder); len(got) != 7 {
			t.Errorf("the holders are %v, want 7", got)
		}
		if got := spendQuotas(t, c, "n09"); got != 0 {
			t.Errorf("%d spent tokens are given out again", got)
		}
	})
}

func TestMinorityPromotesNoHolders(t *testing.T) {
	testtier.Slow(t)
	for _, holders := range []int{0, 2} {
		t.Run(fmt.Sprint(holders, " holders"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				seed := ""
				c := startAutoCluster(t, numbered("n", 16), func(c *cluster.Config) {
					if c.Name == "n15" {
						seed = c.Gossip
					} else if seed != "" {
						c.Seeds = []string{seed}
					}
				})
				side := append(withRole(c, cluster.RoleHolder)[:holders], withRole(c, cluster.RoleGateway)...)
				spendQuotas(t, c, "n00")
				c.Cut(side...)
				time.Sleep(10 * time.Second)
				c.Launch("x")
				c.Launch("y")
				side = append(side, "x", "y")
				c.Cut(side...)
				time.Sleep(20 * time.Second)
				if got := withRole(c, cluster.RoleHolder); len(got) != 7 {
					t.Errorf("the holders are %v, want the 7 from before", got)
				}
				if got := spendQuotas(t, c, "n15", "x"); got != 0 {
					t.Errorf("the smaller side allows %d requests", got)
				}
			})
		})
	}
}

func TestCandidatesBootstrapAfterAllHoldersAreForgotten(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		c := startAutoCluster(t, numbered("n", 10), nil)
		var lost []ring.Member
		holders := withRole(c, cluster.RoleHolder)
		c.Cut(holders...)
		for _, name := range holders {
			c.Kill(name)
			lost = append(lost, ring.Member(name))
		}
		time.Sleep(20 * time.Second)
		if got := withRole(c, cluster.RoleHolder); len(got) != 0 {
			t.Fatalf("%v hold, though the others may be alive", got)
		}
		if err := c.Node("n09").Forget(context.Background(), lost, true); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		for _, name := range c.Names() {
			if s := c.Node(name).Status(); !s.Deciding || s.Holders != 3 || s.Wanted > 0 {
				t.Errorf("%s: %+v", name, s)
			}
		}
	})
}

func TestCandidatesReplaceExitedHolders(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		c := startAutoCluster(t, numbered("n", 10), nil)
		for _, name := range withRole(c, cluster.RoleHolder) {
			c.Kill(name)
		}
		time.Sleep(15 * time.Second)
		for _, name := range c.Names() {
			if s := c.Node(name).Status(); !s.Deciding || s.Holders != 3 || s.Wanted > 0 {
				t.Errorf("%s: %+v", name, s)
			}
		}
	})
}

// Nodes on other hosts are promoted until losing the first host leaves a quorum.
func TestLostHostLeavesQuorum(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		first := numbered("a", 5)
		c := startAutoCluster(t, first, func(c *cluster.Config) { c.FailureDomain = c.Name[:1] })
		c.Add(slices.Concat(numbered("b", 4), numbered("c", 4))...)
		settleRoles(c)
		spendQuotas(t, c, "c03")
		if got := withRole(c, cluster.RoleHolder); len(got) != 11 {
			t.Errorf("the holders are %v, want the first 5 and 6 others", got)
		}
		c.Cut(first...)
		time.Sleep(15 * time.Second)
		if s := c.Node("b00").Status(); !s.Deciding || s.Wanted > 0 {
			t.Errorf("without the first host: %+v", s)
		}
	})
}

func TestLowKeyCapacityAddsHolders(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		c := startAutoCluster(t, numbered("n", 14), func(c *cluster.Config) { c.MaxKeys = 1000 })
		for i := range 5800 {
			r := bucket.Request{Key: fmt.Sprint("k", i), Limit: limit(t, "quota 3"), Cost: 1}
			if _, err := c.Node("n00").Check(context.Background(), r); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(20 * time.Second)
		c.Settle()
		holders := withRole(c, cluster.RoleHolder)
		if len(holders) < 9 || len(holders) > 10 {
			t.Errorf("the holders are %v, want 9 or 10", holders)
		}
		for _, name := range holders {
			if s := c.Node(name).Status(); s.Keys > 800 || s.Evicted > 0 {
				t.Errorf("%s has %d keys, and has evicted %d", name, s.Keys, s.Evicted)
			}
		}
	})
}

// A rollout kills all holders within three seconds. The new nodes take over in time, so no check is
// degraded or times out.
func TestHoldersKilledInQuickSuccession(t *testing.T) {
	testtier.Long(t)
	for pause, bound := range map[time.Duration]time.Duration{
		600 * time.Millisecond: 5 * time.Second, 900 * time.Millisecond: 3 * time.Second,
	} {
		synctest.Test(t, func(t *testing.T) {
			c := startAutoCluster(t, numbered("a", 8), nil)
			c.Add(numbered("b", 8)...)
			settleRoles(c)
			c.Net.SetLatency(time.Millisecond)
			var added []*cluster.Node
			for _, name := range numbered("b", 8) {
				added = append(added, c.Node(name))
			}
			stop := checkSteadily(t, 25*time.Millisecond, added...)
			for pair := range slices.Chunk(numbered("a", 8), 2) {
				time.Sleep(pause)
				c.Kill(pair[0])
				c.Kill(pair[1])
			}
			time.Sleep(8 * time.Second)
			if longest, degraded := stop(); degraded > 0 || longest > bound {
				t.Errorf("kills %v apart: %d checks are degraded, and one waited %v; expected none, and at most %v",
					pause, degraded, longest, bound)
			}
		})
	}
}
