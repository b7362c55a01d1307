package core

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/ring"
)

func TestJoinerClaimsPartitions(t *testing.T) {
	tc := newTestCluster(t, "a", "b")
	want := tc.tables.table([]ring.Member{"a", "b", "c"})
	tc.start("c", false)
	tc.sent = nil
	tc.setMembers("a", "b", "c")
	tc.settle()
	if got := tc.cores["c"].Held(); got != want.Count(2) || got == 0 {
		t.Errorf("c holds %d, want %d", got, want.Count(2))
	}
	var kinds []string
	for _, line := range tc.sent {
		if !slices.Contains(kinds, line) {
			kinds = append(kinds, line)
		}
	}
	for _, line := range []string{
		"c to a: claim", "c to b: claim", "a to c: handoff", "b to c: handoff",
	} {
		if !slices.Contains(kinds, line) {
			t.Errorf("there was no message %q; the messages were:\n%s", line, strings.Join(kinds, "\n"))
		}
	}
}

func TestHandoffPreservesUsage(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c")
	for p := range simPartitions {
		tc.takeTokens(p, fmt.Sprint("key ", p), 9)
	}
	for _, see := range [][]ring.Member{{"a", "b", "-c"}, {"-a", "b", "c"}, {"a", "b", "c"}} {
		tc.setMembers(see...)
		tc.settle()
		for p := range simPartitions {
			if tc.takeTokens(p, fmt.Sprint("key ", p), 2) {
				t.Fatalf("view %v: partition %d has forgotten its usage", see, p)
			}
		}
	}
}

func TestFailoverAfterHeirChange(t *testing.T) {
	tc := newTestCluster(t, "a", "b")
	for p := range simPartitions {
		tc.takeTokens(p, "k", 10)
	}
	tc.settle()
	tc.start("c", false)
	tc.setMembers("a", "b", "c") // some heirs change
	tc.settle()
	releases := 0
	for _, line := range tc.sent {
		if strings.HasSuffix(line, "release") {
			releases++
		}
	}
	if releases == 0 {
		t.Error("no former heir was released")
	}
	copies := 0
	for _, id := range sortedKeys(tc.cores) {
		for p := range simPartitions {
			if tc.cores[id].parts[p].replica.get().Exists() {
				copies++
			}
		}
	}
	if copies != simPartitions {
		t.Errorf("%d replicas are kept, want one for each of %d partitions", copies, simPartitions)
	}
	delete(tc.cores, "b")
	tc.setMembers("a", "c")
	tc.settle()
	for p := range simPartitions {
		if tc.takeTokens(p, "k", 1) {
			t.Errorf("partition %d gave tokens twice", p)
		}
	}
}

func TestReplicaIsResentAfterTermChange(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c")
	tc.start("d", false)
	heard := map[ring.Partition]bool{}
	tc.drop = func(from, _ ring.Member, m *Message) bool {
		for i := range m.Parts {
			if pl := &m.Parts[i]; m.Kind == Replicate && pl.Chunks > 0 && !heard[pl.Partition] {
				heard[pl.Partition] = true
				tc.cores[from].recordTerm(int(pl.Partition), pl.Term+1)
			}
		}
		return false
	}
	tc.setMembers("a", "b", "c", "d")
	tc.settle()
	if len(heard) == 0 {
		t.Fatal("no replica was made")
	}
	for id, c := range tc.cores {
		for p := range c.parts {
			if q := &c.parts[p]; q.state == holding && q.replication.get().heir == nil {
				t.Errorf("%s holds partition %d, which has no heir", id, p)
			}
		}
	}
}

// With only one other node there can be no second replica, so it does not wait.
func TestDrainWaitsForReplacementReplicas(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c")
	leaver := tc.cores["c"]
	if leaver.Kept() == 0 {
		t.Fatal("c has no replicas to begin with")
	}
	tc.drop = func(_, _ ring.Member, m *Message) bool { return m.Kind == Replicate || m.Kind == Release }
	tc.setMembers("a", "b", "-c")
	tc.settle()
	if has, kept := leaver.Has(), leaver.Kept(); has != 0 || kept == 0 {
		t.Errorf("c has %d partitions and keeps %d replicas while no other node can make them, want none and some", has, kept)
	}
	lost := 0
	tc.drop = func(_, _ ring.Member, m *Message) bool {
		if m.Kind != Release || lost == 10 {
			return false
		}
		lost++
		return true
	}
	tc.settle()
	if kept := leaver.Kept(); kept != 0 || lost < 10 {
		t.Errorf("c keeps %d replicas once others have them, after %d lost releases, want none after 10", kept, lost)
	}
	tc.setMembers("-b", "-c", "a")
	tc.settle()
	if kept := tc.cores["b"].Kept(); kept != 0 {
		t.Errorf("b keeps %d replicas for a, which has no other heir, want none", kept)
	}
}

func TestDrainWaitsForViewsToConverge(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c")
	leaver := tc.start("d", false)
	tc.views["d"] = []Member{{ID: "a", Boot: 1}, {ID: "b", Boot: 1}, {ID: "c", Boot: 1}, {ID: "d", Boot: 1, Draining: true}}
	tc.updateView("d")
	tc.settle()
	if kept := leaver.Kept(); kept != 0 || !leaver.MustStay() {
		t.Errorf("d keeps %d replicas; it may leave before the others know it: %v", kept, !leaver.MustStay())
	}
	tc.setMembers("a", "b", "c", "-d")
	tc.settle()
	if !leaver.Drained() || leaver.MustStay() {
		t.Errorf("d may not leave although the others know it, and keeps %d replicas", leaver.Kept())
	}
}

func TestFailoverWithoutReplicaStartsCold(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c")
	tc.takeTokens(0, "k", 10)
	tc.drop = func(_, _ ring.Member, m *Message) bool { return m.Kind == Replicate }
	holder := tc.holders()[:1]
	delete(tc.cores, ring.Member(holder))
	var left []ring.Member
	for _, id := range sortedKeys(tc.cores) {
		tc.cores[id].replicas.drop(0)
		left = append(left, id)
	}
	tc.setMembers(left...)
	tc.settle()
	next := tc.cores[ring.Member(tc.holders()[:1])]
	if next == nil {
		t.Fatalf("nobody holds partition 0: %s", tc.holders())
	}
	if _, cold := next.Store.Cold(0); !cold {
		t.Error("a partition without a replica is not cold")
	}
}

func TestLargePartitionIsChunked(t *testing.T) {
	tc := newTestCluster(t, "a")
	limit := bucket.Limit{Tokens: 1, Per: time.Hour, Burst: 10}
	a := tc.cores["a"]
	const keys = 2000
	key := func(i int) string { return fmt.Sprintf("%0*d", bucket.MaxKey, i) }
	for i := range keys {
		r := &bucket.Request{Key: key(i), Limit: limit, Cost: 10, ID: fmt.Sprintf("%0*d", bucket.MaxID, i)}
		if _, err := a.Store.Take(tc.now, 3, r); err != nil {
			t.Fatal(err)
		}
	}
	tc.start("b", false)
	tc.setMembers("a", "b")
	tc.settle()
	tc.setMembers("-a", "b")
	tc.settle()
	if got := len(store.WithoutLineage(tc.cores["b"].Store.Export(tc.now, 3))); got != keys {
		t.Errorf("%d buckets arrived, want %d", got, keys)
	}
	if got := len(tc.cores["b"].Store.ExportIDs(tc.now, 3)); got != keys {
		t.Errorf("%d request ids arrived, want %d", got, keys)
	}
	if tc.maxBytes > 256<<10 {
		t.Errorf("a message has %d bytes, want at most %d", tc.maxBytes, 256<<10)
	}
	for _, pl := range a.exportParcels(tc.now, 3, tc.cores["b"].Store, Parcel{}) {
		if got, most := len((&Message{Parts: []Parcel{pl}}).Append(nil)), pl.size()+entryBytes; got > most {
			t.Errorf("a chunk has %d bytes, want at most %d by its size method", got, most)
		}
	}
}
