package ring

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/buraksezer/consistent"
	"github.com/cespare/xxhash/v2"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

// Small values keep the property tests fast.
const (
	smallPartitions = 256
	smallThreshold  = 9
)

func smallVirtualNodes(members int) int {
	if members > smallThreshold {
		return 4
	}
	return 16
}

// weakHash makes virtual nodes collide often.
func weakHash(b []byte) uint64 { return xxhash.Sum64(b) & 0x1FFF << 40 }

// A tableBuilder is a Builder, or a variant with a planted bug.
type tableBuilder interface {
	Table([]Member) (*Table, error)
}

func smallBuilder(sum func([]byte) uint64) *Builder {
	b, err := NewBuilder(Params{Partitions: smallPartitions})
	if err != nil {
		panic(err)
	}
	b.hash, b.virtualNodes = sum, smallVirtualNodes
	return b
}

// checkHistory builds a table for each set in order, and compares it with the model.
func checkHistory(mk tableBuilder, sum func([]byte) uint64, sets [][]Member) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("panic: %v", r)
		}
	}()
	for i, members := range sets {
		got, err := mk.Table(members)
		set, _ := sortedSet(members)
		want, ok := model{smallPartitions, smallVirtualNodes(len(set)), defaultLoad, sum}.slots(set)
		if ok != (err == nil) {
			return fmt.Errorf("Table %d of %q: error %v, want one: %t", i, members, err, !ok) //nolint:errorlint // err may be nil, which %w cannot format
		}
		if ok && !slices.Equal(got.slots, want) {
			return fmt.Errorf("Table %d of %q depends on what was before:\n%s", i, members, cmp.Diff(got.slots, want))
		}
	}
	return nil
}

// histories generates sequences of sets, with small and large changes, in any order and with duplicate names.
func histories() *rapid.Generator[[][]Member] {
	return rapid.Custom(func(t *rapid.T) [][]Member {
		names := rapid.SliceOfN(rapid.IntRange(0, 14), 0, 16)
		var sets [][]Member
		var last []Member
		for range rapid.IntRange(1, 12).Draw(t, "steps") {
			set := last
			if rapid.Bool().Draw(t, "leap") {
				set = nil
				for _, i := range names.Draw(t, "members") {
					set = append(set, nth(i))
				}
			} else {
				m := nth(rapid.IntRange(0, 14).Draw(t, "member"))
				if i := slices.Index(set, m); i >= 0 {
					set = slices.Delete(slices.Clone(set), i, i+1)
				} else {
					set = append(slices.Clone(set), m)
				}
			}
			sets = append(sets, set)
			last = set
		}
		return sets
	})
}

func nth(i int) Member { return Member(fmt.Sprintf("node-%d", i)) }

func makeMembers(n int) []Member {
	var set []Member
	for i := range n {
		set = append(set, nth(i))
	}
	slices.Sort(set)
	return set
}

func libraryRing(t *Table) *consistent.Consistent {
	return newCircle(t.members, t.params, t.params.virtualNodes(len(t.members)), xxhash.Sum64).ring
}

func TestSameSetSameTable(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		sets := histories().Draw(t, "sets")
		if err := checkHistory(smallBuilder(xxhash.Sum64), xxhash.Sum64, sets); err != nil {
			t.Fatal(err)
		}
	})
}

func TestCollisionsAreRejected(t *testing.T) {
	var rejected, made int
	rapid.Check(t, func(t *rapid.T) {
		b := smallBuilder(weakHash)
		sets := histories().Draw(t, "sets")
		if err := checkHistory(b, weakHash, sets); err != nil {
			t.Fatal(err)
		}
		_, err := b.Table(sets[len(sets)-1])
		if err == nil {
			made++
			return
		}
		rejected++
		if !strings.Contains(err.Error(), "collide on the ring; rename") {
			t.Fatalf("error is %q, want one that says what to do", err)
		}
	})
	if rejected == 0 || made == 0 {
		t.Errorf("%d sets rejected, %d made: want some of both", rejected, made)
	}
}

// A join or a leave updates the library's ring. Many changes, or another number of virtual nodes, replace it.
func TestCircleIsReused(t *testing.T) {
	b := smallBuilder(xxhash.Sum64)
	for _, step := range []struct {
		members int
		isNew   bool
	}{
		{minKeptCircle - 1, false}, // none is kept
		{minKeptCircle, true},
		{smallThreshold, false},
		{smallThreshold + 1, true},
		{smallThreshold + 3, false},
		{2, true},
		{3, false},
	} {
		before := b.circle
		if err := checkHistory(b, xxhash.Sum64, [][]Member{makeMembers(step.members)}); err != nil {
			t.Fatal(err)
		}
		if isNew := b.circle != before; isNew != step.isNew {
			t.Errorf("%d members: new circle is %t, want %t", step.members, isNew, step.isNew)
		}
	}
}

// naiveBuilder has a planted bug: if stale, it never changes the virtual node count; otherwise it
// ignores collisions.
type naiveBuilder struct {
	stale        bool
	sum          func([]byte) uint64
	circle       *consistent.Consistent
	virtualNodes int
	in           []Member
}

func (n *naiveBuilder) Table(members []Member) (*Table, error) {
	set, err := sortedSet(members)
	if err != nil {
		return nil, err
	}
	if each := smallVirtualNodes(len(set)); n.circle == nil || each != n.virtualNodes && !n.stale {
		n.virtualNodes, n.in = each, nil
		n.circle = consistent.New(nil, consistent.Config{
			Hasher: hasher(n.sum), PartitionCount: smallPartitions, ReplicationFactor: each, Load: defaultLoad,
		})
	}
	for _, m := range set {
		n.circle.Add(node(m))
	}
	for _, m := range n.in {
		if !slices.Contains(set, m) {
			n.circle.Remove(string(m))
		}
	}
	n.in = set
	slots := make([]uint16, smallPartitions)
	for p := range slots {
		slots[p] = noMember
		if o := n.circle.GetPartitionOwner(p); o != nil {
			slots[p] = uint16(slices.Index(set, Member(o.String())))
		}
	}
	return newTable(Params{Partitions: smallPartitions}, set, slots), nil
}

func TestCheckHistoryDetectsPlantedBugs(t *testing.T) {
	border := [][]Member{makeMembers(smallThreshold), makeMembers(smallThreshold + 1)}
	if err := checkHistory(&naiveBuilder{sum: xxhash.Sum64, stale: true}, xxhash.Sum64, border); err == nil {
		t.Error("a circle that keeps its virtual node count across the threshold was not detected")
	}
	a, b := collidingMembers(t)
	for _, sets := range [][][]Member{
		{{a}, {a, b}},      // two possible tables, depending on which member came last
		{{a}, {a, b}, {b}}, // one point loses its member
		{{a}, {b}},
	} {
		if err := checkHistory(&naiveBuilder{sum: weakHash}, weakHash, sets); err == nil {
			t.Errorf("consistent alone was not detected by %q", sets)
		}
		if err := checkHistory(smallBuilder(weakHash), weakHash, sets); err != nil {
			t.Error(err)
		}
	}
}

func collidingMembers(t *testing.T) (a, b Member) {
	m := model{partitions: smallPartitions, virtualNodes: smallVirtualNodes(2), sum: weakHash}
	for i := range 100 {
		if _, ok := m.points([]Member{nth(0), nth(1 + i)}); !ok {
			return nth(0), nth(1 + i)
		}
	}
	t.Fatal("no two names collide")
	return "", ""
}

func TestJoiningMemberMayCollideWithLeavingOne(t *testing.T) {
	a, b := collidingMembers(t)
	m := model{partitions: smallPartitions, virtualNodes: smallVirtualNodes(smallThreshold), sum: weakHash}
	var others []Member
	for i := 0; len(others) < smallThreshold-1; i++ {
		more := append(slices.Clone(others), Member(fmt.Sprintf("other-%d", i)))
		_, withA := m.points(append([]Member{a}, more...))
		_, withB := m.points(append([]Member{b}, more...))
		if withA && withB {
			others = more
		}
	}
	sets := [][]Member{append([]Member{a}, others...), append([]Member{b}, others...), append([]Member{a}, others...)}
	if err := checkHistory(smallBuilder(weakHash), weakHash, sets); err != nil {
		t.Error(err)
	}
}

func TestEveryPartitionIsAssignedAtAnyLoad(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p := Params{
			Partitions:   1 << rapid.IntRange(0, 9).Draw(t, "log partitions"),
			VirtualNodes: rapid.IntRange(1, 8).Draw(t, "virtual nodes"),
			Load:         rapid.SampledFrom([]float64{1, 1.0000000000000002, 1.05, 1.25, 3, 100}).Draw(t, "load"),
		}
		set := makeMembers(rapid.IntRange(0, 40).Draw(t, "members"))
		b, err := NewBuilder(p)
		if err != nil {
			t.Fatal(err)
		}
		got, err := b.Table(set)
		if err != nil {
			t.Fatal(err)
		}
		want, _ := model{p.Partitions, p.VirtualNodes, p.Load, xxhash.Sum64}.slots(set)
		if !slices.Equal(got.slots, want) {
			t.Fatalf("Table of %s differs from the model:\n%s", p, cmp.Diff(got.slots, want))
		}
	})
}

func TestInvalidMembersAreRejected(t *testing.T) {
	tooMany := make([]Member, maxMembers+1)
	for i := range tooMany {
		tooMany[i] = nth(i)
	}
	for _, c := range []struct {
		name    string
		members []Member
		want    string
	}{
		{"empty name", []Member{"a", ""}, "member has no name, expected 1 to 128 bytes"},
		{
			"long name",
			[]Member{Member(strings.Repeat("x", 129))},
			`member "xxxxxxxxxxxxxxxx"... has a name of 129 bytes, expected 1 to 128`,
		},
		{"too many", tooMany, "ring of 65536 members, expected at most 65535"},
	} {
		t.Run(c.name, func(t *testing.T) {
			b := smallBuilder(xxhash.Sum64)
			if _, err := b.Table(c.members); err == nil || err.Error() != c.want {
				t.Errorf("Table: error %v, want %s", err, c.want)
			}
			if err := checkHistory(b, xxhash.Sum64, [][]Member{{"a"}}); err != nil {
				t.Error(err)
			}
		})
	}
	b := smallBuilder(xxhash.Sum64)
	if _, err := b.Table([]Member{Member(strings.Repeat("x", MaxMember))}); err != nil {
		t.Errorf("a name of %d bytes: %v", MaxMember, err)
	}
}

func TestMembersAreCopied(t *testing.T) {
	in := []Member{"c", "a", "b", "a"}
	got, err := smallBuilder(xxhash.Sum64).Table(in)
	if err != nil {
		t.Fatal(err)
	}
	if want := []Member{"c", "a", "b", "a"}; !slices.Equal(in, want) {
		t.Errorf("Table made %q of its argument", in)
	}
	in[0] = "z"
	if diff := cmp.Diff(got.Members(), []Member{"a", "b", "c"}); diff != "" {
		t.Errorf("Members (-got +want):\n%s", diff)
	}
}

func FuzzTable(f *testing.F) {
	f.Add("a\nb\nc", uint8(4))
	f.Add("\n", uint8(1))
	f.Add("0:a\n:a\n\x00\n\xff", uint8(200))
	f.Fuzz(func(t *testing.T, names string, each uint8) {
		var members []Member
		for _, name := range strings.SplitN(names, "\n", 20) {
			members = append(members, Member(name))
		}
		p := Params{Partitions: 64, VirtualNodes: int(each) + 1}
		b, err := NewBuilder(p)
		if err != nil {
			t.Fatal(err)
		}
		got, err := b.Table(members)
		set, bad := sortedSet(members)
		if bad != nil {
			if err == nil {
				t.Fatalf("Table of %q: no error, want %v", members, bad)
			}
			return
		}
		want, ok := model{64, p.VirtualNodes, defaultLoad, xxhash.Sum64}.slots(set)
		if ok != (err == nil) || ok && !slices.Equal(got.slots, want) {
			t.Fatalf("Table of %q differs from the model, error %v", members, err)
		}
	})
}
