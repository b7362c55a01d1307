package ring

import (
	"fmt"
	"slices"

	"github.com/cespare/xxhash/v2"
)

// A Builder builds tables with github.com/buraksezer/consistent. It keeps that library's hash ring between calls, and
// adds or removes only the members that differ, unless many do. With the default Params, each such member takes 10 to
// 20 ms. A first table takes 10 ms with 3 members and 2 s with 400 (BenchmarkBuild), so do not build tables on a
// request path.
//
// A Builder is not safe for concurrent use. Its tables are.
type Builder struct {
	params       Params // with defaults
	hash         hasher
	virtualNodes func(members int) int

	circle *circle // nil before the first table with several members
	last   *Table
	seated *Table // the last result of SeatedTable

	without struct { // the last result of Without
		of   *Table
		gone Member
		made *Table
	}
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
	slots := make([]uint16, b.params.Partitions)
	switch len(set) {
	case 0:
		for p := range slots {
			slots[p] = nobody
		}
	case 1: // the only member has index 0
	default:
		virtualNodes := b.virtualNodes(len(set))
		if err := checkCollisions(set, virtualNodes, b.hash); err != nil {
			return nil, err
		}
		if b.circle == nil || b.circle.virtualNodes != virtualNodes || !b.circle.isWorthUpdating(set) {
			b.circle = newCircle(set, b.params, virtualNodes, b.hash)
		} else {
			b.circle.update(set)
		}
		b.circle.assign(slots)
	}
	return newTable(b.params, set, slots), nil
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
