package core

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

const (
	loadedPartitions = 256
	loadedKeys       = 6 * maxStepRemovals
)

// A loadedCluster has many spent quotas, and fails if one step moves too many buckets.
type loadedCluster struct {
	*testCluster
	keys [loadedPartitions]int // per partition
}

func newLoadedCluster(t *testing.T, seed uint64, ids ...ring.Member) *loadedCluster {
	t.Helper()
	tc := &loadedCluster{testCluster: newTestCluster(t)}
	build, err := ring.NewBuilder(ring.Params{Partitions: loadedPartitions})
	if err != nil {
		t.Fatal(err)
	}
	tc.tables.build, tc.tables.made = build, map[string]*ring.Table{}
	for i, id := range ids {
		tc.start(id, i == 0)
	}
	tc.setMembers(ids...)
	tc.settle()
	rng := rand.New(rand.NewPCG(seed, 0))
	for i := range loadedKeys {
		p := rng.IntN(loadedPartitions)
		tc.keys[p]++
		if _, err := tc.holderOf(p).Store.Take(tc.now,
			p, &bucket.Request{Key: fmt.Sprint(i), Limit: bucket.Limit{Burst: 5}, Cost: 5}); err != nil {
			t.Fatal(err)
		}
	}
	tc.settle()
	return tc
}

func (tc *loadedCluster) start(id ring.Member, founder bool) *Core {
	tc.t.Helper()
	newStore := func() *store.Store {
		s, err := store.New(store.Config{Partitions: loadedPartitions})
		if err != nil {
			tc.t.Fatal(err)
		}
		return s
	}
	c, err := New(Config{
		MayBootstrap: founder, Self: id, Boot: 1, Store: newStore(), Replicas: newStore(), Saved: newStore(),
		Partitions: loadedPartitions, MoveRate: 1 << 30,
	})
	if err != nil {
		tc.t.Fatal(err)
	}
	tc.cores[id] = c
	return c
}

func (tc *loadedCluster) holderOf(p int) *Core {
	for _, c := range tc.cores {
		if c.parts[p].state == holding {
			return c
		}
	}
	return nil
}

// step runs do, which may step each core once, and checks the bucket limits.
func (tc *loadedCluster) step(do func()) {
	tc.t.Helper()
	before := map[*store.Store]int{}
	for _, c := range tc.cores {
		for _, s := range []*store.Store{c.Store, c.Replicas, c.Saved} {
			if s != nil {
				before[s] = s.Stats().Keys
			}
		}
	}
	do()
	largest := slices.Max(tc.keys[:])
	for s, had := range before {
		if has := s.Stats().Keys; has-had > maxStepCopies+largest || had-has > maxStepRemovals+largest {
			tc.t.Fatalf("one step took a store from %d to %d buckets", had, has)
		}
	}
}

func (tc *loadedCluster) tick() {
	tc.t.Helper()
	for _, id := range sortedKeys(tc.cores) {
		tc.step(func() { tc.cores[id].Tick(tc.now) })
	}
	for more := true; more; {
		more = false
		for _, id := range sortedKeys(tc.cores) {
			for _, o := range tc.cores[id].Outbox() {
				more = true
				tc.step(func() { tc.deliver(id, o) })
			}
		}
	}
	tc.now += bucket.Instant(20 * time.Millisecond)
}

// run is settle with checked steps.
func (tc *loadedCluster) run() {
	tc.t.Helper()
	for range 150 {
		tc.tick()
	}
}

// countKeys omits the records of branches.
func (tc *loadedCluster) countKeys(of *store.Store, p int) int {
	return len(slices.DeleteFunc(of.Export(tc.now, p), func(st store.State) bool { return store.IsBookkeeping(st.Key) }))
}

// checkReplicated checks that exactly the holders and heirs have all keys.
func (tc *loadedCluster) checkReplicated() {
	tc.t.Helper()
	for p, want := range tc.keys {
		c := tc.holderOf(p)
		if c == nil {
			tc.t.Fatalf("no node holds partition %d", p)
		}
		if _, cold := c.Store.Cold(p); cold || tc.countKeys(c.Store, p) != want {
			tc.t.Fatalf("partition %d has %d buckets, want %d; cold: %v", p, tc.countKeys(c.Store, p), want, cold)
		}
		for id, o := range tc.cores {
			got, isHeir := tc.countKeys(o.Replicas, p), c.rings.heirOf(p).name() == id
			if isHeir && got != want || !isHeir && o.Replicas.Len(p) != 0 {
				tc.t.Fatalf("%s has %d replicas of the %d buckets of partition %d; it is the heir: %v", id, got, want, p, isHeir)
			}
		}
	}
}

// crashThird crashes c and ticks until a begins failover. It returns the orphans, or holderless
// partitions, that remain.
func (tc *loadedCluster) crashThird() (waiting []int) {
	tc.t.Helper()
	delete(tc.cores, "c")
	tc.setMembers("a", "b")
	a := tc.cores["a"]
	for held, ticks := a.Held(), 0; a.Held() == held && ticks < 150; ticks++ {
		tc.tick()
	}
	for p := range loadedPartitions {
		if a.wantsPartition(p) {
			waiting = append(waiting, p)
		}
	}
	if len(waiting) == 0 {
		tc.t.Fatal("a has started all orphans in one step")
	}
	return waiting
}

// Partitions with waiting requests go first.
func TestFailoverIsIncremental(t *testing.T) {
	testtier.Slow(t)
	tc := newLoadedCluster(t, 1, "a", "b", "c")
	a, waiting := tc.cores["a"], tc.crashThird()
	if rest := a.NextTick(tc.now); rest > time.Millisecond {
		t.Errorf("a rests for %v while orphans wait, want at most 1ms", rest)
	}
	last := ring.Partition(waiting[len(waiting)-1])
	a.Await(last)
	tc.step(func() { a.Tick(tc.now) })
	if !a.Holds(last) || a.Wants() == 0 {
		t.Errorf("one step later, a holds the awaited partition: %v; it lacks %d others, want some", a.Holds(last), a.Wants())
	}
	tc.run()
	tc.checkReplicated()
}

func TestFencingOrViewChangeCancelsPendingFailover(t *testing.T) {
	testtier.Slow(t)
	for name, change := range map[string]func(tc *loadedCluster, a *Core){
		"fence": func(tc *loadedCluster, a *Core) {
			a.stopDeciding(tc.now)
			a.updateFence(tc.now)
		},
		"view": func(tc *loadedCluster, _ *Core) {
			tc.start("d", false)
			tc.setMembers("a", "b", "d")
		},
	} {
		t.Run(name, func(t *testing.T) {
			tc := newLoadedCluster(t, 2, "a", "b", "c")
			tc.crashThird()
			a := tc.cores["a"]
			change(tc, a)
			held := a.Held()
			a.Tick(tc.now)
			if a.Held() != held || !a.IsDeciding(tc.now) {
				t.Errorf("a went from %d to %d partitions without a new round; it decides: %v", held, a.Held(), a.IsDeciding(tc.now))
			}
			tc.run()
			tc.checkReplicated()
		})
	}
}

func TestReplicaPurgeIsIncremental(t *testing.T) {
	testtier.Slow(t)
	tc := newLoadedCluster(t, 3, "a", "b", "c")
	tc.drop = func(_, _ ring.Member, m *Message) bool { return m.Kind == Release }
	tc.setMembers("a", "b", "-c")
	tc.run()
	if kept := tc.cores["c"].Replicas.Stats().Keys; kept < loadedKeys/2 {
		t.Fatalf("c keeps %d replicas before the releases, want at least %d", kept, loadedKeys/2)
	}
	tc.drop = nil
	tc.run()
	tc.checkReplicated()
}

func TestFencedNodeHandsOffAwaitedPartitionsFirst(t *testing.T) {
	testtier.Slow(t)
	tc := newLoadedCluster(t, 5, "a", "b", "c")
	tc.setMembers("a", "b", "-c")
	c := tc.cores["c"]
	for _, o := range tc.cores["a"].Outbox() {
		tc.deliver("a", o)
	}
	c.stopDeciding(tc.now)
	toA := c.members["a"]
	if len(toA.handoffs) < 10 {
		t.Fatalf("%d partitions wait for their handoff, want at least 10", len(toA.handoffs))
	}
	last := toA.handoffs[len(toA.handoffs)-1]
	c.Await(ring.Partition(last))
	for _, o := range c.Outbox() {
		tc.deliver("c", o)
	}
	if slices.Contains(toA.handoffs, last) || len(toA.handoffs) == 0 {
		t.Errorf("the partitions %v still wait, want some, and not %d", toA.handoffs, last)
	}
	tc.run()
	tc.checkReplicated()
}

func TestQueuesAreSentInSteps(t *testing.T) {
	for keys := 100; keys <= 3000; keys += 50 {
		m, queue := &member{}, make([]int, 100)
		k := &packer{maxParcels: maxMessageParcels, send: func([]Parcel) { m.bulk++ }}
		states := make([]store.State, keys)
		drainQueue(m, &queue, k, func(int) {
			for some := range chunkBySize(states, maxParcelEntries, stateSize) {
				k.add(Parcel{States: some})
			}
		})
		const perMessage = (maxMessageBytes + maxParcelEntries*entryBytes) / entryBytes
		if packed, most := (100-len(queue))*keys, (maxBulk+1)*perMessage+keys; packed == 0 || packed > most {
			t.Errorf("one step packed %d buckets of partitions with %d each, want 1 to %d", packed, keys, most)
		}
	}
}

func TestDroppedReplicaDoesNotReturn(t *testing.T) {
	for name, fill := range map[string]func(tc *testCluster, c *Core, p int){
		"from the holder": func(tc *testCluster, c *Core, p int) { c.replicas.apply(tc.now, p, &Parcel{}, 1, true) },
		"after a handoff": func(tc *testCluster, c *Core, p int) { c.keepAsReplica(tc.now, p, nil, c.parts[p].term+1) },
	} {
		tc := newTestCluster(t, "a", "b")
		p := slices.IndexFunc(tc.cores["a"].parts, func(q partition) bool { return q.state == holding })
		tc.takeTokens(p, "old", 10)
		tc.settle()
		b := tc.cores["b"]
		b.Replicas.SetCold(p, tc.now, true)
		b.replicas.drop(p)
		if b.Replicas.Len(p) == 0 {
			t.Fatal("no bucket waits for its removal")
		}
		fill(tc, b, p)
		if _, cold := b.Replicas.Cold(p); cold || b.Replicas.Len(p) > 0 {
			t.Errorf("a new replica %s has %d old buckets; it has the old cold mark: %v", name, b.Replicas.Len(p), cold)
		}
	}
}

func TestRestoreIsIncremental(t *testing.T) {
	testtier.Slow(t)
	for _, ids := range [][]ring.Member{{"a", "b", "c"}, {"a"}} {
		tc := newLoadedCluster(t, 4, ids...)
		for _, id := range ids {
			tc.restart(id)
		}
		tc.step(func() { tc.setMembers(ids...) })
		tc.run()
		tc.checkReplicated()
	}
}

// A late node receives many empty partitions in one message.
func TestSavedStateMergeIsIncremental(t *testing.T) {
	testtier.Slow(t)
	tc := newLoadedCluster(t, 7, "a", "b")
	saved := tc.restart("b")
	delete(tc.cores, "b")
	tc.restart("a").Epoch = time.Unix(2*eraZero, 0) // so that its terms show that it lacks b's buckets
	tc.cores["a"].ObserveAllHeld()
	tc.setMembers("a")
	tc.run()
	tc.cores["b"] = saved
	tc.step(func() { tc.setMembers("a", "b") })
	tc.run()
	for p, want := range tc.keys {
		c := tc.holderOf(p)
		held, replicated := tc.countKeys(c.Store, p), tc.countKeys(tc.cores[c.rings.heirOf(p).id].Replicas, p)
		if held != want || replicated != want {
			t.Fatalf("partition %d has %d buckets, and its replica %d; want %d", p, held, replicated, want)
		}
	}
}

func (tc *loadedCluster) restart(id ring.Member) *Core {
	tc.t.Helper()
	was := tc.cores[id]
	c := tc.start(id, was.MayBootstrap)
	for p := range ring.Partition(loadedPartitions) {
		parcels, _ := was.Save(tc.now, p)
		for _, msg := range Messages(parcels) {
			if err := c.Load(tc.now, tc.now, msg); err != nil {
				tc.t.Fatal(err)
			}
		}
	}
	return c
}

// However few keys a cluster has, a failover takes short steps, and the first serves a waiting request.
func TestFailoverOfEmptyPartitionsTakesSteps(t *testing.T) {
	const perStep = maxStepCopies / partitionOverhead
	for _, ids := range [][]ring.Member{{"a", "b"}, {"a", "b", "c"}} {
		wc := newWideCluster(t, widePartitions, ids...)
		a, lost := wc.cores[0], wc.cores[len(ids)-1]
		wc.onExit(wc.crashLast())
		awaited := ring.Partition(wc.partitions - 1)
		for !lost.Holds(awaited) || !a.rings.isTarget(int(awaited)) {
			awaited--
		}
		a.Await(awaited)
		countPromoted := func() (count int) {
			for p := range ring.Partition(wc.partitions) {
				if lost.Holds(p) && a.Holds(p) {
					count++
				}
			}
			return count
		}
		for range 100 {
			promoted, unbranched := countPromoted(), countUnbranched(a)
			wc.tick(time.Millisecond)
			started, branched := countPromoted()-promoted, unbranched-countUnbranched(a)
			if started > perStep || branched > perStep {
				t.Fatalf("%d nodes: a step has promoted %d replicas and branched %d partitions, want at most %d", len(ids), started, branched, perStep)
			}
			if started > 0 && !a.Holds(awaited) {
				t.Fatalf("%d nodes: %d partitions have started before the awaited one", len(ids), started)
			}
		}
		if wc.held() < wc.partitions || countUnbranched(a) > 0 {
			t.Errorf("%d nodes: %d partitions are held, and %d unbranched", len(ids), wc.held(), countUnbranched(a))
		}
	}
}

// The survivor of most nodes also branches its own partitions in short steps.
func TestEmptyPartitionsBranchInSteps(t *testing.T) {
	wc := newWideCluster(t, widePartitions, "a", "b")
	a := wc.cores[0]
	a.minority.term = a.newEra(wc.now, slices.MaxFunc(a.parts, func(q, r partition) int { return cmp.Compare(q.term, r.term) }).term)
	a.branchHeld(wc.now)
	if branched := a.Held() - countUnbranched(a); branched == 0 || branched > maxStepCopies/partitionOverhead {
		t.Errorf("a step has branched %d partitions, want 1 to %d", branched, maxStepCopies/partitionOverhead)
	}
}

func countUnbranched(n *Core) (count int) {
	for p := range n.parts {
		if q := &n.parts[p]; q.state == holding && (q.term < n.minority.term || q.branchBase().get().Term > 0) {
			count++
		}
	}
	return count
}
