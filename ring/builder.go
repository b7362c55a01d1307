package ring

import (
	"fmt"
	"slices"

	"github.com/cespare/xxhash/v2"
)

// A Builder builds tables, updating its hash ring incrementally unless many members change. With
// the default Params, each changed member costs 10 to 20 ms, and a first table 10 ms for 3 members
// or 2 s for 400 (BenchmarkBuild). Do not build tables on a request path.
//
// A Builder is not safe for concurrent use. Its tables are.
type Builder struct {
	params       Params // with defaults
	hash         hasher
	virtualNodes func(members int) int

	circle *circle // of the last table, or nil: see minKeptCircle
	last   *Table
	seated *Table // the last result of SeatedTable

	without struct { // the last result of Without
		of   *Table
		gone Member
		made *Table
	}
}

// NewBuilder returns a Builder, or the error of p.Validate.
func NewBuilder(p Params) (*Builder, error) {
	if err := p.Validate(); err != nil {
		return nil, err
	}
	p = p.withDefaults()
	return &Builder{params: p, hash: xxhash.Sum64, virtualNodes: p.virtualNodes}, nil
}

// Table returns the table for members. It depends only on their set and the Params, not on order,
// duplicates or earlier calls. Without members, it has no targets. Table does not block or retain
// the slice.
//
// It fails if a name is empty or exceeds MaxMember bytes, if there are more than 65,535 members, or
// if two members' virtual nodes collide (1 in 10^10 with hundreds of members; rename one). The
// Builder remains usable.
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

// build retains set, which must be sorted and free of duplicates.
func (b *Builder) build(set []Member) (*Table, error) {
	slots := make([]uint16, b.params.Partitions)
	switch len(set) {
	case 0:
		for p := range slots {
			slots[p] = noMember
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
		if len(set) < minKeptCircle {
			b.circle = nil
		}
	}
	return newTable(b.params, set, slots), nil
}

// Without returns the table of t's members without m. It shows where m's partitions would go if m left:
//
//	w, err := b.Without(t, m)
//	next := w.Target(p) // where t.Target(p) is m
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

// heir returns the member that p would move to if its current target left, or "" if t has at most
// one member. Because of load bounds, this is not always the next member on the ring.
//
// The result need not be the member that keeps p's replica. Package cluster places replicas by its
// own rules, which consider failure domains, and does not call heir.
//
// It calls Without, so group calls by target to reuse the cached result.
func (b *Builder) heir(t *Table, p Partition) (Member, error) {
	w, err := b.Without(t, t.Target(p))
	if err != nil {
		return "", err
	}
	return w.Target(p), nil
}
