package core

import (
	"math"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core/internal/copies"
)

// An older release reads the same facts from our parcels as from its own, and what we read from its
// parcels never claims more than the copy has.
func TestDescriptionForOlderRelease(t *testing.T) {
	const term = 7
	at := func(seq uint64) version { return versionAt(term, seq) }
	final, served := at(copies.Final), historyNow-5
	for name, c := range map[string]struct {
		kind       Kind
		copy, read description // the latter defaults to the former
		fields     Parcel
	}{
		"a fenced holder's handoff": {
			kind: Handoff, copy: description{Last: final, Full: final, ServedUntil: served, WasFenced: true},
			fields: Parcel{LastOfHolder: true, Fenced: true, StoppedFor: 5},
		},
		"a fetched replica": {
			kind: Handoff, copy: description{Last: at(60), Full: at(50)},
			read: description{Last: at(0), Full: at(copies.First), IsMixed: true},
		},
		"a former heir's replica": {
			kind: Handoff, copy: description{Last: at(60), Full: at(49)},
			fields: Parcel{Incomplete: true}, read: description{Last: at(0), IsMixed: true},
		},
		"a partial replica": {
			kind: Handoff, copy: description{Last: at(60), Full: versionAt(term-1, 5), IsFromDisk: true},
			fields: Parcel{Incomplete: true, FromDisk: true}, read: description{Last: at(0), IsMixed: true, IsFromDisk: true},
		},
		"an unacknowledged handoff": {
			kind: Handoff, copy: description{Last: versionAt(term, copies.Final), Full: versionAt(term+1, copies.First)},
			fields: Parcel{isAsHandedOff: true},
			read:   description{Last: versionAt(term+1, 0), Full: versionAt(term+1, copies.First), IsMixed: true},
		},
		"a saved replica": {
			kind: Merge, copy: description{Last: at(60), Full: at(50), IsMixed: true, IsFromDisk: true},
			fields: Parcel{Whole: 50, lastSeq: 60, isMixed: true},
		},
		"a saved partial replica": {
			kind: Merge, copy: description{Last: at(60)},
			fields: Parcel{Incomplete: true, lastSeq: 60}, read: description{Last: at(60), IsFromDisk: true},
		},
		"a saved handoff": {
			kind: Merge, copy: description{Last: versionAt(term-1, 9), Full: at(copies.First)},
			fields: Parcel{Whole: copies.First, lastSeq: copies.First},
			read:   description{Last: at(copies.First), Full: at(copies.First), IsFromDisk: true},
		},
	} {
		keeper := keeperOf(t, &knownCopy{store: simStore(), description: c.copy}, 1)
		keeper.parts[0].floor.edit().announced = at(50)
		pl := keeper.exportTransfer(historyNow, inStore, c.kind, Parcel{Stale: c.kind == Handoff})[0]
		if got := pl.describedCopy(historyNow, c.kind).Description; got != c.copy {
			t.Errorf("%s: this release reads %+v", name, got)
		}
		pl.description, c.fields.Term, c.fields.Chunks, c.fields.Stale = nil, c.copy.Term(), 1, c.kind == Handoff
		if diff := cmp.Diff(c.fields, pl, sameMessage); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
		if !c.read.Exists() {
			c.read = c.copy
		}
		if got := pl.describedCopy(historyNow, c.kind).Description; got != c.read {
			t.Errorf("%s: read %+v from an older release, want %+v", name, got, c.read)
		}
	}
}

func TestOfferOfOlderRelease(t *testing.T) {
	for _, full := range []version{{}, versionAt(7, copies.Final)} {
		want := description{Last: versionAt(7, 60), Full: full, IsMixed: full.Seq > 0, IsFromDisk: true}
		offer := newOffer(0, &member{protocol: 9}, 0, &savedCopy{description: want})
		offer.description = nil
		if got := offer.describedCopy(0, Merge).Description; got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}

// A mixed copy has more than its version shows. Version 8 cannot say so, but the holder must still ask for it.
func TestMixedCopyIsWantedInVersion8(t *testing.T) {
	const era = 1 << copies.EraBits
	replica := description{Last: versionAt(era, 60), Full: versionAt(era, 50)}
	for _, term := range []Term{era, 2 * era} {
		final := versionAt(term, copies.Final)
		holder := &partitionCopy{Description: description{Last: final, Full: final}, Ancestors: []version{replica.Last}}
		for _, isMixed := range []bool{false, true} {
			saved := &savedCopy{description: replica}
			saved.IsMixed = isMixed
			offer := newOffer(0, &member{protocol: 8}, 0, saved)
			offer.isMixed = false // as after decoding
			isWanted := copyFloor{}.Compare(holder, new(offer.describedCopy(0, Merge))) != copies.Includes
			if isWanted != isMixed || offer.isDescribed() {
				t.Errorf("at term %x, with IsMixed %t, the holder wants the copy: %t", term, isMixed, isWanted)
			}
		}
	}
}

// Without a journal, older releases record a loss only in the parcels.
func TestLossOfOlderRelease(t *testing.T) {
	parcels := []Parcel{{Term: 9, Cold: true, ColdFor: 3}, {Term: 9}}
	markLossForOlder(parcels, 4)
	want := copies.Loss[Term]{IsCold: true, Since: 7, Version: versionAt(4, 0)}
	if got := parcels[0].describedCopy(10, Handoff).Loss; got != want || parcels[1].LostTerm != 4 {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if markLossForOlder(parcels[1:], maxTerm); parcels[1].LostTerm == maxTerm {
		t.Error("the loss of several copies is sent as a term")
	}
}

func TestLargestOfferFitsMessage(t *testing.T) {
	last := versionAt(maxTerm, copies.Final)
	c := savedCopy{description: description{Last: last, Full: last, ServedUntil: math.MinInt64 / 2, IsMixed: true, IsFromDisk: true, WasFenced: true}}
	msg := Message{Kind: Merge, isTagged: true}
	for range maxOffers {
		msg.Parts = append(msg.Parts, newOffer(0, &member{protocol: taggedProtocol}, math.MaxUint16, &c))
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
	pl := Parcel{States: []bucket.State{{Key: descriptionMark + "\xff"}}}
	if pl.unpackDescription(); pl.isDescribed() || len(pl.States) > 0 {
		t.Errorf("an undecodable description gives %+v", pl)
	}
}

// A fetched replica counts as complete only if it has reached the watermark, whichever node takes over.
// An older release states its version only in reply to the claim.
func TestFetchedReplicaMustReachWatermark(t *testing.T) {
	for _, isOlder := range []bool{false, true} {
		for _, isBehind := range []bool{false, true} {
			tc := newDiskCluster(t, noBug)
			tc.speaksV8 = isOlder
			tc.updateViews()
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
				t.Errorf("older %t, behind %t: the spend is unknown at %s: %t", isOlder, isBehind, tc.holder().Self, isUnknown)
			}
		}
	}
}
