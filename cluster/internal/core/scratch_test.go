package core

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A message's memory is not reused before Done, and never without Config.Encodes.
func TestScratchKeepsMessages(t *testing.T) {
	for _, test := range []struct {
		name                      string
		encodes, isDone, isBackIn bool
	}{
		{name: "in flight", encodes: true},
		{name: "to a member that came back", encodes: true, isBackIn: true},
		{name: "done, and kept by the caller", isDone: true},
	} {
		tc := newTestCluster(t, "a", "b", "c")
		holder := tc.cores["a"]
		holder.Encodes = test.encodes
		p := 0
		for holder.parts[p].state != holding || holder.rings.heirOf(p).id != "b" {
			p++
		}
		keys := 0
		change := func() Envelope {
			t.Helper()
			keys++
			r := bucket.Request{Key: fmt.Sprint("key", keys), Limit: bucket.Limit{Burst: 5}, Cost: 1}
			if _, err := holder.Store.Take(tc.now, p, &r); err != nil {
				t.Fatalf("%s: %v", test.name, err)
			}
			tc.now += bucket.Instant(simTick)
			holder.replicateChanges(tc.now)
			out := holder.Outbox()
			if len(out) != 1 || out[0].Msg.Kind != Replicate {
				t.Fatalf("%s: a change caused %+v, want one message to replicate it", test.name, out)
			}
			return out[0]
		}
		tc.deliver("a", change()) // from here on there is memory to reuse
		first := change()
		want := first.Msg.Append(nil)
		if test.isDone {
			tc.deliver("a", first)
		}
		if test.isBackIn {
			tc.setMembers("a", "c")
			tc.setMembers("a", "b", "c")
			tc.settle()
		}
		for range 3 {
			tc.deliver("a", change())
		}
		if got := first.Msg.Append(nil); !bytes.Equal(got, want) {
			t.Errorf("%s: the message became %q, want %q", test.name, got, want)
		}
	}
}

func TestArenaReusesAndShrinks(t *testing.T) {
	var a arena[int]
	round := func(takes int) {
		a.reset()
		for range takes {
			some := a.take(3)
			if len(some) != 3 || cap(some) != 3 || some[0]|some[1]|some[2] != 0 {
				t.Fatalf("take(3) = %v with room for %d, want three zeros and no more room", some, cap(some))
			}
			some[0], some[1], some[2] = 1, 2, 3
		}
	}
	round(1000)
	round(1000)
	if allocs := testing.AllocsPerRun(10, func() { round(1000) }); allocs > 0 {
		t.Errorf("a round allocates %v times, want 0", allocs)
	}
	round(1)
	round(1)
	if cap(a.block) > 3 {
		t.Errorf("after small rounds it keeps room for %d values, want 3", cap(a.block))
	}
	alternate := func() {
		round(1)
		round(maxMessageParcels / 3)
	}
	alternate()
	if allocs := testing.AllocsPerRun(10, alternate); allocs > 0 {
		t.Errorf("small and full messages allocate %v times, want 0", allocs)
	}
	round(0)
	if round(0); a.block != nil {
		t.Errorf("an idle arena keeps room for %d values", cap(a.block))
	}
}

func TestDecoderResetsBetweenMessages(t *testing.T) {
	testtier.Slow(t)
	rapid.Check(t, func(t *rapid.T) {
		var d Decoder
		for range 4 {
			want := drawMessage(t)
			got, err := d.ReadMessage(want.Append(nil))
			if diff := cmp.Diff(want, got, sameMessage); err != nil || diff != "" {
				t.Fatalf("ReadMessage: %v (-want +got):\n%s", err, diff)
			}
		}
	})
}

func TestReaderMatchesBinaryVarint(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		b := bytes.Repeat([]byte{rapid.ByteMin(0x80).Draw(t, "continued")}, rapid.IntRange(0, 11).Draw(t, "length"))
		b = append(b, rapid.SliceOfN(rapid.Byte(), 0, 2).Draw(t, "end")...)
		want, n := binary.Varint(b)
		r := reader{all: string(b)}
		if got := r.int(); got != want || (r.err == nil) != (n > 0) || n > 0 && r.at != n {
			t.Fatalf("%x is read as %d of %d bytes, %v; package binary reads %d of %d", b, got, r.at, r.err, want, n)
		}
	})
}
