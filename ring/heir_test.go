package ring

import (
	"encoding/binary"
	"fmt"
	"slices"
	"sort"
	"strings"
	"testing"

	"github.com/cespare/xxhash/v2"
	"pgregory.net/rapid"
)

func smallModel(members int) model {
	return model{smallPartitions, smallVirtualNodes(members), defaultLoad, xxhash.Sum64}
}

// checkHeirs compares heir(p) with p's target after its current target leaves.
func checkHeirs(t *Table, heir func(Partition) (Member, error)) error {
	next := map[Member]*Table{}
	for i, m := range t.Members() {
		rest := slices.Delete(slices.Clone(t.Members()), i, i+1)
		next[m], _ = smallModel(len(rest)).table(rest)
	}
	for p := range Partition(smallPartitions) {
		target := t.Target(p)
		got, err := heir(p)
		if err != nil {
			return err
		}
		if want := next[target].Target(p); got != want {
			return fmt.Errorf("heir of %d is %q, want %q: the next target once %q is gone", p, got, want, target)
		}
	}
	return nil
}

func TestHeirIsNextTarget(t *testing.T) {
	for _, n := range []int{1, 2, 3, smallThreshold, smallThreshold + 1, 12} {
		b := smallBuilder(xxhash.Sum64)
		table, err := b.Table(makeMembers(n))
		if err != nil {
			t.Fatal(err)
		}
		if err := checkHeirs(table, func(p Partition) (Member, error) { return b.heir(table, p) }); err != nil {
			t.Errorf("%d members: %v", n, err)
		}
		gone := table.Members()[0]
		without, err := b.Without(table, gone)
		if err != nil {
			t.Fatal(err)
		}
		later, err := b.Table(table.Members()[1:])
		if err != nil {
			t.Fatal(err)
		}
		if got, want := without.Epoch(), later.Epoch(); got != want || !slices.Equal(without.slots, later.slots) {
			t.Errorf("%d members: Without(%s) is not the table once it is gone", n, gone)
		}
	}
}

// An heirQueryingBuilder also calls Without after each table.
type heirQueryingBuilder struct {
	*Builder
	draw *rapid.T
}

func (l heirQueryingBuilder) Table(members []Member) (*Table, error) {
	t, err := l.Builder.Table(members)
	if err != nil || len(t.Members()) == 0 {
		return t, err
	}
	for range rapid.IntRange(0, 2).Draw(l.draw, "heirs") {
		if _, err := l.Without(t, rapid.SampledFrom(t.Members()).Draw(l.draw, "gone")); err != nil {
			return nil, err
		}
	}
	return t, nil
}

func TestWithoutDoesNotAffectLaterTables(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		mk := heirQueryingBuilder{smallBuilder(xxhash.Sum64), t}
		if err := checkHistory(mk, xxhash.Sum64, histories().Draw(t, "sets")); err != nil {
			t.Fatal(err)
		}
	})
}

func TestWithoutAcceptsNonMembersAndForeignTables(t *testing.T) {
	p := Params{Partitions: 64, VirtualNodes: 8}
	table := mustTable(t, p, "a", "b", "c")
	b, err := NewBuilder(p)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := b.Without(table, "z"); got != table || err != nil {
		t.Errorf("Without a non-member = %p, %v, want %p: nothing changes", got, err, table)
	}
	got, err := b.Without(table, "b") // another builder built table
	if err != nil {
		t.Fatal(err)
	}
	if want := mustTable(t, p, "a", "c"); !slices.Equal(got.slots, want.slots) {
		t.Error("Without gives another table for the table of another builder")
	}
	if again, _ := b.Without(table, "b"); again != got {
		t.Error("the same Without again builds again")
	}
	other, err := b.Without(mustTable(t, p, "a", "b"), "b")
	if err != nil {
		t.Fatal(err)
	}
	if want := mustTable(t, p, "a"); !slices.Equal(other.slots, want.slots) {
		t.Error("Without of a second table returns the result for the first")
	}
	_, err = smallBuilder(xxhash.Sum64).Without(table, "b")
	if err == nil || !strings.Contains(err.Error(), "its builder uses \"v1 partitions=256") {
		t.Errorf("Without of a table with other parameters: error %v, want one that names both", err)
	}
}

func TestCheckHeirsDetectsWrongDefinitions(t *testing.T) {
	set := makeMembers(5)
	b := smallBuilder(xxhash.Sum64)
	table, err := b.Table(set)
	if err != nil {
		t.Fatal(err)
	}
	points, _ := smallModel(len(set)).points(set)
	for name, heir := range map[string]func(Partition) (Member, error){
		"GetClosestN": func(p Partition) (Member, error) {
			closest, err := libraryRing(table).GetClosestNForPartition(int(p), 2)
			if err != nil {
				return "", err
			}
			return Member(closest[1].String()), nil
		},
		"the next point": func(p Partition) (Member, error) {
			key := xxhash.Sum64(binary.LittleEndian.AppendUint64(nil, uint64(p)))
			i := sort.Search(len(points), func(i int) bool { return points[i].hash >= key })
			for set[points[i%len(points)].member] == table.Target(p) {
				i++
			}
			return set[points[i%len(points)].member], nil
		},
	} {
		if err := checkHeirs(table, heir); err == nil {
			t.Errorf("%s as the heir was not detected", name)
		}
	}
}
