package core

import (
	"encoding/hex"
	"errors"
	"reflect"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/ring"
)

// State files carry each field that is not only for peers, in the kinds of record that use it.
func TestEveryFieldSurvivesInStateFiles(t *testing.T) {
	survives := map[string]bool{ // only for peers
		"Message.Awaited": true, "Message.Stage": true, "Message.Inherits": true, "Message.Quorum": true,
		"Message.isEvacuation": true, "Message.resigns": true, "Message.mergeState": true, "Message.Parts.attempt": true,
		"Message.Parts.LostTerm": true, "Message.Parts.fillSeq": true, "Message.Parts.baseSeq": true,
		"Message.Parts.ancestors": true, "Message.Parts.description": true, // the latter survives only without buckets
	}
	for _, kind := range []Kind{Heartbeat, Merge, Release} {
		m := fullMessage(t)
		pl := &m.Parts[0]
		m.Kind = kind
		if kind == Merge { // some fields share their bytes
			m.Fleet, pl.IDs[0].Refunded = 0, false
			for _, s := range []*store.State{&pl.States[0], &pl.Changes[0].State} {
				s.Lent, s.Limit.Window = 0, bucket.None
			}
			pl.Reserved[0].Limit.Window = bucket.None
		} else {
			pl.Reserved[0].Settled = false
		}
		got, err := readRecord(m.AppendRecord(nil))
		if err != nil {
			t.Fatal(err)
		}
		sent := map[string]reflect.Value{}
		eachField(reflect.ValueOf(*m), "Message", func(path string, v reflect.Value) { sent[path] = v })
		eachField(reflect.ValueOf(*got), "Message", func(path string, v reflect.Value) {
			survives[path] = survives[path] || !v.IsZero() && v.Equal(sent[path])
		})
	}
	for path, ok := range survives {
		if !ok {
			t.Errorf("%s is lost in state files", path)
		}
	}
}

func TestRecordRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		pl := drawParcel(t)
		pl.LostTerm, pl.ColdFor = 0, max(pl.ColdFor, 0)
		pl.Cold = pl.Cold || pl.ColdFor > 0
		want := &Message{Kind: Merge, Boot: rapid.Uint64().Draw(t, "boot"), Round: rapid.Uint64().Draw(t, "round"), Parts: []Parcel{pl}}
		got, err := readRecord(want.AppendRecord(nil))
		if diff := cmp.Diff(want, got, sameMessage); err != nil || diff != "" {
			t.Fatalf("decoded with error %v:\n%s", err, diff)
		}
	})
}

// Packed fields have the bytes that every release's state files have.
func TestPackedFields(t *testing.T) {
	for _, c := range []struct {
		stored     string
		want       Message
		isOnlyRead bool
	}{
		{"000001090000000000", Message{Kind: Heartbeat, Fleet: 9, SavesVoters: true}, false},
		{"000701090000000000", Message{Kind: Heartbeat, Fleet: 9, Boot: 7, Epoch: 1}, false},
		{"050000000000000001000000000000000100000000", Message{Kind: Release, Parts: []Parcel{{Watermark: true}}}, false},
		{"060000000000000001000000000000000100000000", Message{Kind: Merge, Parts: []Parcel{{Stale: true}}}, false},
		{"060000000000000001000000000001080000000000", Message{Kind: Merge, Parts: []Parcel{{Cold: true, ColdFor: 4}}}, false},
		{"060000000000000001000000000001010000000000", Message{Kind: Merge, Parts: []Parcel{{}}}, true},
		{"060000000000000001000000000000030000000000", Message{Kind: Merge, Parts: []Parcel{{}}}, true},
		{"060000000000000001000000000000080000000000", Message{Kind: Merge, Parts: []Parcel{{}}}, true},
		{"060000000000000001000000000000000f030a00000000", Message{Kind: Merge, Parts: []Parcel{{Stale: true}}}, true},
	} {
		b, _ := hex.DecodeString(c.stored)
		got, err := readRecord(b)
		if diff := cmp.Diff(&c.want, got, sameMessage); err != nil || diff != "" {
			t.Errorf("%s is decoded with error %v:\n%s", c.stored, err, diff)
		}
		if written := c.want.AppendRecord(nil); !c.isOnlyRead && !slices.Equal(written, b) {
			t.Errorf("encoded as %x, expected %s", written, c.stored)
		}
	}
}

func TestInvalidRecordIsRejected(t *testing.T) {
	whole := (&Message{Kind: Heartbeat, Wanted: []ring.Partition{1, 2}}).AppendRecord(nil)
	for name, b := range map[string][]byte{
		"nothing": {}, "an unknown kind": {byte(kinds), 0, 0, 0, 0, 0, 0, 0, 0}, "less": whole[:len(whole)-1], "more": append(whole, 0),
		"a long list":    {byte(Merge), 0, 0, 0, 0xff, 0xff, 0xff, 0x7f},
		"a peer message": fullMessage(t).Append(nil),
	} {
		if m, err := readRecord(b); !errors.Is(err, ErrMessage) {
			t.Errorf("ReadRecord of %s = %+v, %v; want ErrMessage", name, m, err)
		}
	}
}

func FuzzReadRecord(f *testing.F) {
	f.Add(fullMessage(f).AppendRecord(nil))
	f.Add(historyMessage().AppendRecord(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := readRecord(b)
		if err != nil {
			return
		}
		again, err := readRecord(m.AppendRecord(nil))
		if diff := cmp.Diff(m, again, sameMessage); err != nil || diff != "" {
			t.Errorf("decoded with error %v:\n%s", err, diff)
		}
	})
}
