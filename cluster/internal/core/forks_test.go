package core

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/ring"
)

// A forkCluster has one quota per partition, and knows what has been spent of each.
type forkCluster struct {
	*scenarioCluster
	spent int64
}

// startForkCluster starts the nodes in order of age.
func startForkCluster(t *testing.T, hasDisks bool, ids ...string) *forkCluster {
	t.Helper()
	s := &scenarioCluster{testCluster: newTestCluster(t), hasDisks: hasDisks, hosts: map[ring.Member]*scenarioHost{}}
	s.drop = func(from, to ring.Member, _ *Message) bool { return s.hosts[from].side != s.hosts[to].side }
	s.do("start", ids)
	for _, n := range s.cores {
		n.ForgetAfter = time.Minute // for forks only
	}
	s.wait("5s")
	return &forkCluster{scenarioCluster: s}
}

func (c *forkCluster) run(command string, args ...string) { c.do(command, args) }

// startOn starts a new process, on a side of the network partition.
func (c *forkCluster) startOn(side int, id ring.Member) {
	if c.hosts[id] == nil {
		c.hosts[id] = &scenarioHost{ID: id, Boot: 100}
	}
	c.hosts[id].side = side
	c.run("start", string(id))
}

// take charges every quota on a side, and returns the spend of each.
func (c *forkCluster) take(side int, cost int64) (spent []int64) {
	c.t.Helper()
	for p := range simPartitions {
		for _, id := range sortedKeys(c.cores) {
			if n := c.cores[id]; c.hosts[id].side == side && n.parts[p].state == holding && n.Decides(c.now) {
				d, err := n.Store.Take(c.now, p, &bucket.Request{Key: "k", Limit: bucket.Limit{Burst: budgetSize}, Cost: cost})
				if err != nil {
					c.t.Fatal(err)
				}
				spent = append(spent, budgetSize-d.Remaining)
			}
		}
	}
	if len(spent) != simPartitions {
		c.t.Fatalf("side %d serves %d partitions, want %d", side, len(spent), simPartitions)
	}
	return spent
}

// spend charges each quota an amount that no earlier ones add up to.
func (c *forkCluster) spend(side int) {
	c.t.Helper()
	c.take(side, c.spent+1)
	c.spent += c.spent + 1
	c.wait("100ms")
}

func (c *forkCluster) expectSpend() {
	c.t.Helper()
	if got := c.take(0, 0); slices.ContainsFunc(got, func(spent int64) bool { return spent != c.spent }) {
		c.t.Errorf("the quotas have spent %v, want %d", got, c.spent)
	}
}

// records returns the merge records of all holders, and those of all replicas.
func (c *forkCluster) records() (held, replicated int) {
	for _, n := range c.cores {
		held, replicated = held+n.Store.Stats().MergeRecords, replicated+n.Replicas.Stats().MergeRecords
	}
	return held, replicated
}

func (c *forkCluster) expectRecords(perKey int) {
	c.t.Helper()
	want := perKey * simPartitions
	if held, replicated := c.records(); held != want || replicated > want {
		c.t.Errorf("there are %d merge records, and %d in replicas; want %d", held, replicated, want)
	}
}

// crash kills the nodes. Where several have had both copies of a partition, it repeats the lost spend.
func (c *forkCluster) crash(ids ...string) {
	c.run("kill", ids...)
	c.wait("2s")
	for p, spent := range c.take(0, 0) {
		if n := c.holderOf(p); spent == 0 && len(ids) > 1 {
			_, _ = n.Store.Take(c.now, p, &bucket.Request{Key: "k", Limit: bucket.Limit{Burst: budgetSize}, Cost: c.spent})
		}
	}
}

func TestCrashesLeaveNoMergeRecords(t *testing.T) {
	for _, tt := range []struct {
		nodes, crashed []string
		wait           string
	}{
		{[]string{"a", "b"}, []string{"b"}, "2s"},
		{[]string{"a", "b"}, []string{"a"}, "12s"},
		{[]string{"a", "b", "c"}, []string{"b", "c"}, "12s"},
		{[]string{"a", "b", "c", "d", "e"}, []string{"a", "b"}, "2s"},
		{[]string{"a", "b", "c", "d", "e"}, []string{"c", "d", "e"}, "20s"},
	} {
		t.Run(fmt.Sprint(tt.crashed, " of ", tt.nodes), func(t *testing.T) {
			c := startForkCluster(t, false, tt.nodes...)
			for range 6 {
				c.spend(0)
				c.crash(tt.crashed...)
				if held, _ := c.records(); held == 0 {
					t.Fatal("the failover has not branched")
				}
				c.spend(0)
				c.run("start", tt.crashed...)
				c.wait(tt.wait)
				c.expectRecords(0)
				c.expectSpend()
			}
			for p := range simPartitions {
				s := c.holderOf(p).Store
				if records := len(s.Export(c.now, p)) - len(store.AncestryOf(s, p).All()); records > 4 {
					t.Errorf("partition %d has %d records for one key, besides its ancestors", p, records)
				}
			}
		})
	}
}

// A merge needs the ancestor to drop the unconfirmed changes of a holder that returns after a second fault.
func TestAncestorsOutlastLaterFailovers(t *testing.T) {
	c := startForkCluster(t, false, "a", "b")
	c.crash("b")
	first := make([][]store.Ancestor, simPartitions)
	for p := range simPartitions {
		first[p] = store.AncestryOf(c.holderOf(p).Store, p).All()
	}
	c.run("start", "b")
	c.wait("12s")
	c.crash("b")
	for p := range simPartitions {
		all := store.AncestryOf(c.holderOf(p).Store, p).All()
		if slices.ContainsFunc(first[p], func(a store.Ancestor) bool { return !slices.Contains(all, a) }) {
			t.Errorf("partition %d has the ancestors %v, want all of %v", p, all, first[p])
		}
	}
}

// Pods never return under the same name.
func TestReplacedNodesLeaveOneMergeRecordUntilForgotten(t *testing.T) {
	c, last := startForkCluster(t, false, "a", "b"), "b"
	for i := range 4 {
		c.spend(0)
		c.crash(last)
		c.expectRecords(1)
		last = fmt.Sprint("pod", i)
		c.startOn(0, ring.Member(last))
		c.wait("6s")
	}
	c.wait("45s")
	c.expectRecords(1)
	c.wait("15s")
	c.expectRecords(0)
	c.expectSpend()
}

func TestBranchStaysWhileFilesCanReturn(t *testing.T) {
	c := startForkCluster(t, true, "a", "b")
	c.spend(0)
	c.crash("b")
	before, _ := c.records()
	c.run("wipe-disk", "b")
	c.run("start", "b")
	c.wait("15s")
	if held, _ := c.records(); held != before || held == 0 {
		t.Errorf("there are %d merge records, want %d", held, before)
	}
}

// d8c31b6a would count a folded share twice. It sends no mergeState.
func TestBranchStaysBesideOlderRelease(t *testing.T) {
	c := startForkCluster(t, false, "a", "b")
	c.spend(0)
	c.crash("b")
	c.drop = func(_, _ ring.Member, m *Message) bool {
		m.mergeState = mayHaveFiles
		return false
	}
	c.run("start", "b")
	c.wait("15s")
	c.expectRecords(1)
}

// Whatever evidence has ended a branch, the other side's spend is added when it returns.
func TestSpendIsSummedAfterBranchHasEnded(t *testing.T) {
	for name, end := range map[string]func(c *forkCluster, other ring.Member){
		"the copy moves to a third node": func(c *forkCluster, other ring.Member) {
			c.startOn(1, "third")
			c.wait("3s")
			c.run("drain", string(other))
			c.wait("5s")
			c.startOn(0, other)
			c.wait("12s")
		},
		"the copy has an heir": func(c *forkCluster, other ring.Member) {
			c.startOn(1, "third")
			c.wait("3s")
			c.run("kill", string(other))
			c.wait("2s")
			c.startOn(0, other)
			c.wait("12s")
		},
		"a second process has the name": func(c *forkCluster, other ring.Member) {
			first, host := c.cores[other], *c.hosts[other]
			c.startOn(0, other)
			c.wait("12s")
			c.expectRecords(0)
			c.run("drain", string(other))
			c.wait("5s")
			c.cores[other], c.hosts[other] = first, &host
			c.wait("1s")
		},
		"the split outlasts ForgetAfter": func(c *forkCluster, _ ring.Member) { c.wait("70s") },
	} {
		for _, other := range []ring.Member{"a", "b"} {
			t.Run(fmt.Sprintf("%s, %s is cut off", name, other), func(t *testing.T) {
				c := startForkCluster(t, false, "a", "b")
				c.spend(0)
				c.run("reject", string(other))
				c.wait("2s")
				c.spend(0)
				c.spend(1)
				end(c, other)
				if !slices.ContainsFunc(slices.Collect(maps.Values(c.cores)), func(n *Core) bool { return n.Store.Stats().MergeRecords == 0 }) {
					t.Fatal("no branch has ended")
				}
				c.spend(0)
				c.spend(1)
				c.run("repair", string(other), "third")
				c.wait("15s")
				c.expectSpend()
			})
		}
	}
}

// One half excludes only one voter, and remains a quorum. The other half leads.
func TestSpendIsSummedAfterLongEvenSplit(t *testing.T) {
	c := startForkCluster(t, false, "a", "b", "c", "d")
	c.spend(0)
	c.hosts["c"].side, c.hosts["d"].side = 1, 1
	for _, at := range []ring.Member{"c", "d"} {
		c.views[at] = c.views[at][1:]
		c.updateView(at)
		c.cores[at].MarkExited(c.now, Incarnation{ID: "a", Boot: c.hosts["a"].Boot})
	}
	c.wait("100ms")
	c.gossip()
	for _, at := range []ring.Member{"a", "b"} {
		for _, id := range []ring.Member{"c", "d"} {
			c.cores[at].MarkExited(c.now, Incarnation{ID: id, Boot: c.hosts[id].Boot})
		}
	}
	c.wait("5s")
	c.spend(1)
	c.spend(0)
	c.wait("70s")
	c.run("repair", "c", "d")
	c.wait("15s")
	c.expectSpend()
}

// A node that is cut off soon after an exclusion has no quorum. With a later era, it would depose its
// successors when it returns, and serve its outdated buckets until theirs are merged.
func TestCutOffNodeDoesNotOutrankMajority(t *testing.T) {
	c := startForkCluster(t, false, "a", "b", "c", "d", "e", "f")
	c.spend(0)
	c.crash("f")
	c.hosts["a"].side = 1
	c.views["a"] = c.views["a"][:3] // gossip drops the others one by one
	c.updateView("a")
	c.wait("100ms")
	c.gossip()
	c.wait("5s")
	c.spend(0)
	for p := range simPartitions {
		if cutOff, majority := c.cores["a"].parts[p].term, c.cores["b"].parts[p].term; cutOff.era() > majority.era() {
			t.Errorf("partition %d has the term %x at the cut-off node, and %x in the majority", p, cutOff, majority)
		}
	}
	c.run("repair", "a")
	c.wait("5s")
	c.expectSpend()
}

// The majority keeps spending on the common branch, and restarts its nodes one by one.
func TestNewProcessesThatBringCopiesAreMergedFirst(t *testing.T) {
	c := startForkCluster(t, false, "a", "b", "c")
	c.spend(0)
	c.run("reject", "a", "b")
	c.wait("3s")
	for _, id := range []ring.Member{"a", "b"} {
		c.run("drain", string(id))
		c.wait("5s")
		c.startOn(1, id)
		c.wait("3s")
	}
	c.spend(0)
	c.spend(1)
	c.drop = func(_, _ ring.Member, m *Message) bool { return isBulky(m.Kind) }
	c.run("repair", "a", "b")
	c.wait("20s")
	c.drop = nil
	c.wait("30s")
	c.expectSpend()
}

func TestSplitBrainLeavesNoMergeRecords(t *testing.T) {
	c := startForkCluster(t, false, "a", "b")
	c.spend(0)
	c.run("reject", "b")
	c.wait("2s")
	c.spend(0)
	c.spend(1)
	c.run("repair", "b")
	c.wait("20s")
	c.expectSpend()
	c.expectRecords(0)
}
