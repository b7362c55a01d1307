package core

import (
	"math"
	"slices"
	"testing"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/core/internal/copies"
	"github.com/noriahq/noria/ring"
)

// A transfer has its copy's description, and the term of a loss that the buckets do not record.
func TestTransferDescribesCopy(t *testing.T) {
	want := description{Last: versionAt(7, 60), Full: versionAt(7, 50), ServedUntil: historyNow - 5, IsMixed: true, WasFenced: true}
	for _, kind := range []Kind{Handoff, Merge} {
		keeper := keeperOf(t, &knownCopy{store: simStore(), description: want}, 1)
		pl := keeper.exportTransfer(historyNow, inStore, kind, Parcel{Stale: kind == Handoff})[0]
		if got := pl.describedCopy(historyNow, kind).Description; got != want {
			t.Errorf("a %s has %+v, want %+v", kind.name(), got, want)
		}
	}
	pl := Parcel{Term: 9, Cold: true, ColdFor: 3, LostTerm: 4}
	if got, want := pl.describedCopy(10, Handoff).Loss, (copies.Loss[Term]{IsCold: true, Since: 7, Version: versionAt(4, 0)}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// A copy without a description cannot be compared, so its sender must keep it.
func TestUndescribedCopyIsIgnored(t *testing.T) {
	tc := newTestCluster(t, "a", "b")
	a := tc.cores["a"]
	p := ring.Partition(slices.IndexFunc(a.parts, func(q partition) bool { return q.state == holding }))
	spent := []store.State{{Key: "k", Limit: bucket.Limit{Burst: 10}, Debt: 10}}
	for name, msg := range map[string]Message{
		"a stale handoff": {Kind: Handoff, Parts: []Parcel{{Partition: p, Term: 1, Chunks: 1, Stale: true, States: spent}}},
		"an offer":        {Kind: Merge, Parts: []Parcel{{Partition: p, Term: 1}}},
		"a merge":         {Kind: Merge, Parts: []Parcel{{Partition: p, Term: 1, Chunks: 1, States: spent}}},
		"an evacuation":   {Kind: Merge, Parts: []Parcel{{Partition: p, Term: 1, Chunks: 1, States: spent}}, isEvacuation: true},
	} {
		msg.Boot, msg.Epoch = 1, a.epoch
		if r := a.Receive(tc.now, "b", &msg); r.Known || len(r.Taken) > 0 {
			t.Errorf("%s without a description gets %+v, want it ignored", name, r)
		}
		msg.Parts[0].describe(tc.now, description{Last: versionAt(1, 1)})
		if !msg.IsDescribed() {
			t.Errorf("%s with a description is ignored", name)
		}
	}
	if !tc.takeTokens(int(p), "k", 10) {
		t.Error("the buckets were merged")
	}
}

func TestLargestOfferFitsMessage(t *testing.T) {
	last := versionAt(maxTerm, copies.Final)
	c := savedCopy{Last: last, Full: last, ServedUntil: math.MinInt64 / 2, IsMixed: true, IsFromDisk: true, WasFenced: true}
	msg := Message{Kind: Merge}
	for range maxOffers {
		msg.Parts = append(msg.Parts, newOffer(0, math.MaxUint16, &c))
	}
	if size := len(msg.Append(nil)); size > maxBatchBytes {
		t.Errorf("the message has %d bytes, want at most %d", size, maxBatchBytes)
	}
}

func TestInvalidDescriptionIsRejected(t *testing.T) {
	n := newTestCluster(t, "a").cores["a"]
	for d, want := range map[description]bool{{Last: versionAt(3, 1)}: true, {Last: versionAt(2, 1)}: false, {Full: versionAt(3, 1)}: false} {
		if n.isValid(&Message{Kind: Merge, Parts: []Parcel{{Term: 3, description: &d}}}) != want {
			t.Errorf("%+v: want valid %t", d, want)
		}
	}
	pl := Parcel{States: []store.State{{Key: descriptionMark + "\xff"}}}
	if pl.unpackDescription(); pl.isDescribed() || len(pl.States) > 0 {
		t.Errorf("an undecodable description gives %+v", pl)
	}
}

// A fetched replica counts as complete only if it has reached the watermark, whichever node takes over.
func TestFetchedReplicaMustReachWatermark(t *testing.T) {
	for _, isBehind := range []bool{false, true} {
		tc := newDiskCluster(t, noBug)
		paused := tc.cores[tc.holder().parts[0].replication.get().heir.id]
		if isBehind {
			holder, _, next := tc.loseHeir()
			delete(tc.cores, holder)
			delete(tc.cores, next)
			tc.cores[paused.Self], tc.drop = paused, nil
		} else {
			tc.spend(401, false)
			delete(tc.cores, tc.holder().Self)
		}
		tc.staying = "z" // so that another node takes over
		tc.boot("z")
		if _, isUnknown := tc.holder().Store.Unknown(0); isUnknown != isBehind || tc.holder().Self != "z" {
			t.Errorf("behind %t: the spend is unknown at %s: %t", isBehind, tc.holder().Self, isUnknown)
		}
	}
}
