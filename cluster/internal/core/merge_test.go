package core

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/core/internal/copies"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// A mergeNode is the target of partition 0, and gets copies of it from one peer.
type mergeNode struct {
	*Core
	t       *testing.T
	bug     string
	tables  *simTables
	journal [][]byte
	rounds  uint64
}

func newMergeNode(t *testing.T, tables *simTables, bug string) *mergeNode {
	t.Helper()
	n := &mergeNode{t: t, tables: tables, bug: bug}
	n.restart()
	return n
}

// restart begins a new run from the journal.
func (n *mergeNode) restart() {
	n.t.Helper()
	n.rounds++
	c, err := New(Config{
		Self: "a", Boot: n.rounds, Partitions: simPartitions, Store: simStore(), Replicas: simStore(), Saved: simStore(), NewSaved: simStore,
		Epoch: time.Unix(eraZero+1000, 0), Journal: func(m *Message) { n.journal = append(n.journal, m.AppendRecord(nil)) },
	})
	if err != nil {
		n.t.Fatal(err)
	}
	n.Core = c
	plantIn(c, n.bug)
	for _, record := range n.journal {
		if err := loadRecord(c, historyNow, historyNow, record); err != nil {
			n.t.Fatal(err)
		}
	}
	members := []Member{{ID: "a", Boot: c.Boot}, {ID: "b", Boot: 1}}
	c.View(historyNow, View{Members: members, Table: n.tables.table([]ring.Member{"a"})})
}

func (n *mergeNode) saveSnapshot(of *Core) {
	for _, msg := range of.SaveMessages(historyNow, 0) {
		msg.Boot = 0 // before all runs
		n.journal = append(n.journal, msg.AppendRecord(nil))
	}
}

// keeperOf returns a node that has c frozen.
func keeperOf(t *testing.T, c *knownCopy, parcelEntries int) *Core {
	t.Helper()
	n, err := New(Config{Self: "b", Boot: 1, Partitions: simPartitions, Store: c.clone().store, Replicas: simStore()})
	if err != nil {
		t.Fatal(err)
	}
	n.parts[0].state, n.sizes.parcelEntries = stale, parcelEntries
	n.parts[0].frozen().edit().onMerged(c.description)
	return n
}

// send encodes a transfer from keeper, in reverse order.
func (n *mergeNode) send(keeper *Core, kind Kind) *Message {
	n.t.Helper()
	n.rounds++
	parcels := keeper.exportTransfer(historyNow, inStore, kind, Parcel{Round: n.rounds, Stale: kind == Handoff})
	slices.Reverse(parcels)
	msg, err := readMessage((&Message{Kind: kind, Boot: 1, Parts: parcels}).Append(nil))
	if err != nil {
		n.t.Fatal(err)
	}
	return msg
}

// A way is how a copy reaches a node, which determines its place there.
type way string

const (
	byHandoff    way = "handoff" // or fetch
	asReplica    way = "replica" // as retained after a handoff
	byEvacuation way = "evacuation"
	fromDisk     way = "disk"  // only the first copy
	byOffer      way = "offer" // only the second, at a holder
)

func (n *mergeNode) receive(keeper *Core, by way) {
	q, peer := &n.parts[0], n.members["b"]
	n.fence.set(math.MaxInt64)
	switch by {
	case byHandoff:
		msg := n.send(keeper, Handoff)
		q.beginClaim(n.rounds)
		n.onHandoff(historyNow, peer, msg, &Reply{})
	case asReplica:
		n.mergeCopy(historyNow, 0, inReplicas, keeper.exportLocal(historyNow, 0, inStore))
		q.replica.edit().retain(nil, true)
		n.recordTerm(0, q.replica.get().Term())
	case byEvacuation:
		for i, parcels := 0, n.send(keeper, Merge).Parts; i < len(parcels); i++ {
			if a := n.assemblies.add(historyNow, Incarnation{}, &parcels[i]); a != nil {
				EvacuationOf(n.Core).keep(historyNow, "b", 0, a.whole(Merge))
			}
		}
	case fromDisk:
		n.saveSnapshot(keeper)
		n.restart()
	case byOffer:
		offer, r := newOffer(historyNow, 0, &savedCopy{description: keeper.parts[0].frozen().get().description}), new(Reply)
		n.onMerge(historyNow, peer, &Message{Parts: []Parcel{offer}}, r)
		if len(r.wantedOffers) > 0 {
			n.onMerge(historyNow, peer, n.send(keeper, Merge), r)
		}
	}
}

// hold starts the partition from the local copies, and returns what they add up to.
func (n *mergeNode) hold() (o outcome) {
	if n.parts[0].state != holding {
		n.startOrphan(historyNow, 0, nil)
	}
	for key := range historyKeys {
		d, _ := n.Store.Take(historyNow, 0, historyRequest(key, 0))
		o.spend[key] = 1000 - d.Remaining
	}
	if loss, isUnknown := n.Store.Unknown(0); isUnknown {
		o.lost = Term(loss.Term)
	}
	return o
}

// A mergeCase gives a node two copies.
type mergeCase struct {
	copies          [2]*knownCopy
	keepers         [2]*Core
	ways            [2]way
	restartsBetween bool
	isDuplicated    bool
}

func (c mergeCase) check(n *mergeNode) error {
	a, b := c.copies[0], c.copies[1]
	n.receive(c.keepers[0], c.ways[0])
	if c.restartsBetween {
		if c.ways[0] != byEvacuation { // the sources of the others stay, so only a snapshot has them
			n.saveSnapshot(n.Core)
		}
		n.restart()
	}
	if c.ways[1] == byOffer {
		n.hold()
	}
	n.receive(c.keepers[1], c.ways[1])
	if c.isDuplicated {
		n.receive(c.keepers[1], c.ways[1])
	}
	want := expectMerged(a, b, [2]bool{c.restartsBetween || c.ways[0] == fromDisk, false})
	if got := n.hold(); got != want {
		return fmt.Errorf("got %+v, want %+v", got, want)
	}
	if c.ways[1] == byOffer && a.era != b.era && c.isDuplicated { // the holder remembers it, so a reset stays
		if err := n.Store.Reset(0, historyRequest(ofRate, 0).Key); err != nil {
			return err
		}
		n.receive(c.keepers[1], byOffer)
		if got := n.hold(); got.spend[ofRate] != 0 {
			return fmt.Errorf("a duplicate undoes a reset: %+v", got)
		}
		return nil
	}
	n.restart()
	if got := n.hold(); got != want {
		return fmt.Errorf("after a restart: got %+v, want %+v", got, want)
	}
	return nil
}

// checkMerges takes two copies from a history, and merges them in every way.
func checkMerges(t *testing.T, tables *simTables, seed uint64, bug string) error {
	t.Helper()
	all, rng := newHistory(seed), rand.New(rand.NewPCG(seed, 98))
	i := rng.IntN(len(all))
	a, b := all[i], all[(i+1+rng.IntN(min(4, len(all)-1)))%len(all)]
	keepers := map[*knownCopy]*Core{a: keeperOf(t, a, 1<<rng.IntN(5)), b: keeperOf(t, b, 1<<rng.IntN(5))}
	for _, pair := range [][2]*knownCopy{{a, b}, {b, a}} {
		for _, first := range []way{byHandoff, asReplica, byEvacuation, fromDisk} {
			for _, second := range []way{byHandoff, asReplica, byEvacuation, byOffer} {
				if second == byOffer && pair[0].description.Newest().Compare(pair[1].description.Newest()) < 0 {
					continue // a failover fetches the newest copy
				}
				c := mergeCase{pair, [2]*Core{keepers[pair[0]], keepers[pair[1]]}, [2]way{first, second}, rng.IntN(2) == 0, rng.IntN(2) == 0}
				if err := c.check(newMergeNode(t, tables, bug)); err != nil {
					return fmt.Errorf("seed %d, %v, restart %t, duplicate %t: %w\n%v\n%v", seed, c.ways, c.restartsBetween, c.isDuplicated, err, pair[0], pair[1])
				}
			}
		}
	}
	return nil
}

// quickHistories suffice to find each disabled step of a merge.
const quickHistories = 60

func testMerges(t *testing.T, from, count uint64) {
	t.Helper()
	tables := newTables()
	for seed := from; seed < from+count; seed++ {
		if err := checkMerges(t, tables, seed, noBug); err != nil {
			t.Fatal(err)
		}
	}
}

// Two copies give the same spend and cold mark wherever they are, in either order, and despite
// duplicates and restarts.
func TestMergeMatchesHistory(t *testing.T) { testMerges(t, 0, quickHistories) }

func TestMergeMatchesManyHistories(t *testing.T) {
	testtier.Long(t)
	testMerges(t, quickHistories, 1000)
}

func reproMerge(t *testing.T, bug string) (shows bool) {
	t.Helper()
	tables := newTables()
	for seed := uint64(0); seed < quickHistories && !shows && bug != noBug; seed++ { // TestMergeMatchesHistory covers noBug
		shows = checkMerges(t, tables, seed, bug) != nil
	}
	return shows
}

// A saved copy with spend from two eras is not within a later holder's buckets, also after a restart.
func TestMixedCopyStaysMixedAfterRestart(t *testing.T) {
	const earlier, later = Term(1 << copies.EraBits), Term(2 << copies.EraBits)
	n := newMergeNode(t, newTables(), noBug)
	for _, term := range []Term{earlier, later} {
		state := store.State{Key: fmt.Sprint(term), Limit: bucket.Limit{Burst: 10}, Debt: 2}
		d := description{Last: versionAt(term, 5), Full: versionAt(term, copies.Final)}
		n.mergeCopy(historyNow, 0, inSaved, &wholeCopy{partitionCopy{Description: d}, copies.Contents{States: []store.State{state}}})
	}
	n.restart()
	n.becomeHolder(historyNow, 0, later.next()) // it descends from the later copy only
	n.mergeSaved(historyNow, 0)
	if _, has := n.Store.State(historyNow, 0, fmt.Sprint(earlier)); !has {
		t.Error("the earlier spend is dropped")
	}
}

// A state file keeps every part of a description, and has nothing that an older release would keep.
func TestSavedCopyKeepsDescription(t *testing.T) {
	want := description{
		Last: versionAt(9, 7), Full: versionAt(8, 5), ServedUntil: instantOf(3), IsMixed: true, IsFromDisk: true, WasFenced: true,
	}
	n := newMergeNode(t, newTables(), noBug)
	n.receive(keeperOf(t, &knownCopy{store: simStore(), description: want}, 1), fromDisk)
	if got := n.parts[0].saved().get().description; got != want {
		t.Errorf("loaded %+v, want %+v", got, want)
	}
	older, pl := simStore(), Parcel{description: &want}
	older.SetCold(0, 0, true)
	if err := older.Follow(0, 0, pl.packedStates()); err != nil || len(older.Export(0, 0)) > 0 {
		t.Errorf("an older release passes on %v; error: %v", older.Export(0, 0), err)
	}
}

// A copy in the journal replaces the earlier one only if all of its record was written.
func TestOnlyWholeCopiesAreLoaded(t *testing.T) {
	if reproTornCopy(t, noBug) {
		t.Error("a torn copy has replaced the earlier one, or a whole one has not")
	}
}

func reproTornCopy(t *testing.T, bug string) (shows bool) {
	t.Helper()
	record := func(boot, number uint64, parcels ...Parcel) *Message {
		return &Message{Kind: Merge, Boot: boot, Round: number, Parts: parcels}
	}
	chunk := func(i, of int, key string) Parcel {
		return Parcel{Term: 1, Round: 5, Chunk: i, Chunks: of, States: []store.State{{Key: key, Limit: bucket.Limit{Burst: 9}, Debt: 1}}}
	}
	end := Parcel{Term: 1, Round: 6}
	first, second, last := record(1, 2, chunk(0, 2, "x")), record(1, 2, chunk(1, 2, "y")), record(1, 2, end)
	for _, c := range []struct {
		journal []*Message // nil is damage
		want    string
	}{
		{[]*Message{first, second, last}, "xy"},
		{[]*Message{first, record(1, 2, chunk(1, 2, "y"), end)}, "xy"},
		{[]*Message{first}, "o"},
		{[]*Message{first, last}, "o"},
		{[]*Message{first, second, record(1, 3, end)}, "o"},
		{[]*Message{first, second, record(2, 2, end)}, "o"},
		{[]*Message{first, nil}, "x"},
	} {
		n := newMergeNode(t, newTables(), bug)
		for _, msg := range append([]*Message{record(1, 1, chunk(0, 1, "o"), end)}, c.journal...) {
			if msg == nil {
				n.LoadDamage(false)
			} else if err := loadRecord(n.Core, 0, 0, msg.AppendRecord(nil)); err != nil {
				t.Fatal(err)
			}
		}
		var got []byte
		for _, st := range n.Saved.Export(0, 0) {
			got = append(got, st.Key...)
		}
		slices.Sort(got)
		shows = shows || string(got) != c.want
	}
	return shows
}
