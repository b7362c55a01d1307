package ring

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	"github.com/buraksezer/consistent"
)

// A circle is the hash ring of package consistent, with the members that are on it.
type circle struct {
	ring         *consistent.Consistent
	members      []Member // sorted
	virtualNodes int      // per member; the library cannot change it later
}

// minKeptCircle is the fewest members whose circle is kept for the next update. A circle takes about
// 55 bytes per partition, and a smaller one is rebuilt about as fast as it is updated.
const minKeptCircle = 8

// hasher implements consistent.Hasher.
type hasher func([]byte) uint64

func (h hasher) Sum64(b []byte) uint64 { return h(b) }

// node implements consistent.Member.
type node string

func (n node) String() string { return string(n) }

// newCircle returns the circle of a sorted set that has passed checkCollisions.
func newCircle(set []Member, p Params, virtualNodes int, hash hasher) *circle {
	nodes := make([]consistent.Member, len(set))
	for i, m := range set {
		nodes[i] = node(m)
	}
	config := consistent.Config{Hasher: hash, PartitionCount: p.Partitions, ReplicationFactor: virtualNodes, Load: p.Load}
	return &circle{ring: consistent.New(nodes, config), members: set, virtualNodes: virtualNodes}
}

// isWorthUpdating reports whether update is faster than a rebuild. The library redistributes all
// partitions on each Add or Remove, but only once in New.
func (c *circle) isWorthUpdating(set []Member) bool {
	changes := len(c.members) + len(set)
	for _, m := range set {
		if _, stays := slices.BinarySearch(c.members, m); stays {
			changes -= 2
		}
	}
	return changes <= max(1, len(set)/4)
}

// update replaces the members by a sorted set that has passed checkCollisions. It removes before it adds, because a
// new member may collide with one that leaves.
func (c *circle) update(set []Member) {
	for _, m := range c.members {
		if _, stays := slices.BinarySearch(set, m); !stays {
			c.ring.Remove(string(m))
		}
	}
	for _, m := range set {
		c.ring.Add(node(m)) // no-op for existing members
	}
	c.members = set
}

// assign stores the index of each partition's owner in slots. The circle must have members.
func (c *circle) assign(slots []uint16) {
	for p := range slots {
		i, _ := slices.BinarySearch(c.members, Member(c.ring.GetPartitionOwner(p).String()))
		slots[p] = uint16(i)
	}
}

// checkCollisions returns an error if virtual nodes of two members have the same hash. The library would give that
// point to the member that was added last, so nodes with different histories would build different tables.
func checkCollisions(set []Member, virtualNodes int, hash hasher) error {
	type point struct {
		hash   uint64
		member int
	}
	points := make([]point, 0, len(set)*virtualNodes)
	var key []byte
	for i, m := range set {
		for v := range virtualNodes {
			key = strconv.AppendInt(key[:0], int64(v), 10)
			key = append(append(key, ':'), m...) // the library's key of a virtual node
			points = append(points, point{hash(key), i})
		}
	}
	slices.SortFunc(points, func(a, b point) int { return cmp.Or(cmp.Compare(a.hash, b.hash), cmp.Compare(a.member, b.member)) })
	for i := 1; i < len(points); i++ {
		if a, b := points[i-1], points[i]; a.hash == b.hash && a.member != b.member {
			return fmt.Errorf("members %q and %q collide on the ring; rename one of them", set[a.member], set[b.member])
		}
	}
	return nil
}
