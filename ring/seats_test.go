package ring_test

import (
	"testing"

	"github.com/noriahq/noria/ring"
)

// A member that takes over a seat (a name on the ring) gets exactly its partitions.
func TestSeatedTable(t *testing.T) {
	b, err := ring.NewBuilder(ring.Params{})
	if err != nil {
		t.Fatal(err)
	}
	must := func(table *ring.Table, err error) *ring.Table {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return table
	}
	plain := must(b.Table([]ring.Member{"a", "b", "c"}))
	if own := must(b.SeatedTable(map[ring.Member]ring.Member{"a": "a", "b": "b", "c": "c"})); own.Epoch() != plain.Epoch() {
		t.Error("members in their own seats have another epoch than without seats")
	}
	seated := must(b.SeatedTable(map[ring.Member]ring.Member{"z": "a", "b": "b", "c": "c"}))
	for _, pair := range [][2]*ring.Table{{plain, seated}, {must(b.Without(plain, "b")), must(b.Without(seated, "b"))}} {
		moves := ring.Moves(pair[0], pair[1])
		if len(moves) != pair[0].Count(0) || pair[0].Epoch() == pair[1].Epoch() {
			t.Errorf("%d partitions move, want the %d of a, and another epoch", len(moves), pair[0].Count(0))
		}
		for _, m := range moves {
			if m.From != "a" || m.To != "z" {
				t.Fatalf("%+v, want a move from a to z", m)
			}
		}
	}
	if swapped := must(b.SeatedTable(map[ring.Member]ring.Member{"a": "b", "b": "a", "c": "c"})); swapped.Epoch() == plain.Epoch() {
		t.Error("members that have swapped their seats have the same epoch")
	}
	if _, err := b.SeatedTable(map[ring.Member]ring.Member{"a": "a", "b": "a"}); err == nil {
		t.Error("two members in one seat are accepted")
	}
}

// A table depends on the seats, even if the members are those of the previous call.
func TestSeatedTableFollowsSeatChange(t *testing.T) {
	b, err := ring.NewBuilder(ring.Params{Partitions: 64, VirtualNodes: 16})
	if err != nil {
		t.Fatal(err)
	}
	before, err := b.SeatedTable(map[ring.Member]ring.Member{"a": "x", "b": "y"})
	if err != nil {
		t.Fatal(err)
	}
	after, err := b.SeatedTable(map[ring.Member]ring.Member{"a": "y", "b": "x"})
	if err != nil {
		t.Fatal(err)
	}
	if moves := ring.Moves(before, after); len(moves) != 64 {
		t.Errorf("%d partitions move when both members swap seats, want all 64", len(moves))
	}
}
