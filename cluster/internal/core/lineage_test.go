package core

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// These tests check that lineage survives when only part of a replica arrives.

// A diskCluster's nodes have journals.
type diskCluster struct {
	*testCluster
	bug      string
	journals map[ring.Member][][]byte
	boots    uint64
	staying  ring.Member // if set, all other nodes drain
}

// newDiskCluster starts five nodes.
func newDiskCluster(t *testing.T, bug string) *diskCluster {
	t.Helper()
	tc := &diskCluster{testCluster: newTestCluster(t), bug: bug, journals: map[ring.Member][][]byte{}}
	tc.boot("a", "b", "c", "d", "e")
	tc.settle()
	return tc
}

// boot starts the given nodes from their journals.
func (tc *diskCluster) boot(ids ...ring.Member) {
	tc.t.Helper()
	isRunning := len(tc.cores) > 0
	tc.boots++
	for _, id := range ids {
		c, err := New(Config{
			Self: id, Boot: tc.boots, Partitions: simPartitions, Store: simStore(), Replicas: simStore(),
			Saved: simStore(), NewSaved: simStore,
			Epoch: time.Unix(eraZero+1000, 0), Journal: func(m *Message) { tc.journals[id] = append(tc.journals[id], m.AppendRecord(nil)) },
		})
		if err != nil {
			tc.t.Fatal(err)
		}
		for _, record := range tc.journals[id] {
			if err := loadRecord(c, tc.now, tc.now, record); err != nil {
				tc.t.Fatal(err)
			}
		}
		tc.cores[id] = c
		if isRunning {
			c.ObserveAllHeld()
		}
	}
	tc.plantBug(tc.bug)
	tc.updateViews()
	tc.settle()
}

func loadRecord(c *Core, now, then bucket.Instant, record []byte) error {
	msg, err := readRecord(record)
	if err != nil {
		return err
	}
	return c.Load(now, then, msg)
}

func (tc *diskCluster) crash(ids ...ring.Member) {
	for _, id := range ids {
		delete(tc.cores, id)
	}
	tc.updateViews()
	tc.settle()
}

func (tc *diskCluster) updateViews() {
	var members []Member
	for _, id := range sortedKeys(tc.cores) {
		members = append(members, Member{ID: id, Boot: tc.cores[id].Boot, Draining: tc.staying != "" && id != tc.staying})
	}
	for _, m := range members {
		tc.views[m.ID] = members
		tc.updateView(m.ID)
	}
}

// holder returns the holder of partition 0.
func (tc *diskCluster) holder() *Core { return tc.cores[ring.Member(tc.holders()[:1])] }

// spend charges enough budgets in partition 0 to fill several chunks (parcels), and returns the
// distinct totals.
func (tc *diskCluster) spend(cost int64, isSync bool) (totals []int64) {
	tc.t.Helper()
	c := tc.holder()
	for i := range 2 * maxParcelEntries {
		key := fmt.Sprint("team ", i)
		d, err := c.Store.Take(tc.now, 0, &bucket.Request{Key: key, Limit: bucket.Limit{Burst: 10_000}, Cost: cost})
		if err != nil {
			tc.t.Fatal(err)
		}
		totals = append(totals, 10_000-d.Remaining)
		if isSync {
			o, _ := c.Copy(tc.now, 0, key, "", false)
			tc.deliver(c.Self, o)
		}
	}
	tc.advance(time.Second)
	slices.Sort(totals)
	return slices.Compact(totals)
}

// A partialReplica describes what the next heir gets between two crashes.
type partialReplica struct {
	parcel    int   // the only parcel that arrives, or -1
	cost      int64 // of the changes
	isSync    bool
	losesDisk bool // only the partial replica keeps the changes
}

// filter is a testCluster.drop that removes the other parcels. The remaining one is applied on arrival,
// as by an heir of an earlier release.
func (r partialReplica) filter(_, _ ring.Member, m *Message) bool {
	if m.Kind == Replicate && m.HasCopies() {
		m.Parts = slices.DeleteFunc(m.Parts, func(pl Parcel) bool { return pl.Partition == 0 && pl.Chunk != r.parcel })
		if i := slices.IndexFunc(m.Parts, func(pl Parcel) bool { return pl.Partition == 0 }); i >= 0 {
			m.Parts[i].Chunk, m.Parts[i].Chunks = 0, 0
		}
	}
	return false
}

// play crashes and restarts the heir and the holder twice, so that histories diverge, and verifies the spend.
func (r partialReplica) play(t *testing.T, bug string) error {
	t.Helper()
	tc := newDiskCluster(t, bug)
	for round := range int64(2) {
		tc.spend(400, false)
		holder, heir := tc.holder().Self, tc.holder().parts[0].replication.get().heir.id
		tc.drop = r.filter
		tc.crash(heir)
		tc.spend(r.cost, r.isSync)
		tc.drop = nil
		tc.crash(holder)
		tc.spend(20, false)
		if r.losesDisk {
			delete(tc.journals, holder)
		}
		tc.boot(holder, heir)
		if got, expected := tc.spend(0, false), (round+1)*(420+r.cost); !slices.Equal(got, []int64{expected}) {
			return fmt.Errorf("the budgets have spent %v, expected %d", got, expected)
		}
	}
	return nil
}

// Failover starts from a partial replica, and the full copies return later.
func TestPartialReplicaCountsOnce(t *testing.T) {
	testtier.Slow(t)
	for _, r := range []partialReplica{
		{parcel: -1, cost: 1},
		{parcel: -1, cost: 1, isSync: true},
		{parcel: -1, cost: 1, isSync: true, losesDisk: true},
		{parcel: 0},
		{parcel: 1},
	} {
		if err := r.play(t, noBug); err != nil {
			t.Errorf("%+v: %v", r, err)
		}
	}
}

func (r partialReplica) repro(t *testing.T, bug string) (shows bool) {
	t.Helper()
	return r.play(t, bug) != nil
}

// reproHiddenHeir isolates a holder with its new heir. With the bug, it confirms a sync change that
// the former heir lacks.
func reproHiddenHeir(t *testing.T, bug string) (shows bool) {
	t.Helper()
	tc := newDiskCluster(t, bug)
	tc.spend(400, false)
	c := tc.holder()
	others := slices.DeleteFunc(sortedKeys(tc.cores), func(id ring.Member) bool { return id == c.Self || id == c.parts[0].replication.get().heir.id })
	tc.views[c.Self] = []Member{{ID: c.Self, Boot: 1}, {ID: others[0], Boot: 1}, {ID: others[1], Boot: 1}}
	tc.updateView(c.Self)
	tc.split(nil, []ring.Member{c.Self, c.rings.heirOf(0).id})
	for range 3 {
		tc.advance(100 * time.Millisecond)
		o, _ := c.Copy(tc.now, 0, "team 0", "", false)
		r := tc.cores[o.To].Receive(tc.now, c.Self, o.Msg)
		c.Done(tc.now, o, r)
		shows = shows || r.Known && len(r.unconfirmed)+len(r.DeposedBy) == 0
	}
	return shows
}

// loseHeir crashes the heir after a spend of 400. The next heir gets only a sync charge of 1.
func (tc *diskCluster) loseHeir() (holder, heir, next ring.Member) {
	tc.t.Helper()
	tc.spend(400, false)
	holder, heir = tc.holder().Self, tc.holder().parts[0].replication.get().heir.id
	tc.drop = partialReplica{parcel: -1}.filter
	tc.crash(heir)
	tc.spend(1, true)
	return holder, heir, tc.holder().rings.heirOf(0).id
}

// Both nodes that recorded a later sync change are down.
func TestFormerHeirIsBelowWatermark(t *testing.T) {
	tc := newDiskCluster(t, noBug)
	holder, heir, next := tc.loseHeir()
	tc.drop = nil
	tc.crash(holder, next)
	tc.boot(heir)
	if _, isUnknown := tc.holder().Store.Unknown(0); !isUnknown {
		t.Error("the spend is known, expected unknown")
	}
	tc.spend(20, false)
	tc.boot(holder, next)
	tc.expectKnown(421)
}

// The holder crashes after merging the lost copy, before replicating it.
func TestRecoveredSpendSurvivesCrash(t *testing.T) {
	testtier.Slow(t)
	tc := newDiskCluster(t, noBug)
	tc.spend(400, false)
	holder, heir := tc.holder().Self, tc.holder().parts[0].replication.get().heir.id
	tc.crash(holder, heir)
	tc.spend(20, false)
	tc.drop = func(_, _ ring.Member, m *Message) bool { return m.Kind == Replicate }
	tc.boot(holder, heir)
	tc.expectKnown(420)
	holder, tc.drop = tc.holder().Self, nil
	tc.crash(holder)
	tc.boot(holder)
	tc.expectKnown(420)
}

// A restarted heir gets a change meant for its previous incarnation.
func TestChangeForPreviousRunCountsOnce(t *testing.T) {
	for _, losesDisk := range []bool{false, true} {
		tc := newDiskCluster(t, noBug)
		tc.spend(400, false)
		holder := tc.holder().Self
		late, _ := tc.holder().Copy(tc.now, 0, "team 0", "", false)
		tc.drop = func(_, _ ring.Member, m *Message) bool { return m.Kind == Replicate || m.Kind == Merge }
		if losesDisk {
			delete(tc.journals, late.To)
		}
		tc.boot(late.To)
		tc.drop = nil
		tc.deliver(holder, late)
		tc.crash(holder)
		tc.boot(holder)
		tc.expectKnown(400)
	}
}

func (tc *diskCluster) expectKnown(total int64) {
	tc.t.Helper()
	_, isUnknown := tc.holder().Store.Unknown(0)
	if got := tc.spend(0, false); isUnknown || !slices.Equal(got, []int64{total}) {
		tc.t.Errorf("the budgets have spent %v, unknown: %v; expected %d", got, isUnknown, total)
	}
}

// The next heir's full replica and later changes arrive after the holder and the former heir have
// crashed. It must have every change that was confirmed, or not count as complete.
func TestNextHeirHidesNoConfirmedChange(t *testing.T) {
	for _, isFillAbandoned := range []bool{false, true} {
		tc := newDiskCluster(t, noBug)
		c := tc.holder()
		former := c.parts[0].replication.get().heir.id
		take := func(key string) { tc.takeAt(c, 0, bucket.Request{Key: key, Limit: bucket.Limit{Burst: 10}, Cost: 1}) }
		var late []Envelope
		step := func() { // delivers all but the replication to the next heir
			tc.now += bucket.Instant(simTick)
			c.Tick(tc.now)
			for _, o := range c.Outbox() {
				if o.Msg.Kind == Replicate && o.To != former {
					late = append(late, o)
				} else {
					tc.deliver(c.Self, o)
				}
			}
		}
		others := slices.DeleteFunc(sortedKeys(tc.cores), func(id ring.Member) bool { return id == c.Self || id == former })
		c.View(tc.now, View{Members: tc.views[c.Self], Table: c.rings.table, Heirs: tc.tables.table(others[:1])})
		step()
		if isFillAbandoned {
			c.parts[0].replication.edit().restart()
		}
		confirmed := 0
		for i := range 4 {
			take(fmt.Sprint("async ", i))
			step()
			take("sync")
			o, _ := c.Copy(tc.now, 0, "sync", "", false)
			r := tc.cores[o.To].Receive(tc.now, c.Self, o.Msg)
			if c.Done(tc.now, o, r); r.Confirms(0) {
				confirmed = i + 1
			}
		}
		if isFillAbandoned && confirmed == 0 {
			t.Fatal("the former heir confirms nothing, although no full replica is in flight")
		}
		for _, o := range late {
			tc.cores[o.To].Receive(tc.now, c.Self, o.Msg)
		}
		tc.crash(c.Self, former)
		st, _ := tc.holder().Store.State(tc.now, 0, "sync")
		if _, isUnknown := tc.holder().Store.Unknown(0); !isUnknown && st.Debt < int64(confirmed) {
			t.Errorf("abandoned fill %t: %d of %d confirmed tokens are counted, without a mark", isFillAbandoned, st.Debt, confirmed)
		}
	}
}
