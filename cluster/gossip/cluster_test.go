package gossip_test

import (
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// A node publishes a set, its list of live members, on Updates. Missing members vanished without
// leaving. A run is one incarnation of a node, identified by Boot.

func TestMembershipConverges(t *testing.T) {
	for _, count := range []int{3, 10, 30} {
		t.Run(fmt.Sprint(count), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newTestCluster(t)
				start := time.Now()
				nodes := f.startCluster(count)
				took := time.Since(start)
				t.Logf("%d nodes agree after %v", count, took)
				if took > 3*time.Second {
					t.Errorf("%d nodes agree after %v, want at most 3s", count, took)
				}
				for _, n := range nodes {
					if diff := cmp.Diff(nodes[0].lastSet(), n.lastSet()); diff != "" {
						t.Errorf("sets differ:\n%s", diff)
					}
				}
				m := nodes[1].lastSet()[0]
				want := gossip.Member{ID: "n00", Boot: m.Boot, Peer: "10.0.0.1:7947", Gossip: "10.0.0.1:7946"}
				if diff := cmp.Diff(m, want); diff != "" || m.Boot == 0 {
					t.Errorf("member differs:\n%s", diff)
				}
			})
		})
	}
}

func TestLeavePropagatesQuickly(t *testing.T) {
	for _, count := range []int{3, 10} {
		for most, drain := range map[time.Duration]bool{600 * time.Millisecond: true, 1200 * time.Millisecond: false} {
			t.Run(fmt.Sprintf("%d/drain=%v", count, drain), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					f := newTestCluster(t)
					nodes := f.startCluster(count)
					nodes[1].SetDraining(drain)
					time.Sleep(time.Second)
					start := time.Now()
					left := make(chan error, 1)
					go func() { left <- nodes[1].Leave(t.Context()) }()
					rest := without(nodes, nodes[1])
					f.awaitMembers(rest, rest...)
					took := time.Since(start)
					if err := <-left; err != nil {
						t.Errorf("Leave: %v", err)
					}
					t.Logf("published after %v, Leave took %v", took, time.Since(start))
					if took > most {
						t.Errorf("peers publish it after %v, want at most %v", took, most)
					}
					if got := nodes[0].View().Missing; len(got) != 0 {
						t.Errorf("Missing = %v, want none: it left", got)
					}
				})
			})
		}
	}
}

// memberlist loses some concurrent updates.
func TestConcurrentDrains(t *testing.T) {
	for round := range 20 {
		t.Run(strconv.Itoa(round), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newTestCluster(t)
				var nodes []*node
				for i := range 3 {
					n := f.start(ring.Member(fmt.Sprintf("node-%d", i+1)), "")
					n.SetPolicy(1) // leaves a message in the queue while there is no other member
					time.Sleep(time.Duration(round) * time.Millisecond)
					if i > 0 {
						f.join(n, nodes[0])
					}
					nodes = append(nodes, n)
				}
				f.awaitMembers(nodes, nodes...)
				time.Sleep(2 * time.Second) // until all queues are empty
				for _, n := range nodes {
					n.SetDraining(true)
				}
				took := f.wait("all know that all drain", func() bool {
					return !slices.ContainsFunc(nodes, func(n *node) bool {
						return slices.ContainsFunc(n.View().Members, func(m gossip.Member) bool { return !m.Draining })
					})
				})
				if took > time.Second {
					t.Errorf("all knew that all drain after %v, want 1s at most", took)
				}
			})
		})
	}
}

func TestConcurrentLeaves(t *testing.T) {
	for round := range 20 {
		t.Run(strconv.Itoa(round), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newTestCluster(t)
				nodes := f.startCluster(4)
				leavers := nodes[1:3]
				leavers[0].SetDraining(true)
				time.Sleep(2 * time.Second) // until all members know, and all queues are empty
				leavers[1].SetDraining(true)
				time.Sleep(60 * time.Millisecond)
				var tasks sync.WaitGroup
				for _, n := range leavers {
					tasks.Go(func() {
						if err := n.Leave(t.Context()); err != nil {
							t.Errorf("Leave: %v", err)
						}
					})
				}
				rest := without(nodes, leavers...)
				f.awaitMembers(rest, rest...)
				tasks.Wait()
				for _, n := range rest {
					if got := n.View().Missing; len(got) != 0 {
						t.Errorf("Missing = %v, want none: they left", got)
					}
				}
			})
		})
	}
}

func TestFailureDetectionTime(t *testing.T) {
	for _, count := range []int{3, 10} {
		for _, vanish := range []bool{false, true} {
			t.Run(fmt.Sprintf("%d/vanish=%v", count, vanish), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					f := newTestCluster(t)
					nodes := f.startCluster(count)
					dead := nodes[count/2]
					id := dead.id()
					rest := without(nodes, dead)
					if vanish {
						f.net.Cut([]string{dead.host}, hosts(rest))
					}
					f.kill(dead)
					took := f.awaitMembers(rest, rest...)
					t.Logf("noticed after %v", took)
					if took < 1200*time.Millisecond || took > 4*time.Second {
						t.Errorf("noticed after %v, want 1.2s to 4s", took)
					}
					for _, n := range rest {
						if got := n.View().Missing; len(got) != 1 || got[0].ID != id || time.Since(got[0].Since) > took {
							t.Errorf("Missing = %v, want %s alone", got, id)
						}
					}
				})
			})
		}
	}
}

// Every published set contains the node, and its new run replaces the old one promptly.
func TestRestartBeforeFailureDetection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t)
		nodes := f.startCluster(4)
		old := nodes[2].Members()[2]
		published := len(nodes[0].allSets())
		f.kill(nodes[2])
		time.Sleep(100 * time.Millisecond)
		again := f.start("n02", nodes[2].host)
		rest := without(nodes, nodes[2])
		f.join(again, nodes[0])
		took := f.wait("all see the new run", func() bool {
			return !slices.ContainsFunc(rest, func(n *node) bool { return n.lastSet()[2].Boot <= old.Boot })
		})
		if took > time.Second {
			t.Errorf("the new run is published after %v, want at most 1s", took)
		}
		time.Sleep(time.Minute) // the old run is declared dead meanwhile
		for _, set := range nodes[0].allSets()[published:] {
			if got, want := names(set), []string{"n00", "n01", "n02", "n03"}; !slices.Equal(got, want) {
				t.Errorf("%s published %v, want %v", nodes[0].host, got, want)
			}
		}
		for _, n := range rest {
			if v := n.View(); len(v.Conflicts)+len(v.Missing) != 0 {
				t.Errorf("View = %+v, want no conflict, none missing", v)
			}
		}
	})
}

func TestRestartAfterFailureDetection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t)
		nodes := f.startCluster(4)
		f.kill(nodes[2])
		rest := without(nodes, nodes[2])
		f.awaitMembers(rest, rest...)
		again := f.start("n02", nodes[2].host)
		f.join(again, nodes[0])
		all := []*node{nodes[0], nodes[1], again, nodes[3]}
		f.awaitMembers(all, all...)
		if got := nodes[0].View().Missing; len(got) != 0 {
			t.Errorf("Missing = %v, want none", got)
		}
	})
}

func TestRestartAtNewAddressConflictsTemporarily(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t)
		nodes := f.startCluster(3)
		f.kill(nodes[2])
		again := f.start("n02", "")
		f.join(again, nodes[0])
		if got := again.View().Conflicts; len(got) != 1 {
			t.Errorf("Conflicts after Join = %v, want one", got)
		}
		took := f.wait("no conflict", func() bool { return len(again.View().Conflicts) == 0 })
		if took > 6*time.Second {
			t.Errorf("the old run is dead after %v, want at most 6s", took)
		}
		all := []*node{nodes[0], nodes[1], again}
		f.awaitMembers(all, all...)
	})
}

func TestIDConflictPrefersNewerNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t)
		nodes := f.startCluster(3)
		older := nodes[2].Members()[2]
		impostor := f.start("n02", "")
		f.join(impostor, nodes[0])
		newer := impostor.Members()[2]
		want := []gossip.Conflict{{Newer: newer, Older: older}}
		if diff := cmp.Diff(impostor.View().Conflicts, want); diff != "" {
			t.Errorf("Conflicts right after Join differ:\n%s", diff)
		}
		for _, n := range nodes {
			f.wait("the conflict is known", func() bool { return cmp.Equal(n.View().Conflicts, want) })
			f.wait("the newer is published", func() bool { return n.lastSet()[2] == newer })
		}
		if err := impostor.Leave(t.Context()); err != nil {
			t.Errorf("Leave: %v", err)
		}
		for _, n := range nodes {
			f.wait("the older is published", func() bool { return n.lastSet()[2] == older })
			if v := n.View(); len(v.Conflicts)+len(v.Missing) != 0 {
				t.Errorf("View = %+v, want no conflict, none missing", v)
			}
		}
	})
}

func TestLateConflictRepublishesSet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t)
		older := f.start("a", "")
		time.Sleep(time.Second)
		newer := f.start("a", "")
		f.awaitMembers([]*node{newer}, newer)
		published := len(newer.allSets())
		f.join(newer, older)
		f.wait("the set is published again", func() bool { return len(newer.allSets()) == published+1 })
		if got := newer.View().Conflicts; len(got) != 1 || got[0].Newer != newer.lastSet()[0] || len(newer.lastSet()) != 1 {
			t.Errorf("View = %+v, want one conflict", newer.View())
		}
	})
}

func TestDrainingFlagPropagates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t)
		nodes := f.startCluster(5)
		for _, draining := range []bool{true, false} {
			nodes[3].SetDraining(draining)
			took := f.wait("all know", func() bool {
				return !slices.ContainsFunc(nodes, func(n *node) bool { return n.lastSet()[3].Draining != draining })
			})
			if took > time.Second {
				t.Errorf("draining = %v is published after %v, want at most 1s", draining, took)
			}
		}
	})
}

func TestDeathWhileDrainingCountsAsLeave(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t)
		nodes := f.startCluster(3)
		nodes[2].SetDraining(true)
		f.wait("all know", func() bool { return nodes[0].lastSet()[2].Draining && nodes[1].lastSet()[2].Draining })
		f.kill(nodes[2])
		f.awaitMembers(nodes[:2], nodes[:2]...)
		if got := nodes[0].View().Missing; len(got) != 0 {
			t.Errorf("Missing = %v, want none", got)
		}
	})
}

func TestRejoinAfterNetworkPartition(t *testing.T) {
	testtier.Slow(t)
	for interval, apart := range map[time.Duration]time.Duration{10 * time.Second: time.Hour, gossip.Never: 5 * time.Minute} {
		t.Run(fmt.Sprint(interval), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newTestCluster(t)
				nodes := f.startCluster(5, func(c *gossip.Config) {
					c.ProbeInterval, c.GossipInterval, c.RejoinInterval = 8*time.Second, 4*time.Second, interval
				})
				a, b := nodes[:2], nodes[2:]
				f.net.Cut(hosts(a), hosts(b))
				time.Sleep(apart)
				f.awaitMembers(a, a...)
				f.awaitMembers(b, b...)
				if got := nodes[0].View().Missing; len(got) != 3 {
					t.Errorf("Missing = %v, want three", got)
				}
				f.net.Heal()
				if interval == gossip.Never { // negative control
					time.Sleep(5 * time.Minute)
					if got := names(nodes[0].lastSet()); len(got) != 2 {
						t.Errorf("members = %v: healed with rejoining disabled, so the test proves nothing", got)
					}
					return
				}
				took := f.awaitMembers(nodes, nodes...)
				t.Logf("healed after %v", took)
				if took > 30*time.Second {
					t.Errorf("healed after %v, want at most 30s", took)
				}
				if got := nodes[0].View().Missing; len(got) != 0 {
					t.Errorf("Missing = %v, want none", got)
				}
			})
		})
	}
}

func TestConsecutiveFailuresAreDetectedQuickly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t)
		nodes := f.startCluster(6)
		for len(nodes) > 1 {
			dead := nodes[len(nodes)-1]
			nodes = without(nodes, dead)
			f.net.Cut([]string{dead.host}, hosts(nodes))
			f.kill(dead)
			if took := f.awaitMembers(nodes, nodes...); took > 4*time.Second {
				t.Errorf("a death that leaves %d is noticed after %v, want at most 4s", len(nodes), took)
			}
			time.Sleep(6 * time.Second)
		}
	})
}

func TestShortStallCausesNoFalsePositive(t *testing.T) {
	for _, count := range []int{3, 5, 10} {
		t.Run(fmt.Sprint(count), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newTestCluster(t)
				nodes := f.startCluster(count)
				f.net.SetLoss(0.2)
				time.Sleep(10 * time.Second)
				f.net.SetLoss(0)
				published := len(nodes[0].allSets())
				for _, n := range nodes[1:3] {
					f.net.Freeze(n.host)
					time.Sleep(time.Second)
					f.net.Thaw(n.host)
					time.Sleep(5 * time.Second)
				}
				if got := nodes[0].allSets(); len(got) != published {
					t.Errorf("published %v, want no change", got[published:])
				}
			})
		})
	}
}

func TestPacketLossCausesNoFalsePositive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t)
		nodes := f.startCluster(5)
		published := len(nodes[0].allSets())
		f.net.SetLoss(0.25)
		time.Sleep(time.Minute)
		for _, n := range nodes {
			if got := n.lastSet(); len(got) != 5 || len(nodes[0].allSets()) != published {
				t.Errorf("%s published %v, want no change", n.host, n.allSets())
			}
		}
	})
}

func TestDebounceIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t)
		first := f.start("a", "")
		f.awaitMembers([]*node{first}, first)
		start := time.Now()
		for i := range 30 {
			f.join(f.start(ring.Member(fmt.Sprintf("b%02d", i)), ""), first)
			time.Sleep(50 * time.Millisecond)
			if since := time.Since(start); since > 600*time.Millisecond && len(first.allSets()) == 1 {
				t.Fatalf("nothing published for %v", since)
			}
		}
		f.wait("all are published", func() bool { return len(first.lastSet()) == 31 })
		if got := len(first.allSets()); got > 6 {
			t.Errorf("%d sets published in 1.5s of changes, want at most 6", got)
		}
	})
}

func TestSlowReceiverGetsNewestSet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t)
		nodes := f.startCluster(2)
		slow := f.startUnread("slow")
		if _, err := slow.Join(t.Context(), []string{nodes[0].Addr()}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		nodes[1].Leave(t.Context())
		time.Sleep(time.Second)
		if got, want := names(<-slow.Updates()), []string{"n00", "slow"}; !slices.Equal(got, want) {
			t.Errorf("first set received is %v, want the newest, %v", got, want)
		}
		select {
		case set := <-slow.Updates():
			t.Errorf("one more set waits: %v", names(set))
		default:
		}
	})
}

func TestIdleClusterStaysResponsive(t *testing.T) {
	testtier.Slow(t)
	for _, key := range []string{"", "0123456789abcdef"} {
		synctest.Test(t, func(t *testing.T) {
			f := newTestCluster(t)
			nodes := f.startCluster(5, func(c *gossip.Config) { c.SecretKey = []byte(key) })
			time.Sleep(time.Minute)
			nodes[1].SetPolicy(7)
			time.Sleep(200 * time.Millisecond)
			for _, n := range nodes {
				if got := n.Members()[1].Policy; got != 7 {
					t.Errorf("after 200 ms %s sees the policy %d, want 7", n.host, got)
				}
			}
			time.Sleep(time.Minute)
			f.kill(nodes[1])
			start := time.Now()
			rest := without(nodes, nodes[1])
			f.awaitMembers(rest, rest...)
			if took := time.Since(start); took > 3500*time.Millisecond {
				t.Errorf("a death is noticed after %v, want at most 3.5s", took)
			}
		})
	}
}

func TestDrainPrecedesLeaveDuringChurn(t *testing.T) {
	testtier.Slow(t)
	for delay := time.Duration(0); delay < 500*time.Millisecond; delay += 100 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			f := newTestCluster(t)
			nodes := f.startCluster(6)
			var changing sync.WaitGroup
			for i, n := range nodes[2:] {
				changing.Go(func() {
					time.Sleep(time.Duration(i) * 50 * time.Millisecond)
					for policy := range uint64(20) {
						n.SetPolicy(policy + 1)
						time.Sleep(200 * time.Millisecond)
					}
				})
			}
			time.Sleep(time.Second + delay)
			if err := nodes[1].Leave(t.Context()); err != nil {
				t.Errorf("Leave: %v", err)
			}
			changing.Wait()
			for _, n := range without(nodes, nodes[1]) {
				if !slices.ContainsFunc(slices.Concat(n.allSets()...), func(m gossip.Member) bool { return m.Draining }) {
					t.Errorf("after a delay of %v, %s has not reported that the member drains", delay, n.id())
				}
			}
		})
	}
}
