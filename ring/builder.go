package ring

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"math/bits"
	"slices"
	"strconv"

	"github.com/cespare/xxhash/v2"
)

// A Builder builds tables. It keeps the circle of the last table and updates only the differences. A join or a leave
// takes half a millisecond with 3 members and 3 ms with 500. A first table takes 1 ms with 3 members and 20 ms with
// 500 (BenchmarkBuild).
//
// Its tables equal those of github.com/buraksezer/consistent v1.0.0, with which the tests compare them. That package
// takes 14 to 28 times as long, and all nodes would spend that time at once, at the moment when partitions begin to
// move.
//
// A Builder is not safe for concurrent use. Its tables are.
type Builder struct {
	params       Params // with defaults
	hash         func([]byte) uint64
	virtualNodes func(members int) int

	set    []Member // the members on circle, in order
	circle []point  // sorted by hash
	each   int      // number of points of each member
	starts []uint32 // buffer of indexCircle
	last   *Table
	seated *Table // the last result of SeatedTable

	without struct { // the last result of Without
		of   *Table
		gone Member
		made *Table
	}
}

// A point is a virtual node on the circle.
type point struct {
	hash   uint64
	member uint16 // index in the set
}

// NewBuilder returns a Builder of tables with these parameters, or the error of p.Validate.
func NewBuilder(p Params) (*Builder, error) {
	if err := p.Validate(); err != nil {
		return nil, err
	}
	p = p.withDefaults()
	return &Builder{params: p, hash: xxhash.Sum64, virtualNodes: p.virtualNodes}, nil
}

// Table returns the table of these members. It depends only on the set of members and the Builder's Params, not on the
// order of members or on earlier calls. Duplicates are ignored. Without members, the table has no targets. Table does
// not keep the slice.
//
// It returns an error if a name is empty or longer than MaxMember bytes, or if there are more than 65,535 members. It
// also returns an error if virtual nodes of two members have the same hash, which happens once in 10^10 cases with
// hundreds of members; then one of the two needs another name. After an error the Builder can still be used.
//
// Table does not block, but takes the CPU time that the documentation of Builder states.
func (b *Builder) Table(members []Member) (*Table, error) {
	set, err := sortedSet(members)
	if err != nil {
		return nil, err
	}
	if b.last != nil && slices.Equal(set, b.last.members) {
		return b.last, nil
	}
	t, err := b.build(set)
	if err != nil {
		return nil, err
	}
	b.last = t
	return t, nil
}

// sortedSet returns a sorted copy of members without duplicates.
func sortedSet(members []Member) ([]Member, error) {
	for _, m := range members {
		if err := m.Validate(); err != nil {
			return nil, err
		}
	}
	set := slices.Clone(members)
	slices.Sort(set)
	set = slices.Compact(set)
	if len(set) > maxMembers {
		return nil, fmt.Errorf("ring of %d members, expected at most %d", len(set), maxMembers)
	}
	return slices.Clip(set), nil
}

// build builds the table of set, which must be sorted and without duplicates. The table keeps the slice.
func (b *Builder) build(set []Member) (*Table, error) {
	if err := b.setCircle(set); err != nil {
		return nil, err
	}
	return newTable(b.params, set, b.assign()), nil
}

// setCircle replaces the members on the circle by set. If it returns an error, the circle has not changed.
func (b *Builder) setCircle(set []Member) error {
	each := b.virtualNodes(len(set))
	var stay, come []point
	was := b.set
	if each != b.each {
		was = nil
	}
	for i, m := range set {
		if _, there := slices.BinarySearch(was, m); !there {
			come = b.appendPoints(come, m, uint16(i), each)
		}
	}
	slices.SortFunc(come, byHash)
	if len(was) > 0 {
		stay = b.remainingPoints(set)
	}
	circle := mergePoints(stay, come)
	// If points of two members have the same hash, package consistent lets the last one win, so its tables depend on
	// history. This package refuses such a set instead. Points of one member may coincide: their order does not matter.
	for i := 1; i < len(circle); i++ {
		if one, other := circle[i-1], circle[i]; one.hash == other.hash && one.member != other.member {
			const collide = "members %q and %q collide on the ring; rename one of them"
			return fmt.Errorf(collide, string(set[one.member]), string(set[other.member]))
		}
	}
	b.set, b.circle, b.each = set, circle, each
	return nil
}

// remainingPoints returns the points of those members on the circle that are also in set.
func (b *Builder) remainingPoints(set []Member) []point {
	const gone = -1
	now := make([]int, len(b.set)) // their indices in set
	for i, m := range b.set {
		at, there := slices.BinarySearch(set, m)
		if now[i] = at; !there {
			now[i] = gone
		}
	}
	stay := make([]point, 0, len(b.circle))
	for _, p := range b.circle {
		if i := now[p.member]; i != gone {
			stay = append(stay, point{p.hash, uint16(i)})
		}
	}
	return stay
}

// mergePoints merges two sorted lists of points.
func mergePoints(one, other []point) []point {
	all := make([]point, 0, len(one)+len(other))
	for len(one) > 0 && len(other) > 0 {
		if byHash(one[0], other[0]) <= 0 {
			all, one = append(all, one[0]), one[1:]
		} else {
			all, other = append(all, other[0]), other[1:]
		}
	}
	return append(append(all, one...), other...)
}

func byHash(a, b point) int { return cmp.Compare(a.hash, b.hash) }

// appendPoints appends m's virtual nodes, at the same hashes as in package consistent.
func (b *Builder) appendPoints(points []point, m Member, index uint16, each int) []point {
	var buf [20 + 1 + MaxMember]byte
	for i := range each {
		word := append(strconv.AppendInt(buf[:0], int64(i), 10), ':')
		points = append(points, point{b.hash(append(word, m...)), index})
	}
	return points
}

// assign assigns each partition to the member of the next point on the circle that has room. There always is one,
// because Load is at least 1, so each member may take at least the mean.
func (b *Builder) assign() []uint16 {
	slots := make([]uint16, b.params.Partitions)
	if len(b.set) == 0 {
		for p := range slots {
			slots[p] = nobody
		}
		return slots
	}
	most := int(math.Ceil(float64(b.params.Partitions) / float64(len(b.set)) * b.params.Load))
	loads := make([]int, len(b.set))
	shift := b.indexCircle()
	var key [8]byte
	for p := range slots {
		binary.LittleEndian.PutUint64(key[:], uint64(p))
		hash := b.hash(key[:])
		i := int(b.starts[hash>>shift])
		for i < len(b.circle) && b.circle[i].hash < hash {
			i++
		}
		for i == len(b.circle) || loads[b.circle[i].member] >= most {
			if i++; i >= len(b.circle) {
				i = 0
			}
		}
		m := b.circle[i].member
		loads[m]++
		slots[p] = m
	}
	return slots
}

// indexCircle divides the circle into slightly more arcs than it has points. It stores the index of the first point of
// each arc in the slice starts. A hash shifted right by shift is the number of its arc.
func (b *Builder) indexCircle() (shift int) {
	log := bits.Len(uint(len(b.circle)))
	shift = 64 - log
	b.starts = slices.Grow(b.starts[:0], 1<<log)[:1<<log]
	at := 0
	for arc := range b.starts {
		for at < len(b.circle) && b.circle[at].hash>>shift < uint64(arc) {
			at++
		}
		b.starts[arc] = uint32(at)
	}
	return shift
}

// Without returns the table of t's members without m. A node that calls it for itself gets the heirs of its own
// partitions:
//
//	w, err := b.Without(t, self)
//	heir := w.Target(p) // where t.Target(p) is self
//
// t must come from a Builder with the same Params, which need not be b; otherwise Without returns an error. If m is not
// in t, it returns t. A call takes as long as building a table after a leave, and makes the next call of Table as slow
// as after a join. Repeating the last call takes no time. Colliding members are an error, as in Table, but only if t
// comes from another Builder.
func (b *Builder) Without(t *Table, m Member) (*Table, error) {
	if t.params != b.params {
		return nil, fmt.Errorf("table was built with %q, but its builder uses %q", t.params, b.params)
	}
	i, found := t.Index(m)
	if !found {
		return t, nil
	}
	if b.without.of == t && b.without.gone == m {
		return b.without.made, nil
	}
	made, err := b.buildWithout(t, i)
	if err != nil {
		return nil, fmt.Errorf("ring without %q: %w", string(m), err)
	}
	b.without.of, b.without.gone, b.without.made = t, m, made
	return made, nil
}

// Heir returns the member that would be the target of p without its present target, or "" if t has at most one member.
//
// It calls Without(t, t.Target(p)). To find the heirs of many partitions, ask for all partitions of one target before
// those of the next, so that Without can reuse its last result. The member of the next point on the circle is not
// always the heir. A member at its load bound is skipped, so the absence of one member changes the assignment of
// others.
func (b *Builder) Heir(t *Table, p Partition) (Member, error) {
	w, err := b.Without(t, t.Target(p))
	if err != nil {
		return "", err
	}
	return w.Target(p), nil
}
