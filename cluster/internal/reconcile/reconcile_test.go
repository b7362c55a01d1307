package reconcile

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// The ledger is the replicated map of overrides and API keys. Pull finds the differences between
// two copies by comparing spans, which are digests of key ranges.

func pull(t rapid.TB, own, other *ledger.Map) (trips, bytes int) {
	t.Helper()
	send := func(m Message) Message {
		b := m.Encode()
		got, err := Decode(b)
		bytes += len(b)
		if err != nil || len(b) > protocol.MaxBody {
			t.Fatalf("a message of %d bytes: %v", len(b), err)
		}
		return got
	}
	err := Pull(own, other.View().Span("", ""), func(request Message) (Message, error) {
		response := send(Respond(other.View(), send(request).Spans))
		own.Merge(response.Entries...)
		trips++
		return response, nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return trips, bytes
}

func TestPullEqualsMerge(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		r := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0))
		padding := strings.Repeat("x", rapid.SampledFrom([]int{0, 0, 0, 4090}).Draw(t, "padding"))
		percents := [2]int{rapid.IntRange(0, 100).Draw(t, "own"), rapid.IntRange(0, 100).Draw(t, "other")}
		var lists [2][]ledger.Entry
		for i := range rapid.IntRange(0, 400).Draw(t, "keys") {
			for side := range lists {
				if r.IntN(100) < percents[side] {
					lists[side] = append(lists[side], ledger.Entry{Key: fmt.Sprint(padding, i), Value: padding, Stamp: r.Int64N(10) / 9})
				}
			}
		}
		var own, other, want ledger.Map
		own.Merge(lists[0]...)
		other.Merge(lists[1]...)
		want.Merge(slices.Concat(lists[0], lists[1])...)
		pull(t, &own, &other)
		if !slices.Equal(slices.Collect(own.View().From("")), slices.Collect(want.View().From(""))) {
			t.Fatalf("the copy has %d entries, want %d, or they differ", own.View().Len(), want.View().Len())
		}
	})
}

// A joiner gets each entry once. Equal copies cost nothing, and a small difference costs little.
func TestPullCost(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	entries := make([]ledger.Entry, 100_000)
	for i := range entries {
		entries[i] = ledger.Entry{Key: fmt.Sprintf("o%024d", i), Value: strings.Repeat("v", 50)}
	}
	var own, other ledger.Map
	other.Merge(entries...)
	if _, bytes := pull(t, &own, &other); own.View().Len() != len(entries) || bytes > 85*len(entries) {
		t.Errorf("a joiner got %d entries in %d bytes", own.View().Len(), bytes)
	}
	if trips, _ := pull(t, &own, &other); trips != 0 {
		t.Errorf("equal copies took %d round trips", trips)
	}
	other.Merge(ledger.Entry{Key: entries[54_321].Key, Stamp: 1})
	if trips, bytes := pull(t, &own, &other); own.View().Span("", "") != other.View().Span("", "") || trips > 6 || bytes > 5000 {
		t.Errorf("one entry took %d round trips and %d bytes, or has not come", trips, bytes)
	}
}

func FuzzDecode(f *testing.F) {
	seed := Message{
		Flags: Probe | Saved, Done: 1,
		Entries: []ledger.Entry{{Key: "h", Value: "v", State: ledger.Final, Stamp: 1, Until: -1}},
		Spans:   []ledger.Span{{From: "b", To: "a", Count: 1}},
	}
	for b := seed.Encode(); len(b) > 0; b = b[:len(b)-1] {
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := Decode(b)
		if err != nil {
			return
		}
		if again, err := Decode(m.Encode()); err != nil || !cmp.Equal(again, m) {
			t.Fatalf("%+v comes back as %+v, %v", m, again, err)
		}
		var own ledger.Map
		own.Merge(m.Entries...)
		_ = slices.Collect(own.View().History())
		Respond(own.View(), m.Spans)
	})
}

func TestEncodingAndDigestAreStable(t *testing.T) {
	entries := []ledger.Entry{{Key: "key", Value: "value", State: ledger.Removed, Stamp: 300, Until: 2}}
	var own ledger.Map
	own.Merge(entries...)
	m := Message{Flags: Complete | SaveFails, Done: 1, Entries: entries, Spans: []ledger.Span{own.View().Span("a", "")}}
	if got, want := fmt.Sprintf("%x", m.Encode()), "84010101036b65790576616c756501ac0202010161000189d685f5aae8adcf74"; got != want {
		t.Errorf("the message is %s, want %s", got, want)
	}
}
