package ring

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/cespare/xxhash/v2"
)

// MaxMember is the largest length of a Member, in bytes.
const MaxMember = 128

// A Member is the stable ID of a node, 1 to 128 bytes. It is not an address.
type Member string

// Validate returns an error if m is not valid as the ID of a node.
func (m Member) Validate() error {
	if m == "" {
		return fmt.Errorf("member has no name, expected 1 to %d bytes", MaxMember)
	}
	if len(m) > MaxMember {
		return fmt.Errorf("member %.16q... has a name of %d bytes, expected 1 to %d", string(m), len(m), MaxMember)
	}
	return nil
}

// A Partition is one part of the key space, 0 to Params.Partitions-1.
type Partition uint16

// Hash returns the hash that places key on every node of a cluster: xxHash64 with seed 0. Compute it once and pass it
// to Table.Partition.
//
// Users who choose keys can make them collide, so equal hashes do not mean equal keys.
func Hash(key string) uint64 {
	return xxhash.Sum64String(key)
}

// maxMembers is the largest number of members that the slots of a Table can distinguish.
const maxMembers = 1<<16 - 1

// noMember fills the slots of an empty table.
const noMember = maxMembers

// A Table contains the target of each partition: the member that should hold it. A Builder creates it, and it never
// changes afterwards. It is safe for concurrent use. Lookups neither block nor allocate.
//
// A table may have no members. Its partitions then have no target.
type Table struct {
	params  Params // with defaults
	slots   []uint16
	members []Member
	seats   []Member // of each member; nil if each has the seat of its own name
	counts  []int
	epoch   uint64
}

// newTable returns the table in which the target of partition p is members[slots[p]]. It keeps both slices.
func newTable(p Params, members []Member, slots []uint16) *Table {
	t := &Table{params: p, slots: slots, members: members, counts: make([]int, len(members)), epoch: epochOf(p, members)}
	if len(members) == 0 {
		return t
	}
	for _, i := range slots {
		t.counts[i]++
	}
	return t
}

// epochOf hashes the inputs that determine a table. Length prefixes keep the encoding unambiguous.
func epochOf(p Params, members []Member) uint64 {
	var b []byte
	b = appendLengthPrefixed(b, p.String())
	for _, m := range members {
		b = appendLengthPrefixed(b, string(m))
	}
	return xxhash.Sum64(b)
}

func appendLengthPrefixed(b []byte, s string) []byte {
	b = binary.AppendUvarint(b, uint64(len(s)))
	return append(b, s...)
}

// Partition returns the partition of a key with this Hash: the low bits of the hash.
func (t *Table) Partition(hash uint64) Partition {
	return Partition(hash & uint64(len(t.slots)-1))
}

// Target returns the member that should hold p, or "" if the table is empty. p is taken modulo the
// partition count.
func (t *Table) Target(p Partition) Member {
	i := int(t.slot(p))
	if i >= len(t.members) {
		return ""
	}
	return t.members[i]
}

// TargetIndex is like Target, but returns an index into Members, or -1. It avoids string comparisons.
func (t *Table) TargetIndex(p Partition) int {
	i := t.slot(p)
	if i == noMember {
		return -1
	}
	return int(i)
}

func (t *Table) slot(p Partition) uint16 {
	return t.slots[int(p)&(len(t.slots)-1)]
}

// Members returns the members in ascending order, without duplicates. Callers must not modify the slice.
func (t *Table) Members() []Member {
	return t.members
}

// Index returns the index of m in Members, and whether m is a member.
func (t *Table) Index(m Member) (int, bool) {
	return slices.BinarySearch(t.members, m)
}

// Count returns the number of partitions whose target is Members()[i], or 0 if i is out of range.
func (t *Table) Count(i int) int {
	if i < 0 || i >= len(t.counts) {
		return 0
	}
	return t.counts[i]
}

// Params returns the parameters of the table, with defaults filled in. VirtualNodes remains 0 if its default was used.
func (t *Table) Params() Params {
	return t.params
}

// Epoch returns a hash of the members, their seats and the parameters. Tables with different epochs
// differ in one of them. Epochs have no order: they do not show which table is newer.
func (t *Table) Epoch() uint64 {
	return t.epoch
}
