package core

import (
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core/internal/copies"
)

// Version 8 and state files carry each field too, in the kinds of message that use it.
func TestEveryFieldSurvivesVersion8(t *testing.T) {
	survives := map[string]bool{ // the fields that version 9 added
		"Message.isTagged": true, "Message.Parts.attempt": true, "Message.Parts.isAsHandedOff": true,
		"Message.isEvacuation": true, "Message.resigns": true, "Message.Parts.isMixed": true, "Message.Parts.lastSeq": true,
		"Message.Parts.fillSeq": true, "Message.Parts.baseSeq": true,
		"Message.Parts.ancestors": true, "Message.Parts.description": true, // the latter survives only without buckets
	}
	for kind := range kinds {
		for variant := range 4 { // four fields share ColdFor
			m := fullMessage(t)
			pl := &m.Parts[0]
			m.isTagged, m.Kind, m.Awaited = false, kind, variant == 0
			pl.Incomplete, pl.LastOfHolder, pl.Cold = variant == 0, variant == 1, variant == 3
			if variant == 0 {
				m.Fleet, pl.Chunks = 0, 0
			}
			if variant == 3 {
				pl.Whole = 0
				for _, s := range []*bucket.State{&pl.States[0], &pl.Changes[0].State} {
					s.Lent, s.Limit.Window = 0, bucket.None
				}
				pl.IDs[0].Gone = false
			}
			got, err := ReadMessage(m.Append(nil))
			if err != nil {
				t.Fatal(err)
			}
			sent := map[string]reflect.Value{}
			eachField(reflect.ValueOf(*m), "Message", func(path string, v reflect.Value) { sent[path] = v })
			eachField(reflect.ValueOf(*got), "Message", func(path string, v reflect.Value) {
				survives[path] = survives[path] || !v.IsZero() && v.Equal(sent[path])
			})
		}
	}
	for path, ok := range survives {
		if !ok {
			t.Errorf("%s is lost in version 8 and in state files", path)
		}
	}
}

func TestVersion8RejectsTaggedMessage(t *testing.T) {
	for _, m := range []*Message{{isTagged: true}, fullMessage(t)} {
		r := reader{all: string(m.Append(nil)), parcels: new(arena[Parcel]), changes: new(arena[bucket.Change])}
		r.messageV8(new(Message))
		if r.finish() == nil {
			t.Errorf("version 8 reads %+v", m)
		}
	}
}

// A reply's named fields travel where earlier releases expect them.
func TestPackReply(t *testing.T) {
	full := fullReply(t)
	for kind, c := range map[Kind]struct{ named, packed Reply }{
		Claim: {
			Reply{Epoch: 5, defersFailover: true, reports: full.reports},
			Reply{Over: []Place{{1, Sends, 4, 5, ""}, {1, Nothing, 2, 3, ""}, {1, Keeps, 8, copies.Final, ""}, {1, Keeps, 6, 7, ""}}},
		},
		Handoff: {
			Reply{awaited: full.awaited, raisedTerms: full.raisedTerms},
			Reply{Places: []Place{{Partition: full.awaited[0]}}, Over: full.raisedTerms},
		},
		Replicate: {
			Reply{unconfirmed: full.unconfirmed, deposedBy: full.deposedBy},
			Reply{Over: []Place{{Partition: full.unconfirmed[0]}, full.deposedBy[0]}},
		},
		Merge: {
			Reply{wantedOffers: full.wantedOffers, redirects: full.redirects},
			Reply{Partly: full.wantedOffers, Over: full.redirects},
		},
	} {
		c.named.pack(kind)
		expectDecoded(t, ReadReply, c.named.Append(nil), &c.packed)
		c.packed.unpack(kind)
		if diff := cmp.Diff(c.named, c.packed, sameMessage); diff != "" {
			t.Errorf("%s (-sent +received):\n%s", kind.name(), diff)
		}
	}
}

// Only a member that speaks version 8 gets extra parcels.
func TestPackTransfer(t *testing.T) {
	for i, c := range []struct {
		kind         Kind
		last         int
		sent, packed []Parcel
	}{
		{Handoff, 1, []Parcel{{attempt: 2}}, []Parcel{{}}},
		{Handoff, 3, []Parcel{{attempt: 2}, {attempt: 2}}, make([]Parcel, 4)},
		{Handoff, 2 + maxPadding, make([]Parcel, 2), make([]Parcel, 2)},
		{Handoff, 0, []Parcel{{Incomplete: true}}, []Parcel{{Incomplete: true, Cold: true}}},
		{Handoff, 0, []Parcel{{Cold: true, ColdFor: 5, LastOfHolder: true}}, []Parcel{{Cold: true, ColdFor: 5}, {LastOfHolder: true}}},
		{Merge, 0, []Parcel{{Incomplete: true}}, []Parcel{{Incomplete: true}}},
		{Merge, 0, []Parcel{{Whole: 4}}, []Parcel{{Whole: 4}}},
		{Merge, 0, []Parcel{{Cold: true, ColdFor: 5, Whole: 4}}, []Parcel{{Cold: true, ColdFor: 5}, {Whole: 4}}},
	} {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			for k := range c.packed {
				c.packed[k].Chunk, c.packed[k].Chunks = k, len(c.packed)
			}
			for m, want := range map[*member][]Parcel{{protocol: 8}: c.packed, {protocol: 9}: c.sent} {
				msg := Message{Kind: c.kind, isTagged: m.isTagged(), Parts: packTransfer(m, c.kind, slices.Clone(c.sent), c.last)}
				expectDecoded(t, ReadMessage, msg.Append(nil), &Message{Kind: c.kind, isTagged: m.isTagged(), Parts: want})
			}
		})
	}
}
