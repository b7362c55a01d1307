package ledger

import (
	"encoding/binary"
	"slices"
	"sort"
	"strings"

	"github.com/noriahq/noria/ring"
)

// A node is a node of an immutable B+ tree. An edit copies the path to its leaf. A leaf packs its entries into one string, so an
// entry takes 29 bytes besides its key and value, and the garbage collector has nothing to follow in it.
//
// Nodes that shrink are not joined with their neighbours. Empty ones are dropped.
type node struct {
	count  int    // of the entries below the node
	digest uint64 // the sum of their hashes

	children []*node // nil in a leaf

	packed string  // for each entry of a leaf: key, state, stamp, until and value; for each child: its least key
	places []place // of the entries or keys in packed
	shared int     // the number of bytes with which all keys in packed begin
}

// A place has the offsets of an entry in node.packed. The entry ends where the next begins.
type place struct {
	key, header uint32
	short       uint32 // the result of node.shorten for the key
}

const (
	maxFanout  = 64 // the most entries of a leaf, and the most children of another node
	headerSize = 1 + 8 + 8
)

// An edit stores an entry, or drops the entry with its key.
type edit struct {
	Entry
	drops bool
}

func newLeaf(entries []Entry) *node {
	size := 0
	for i := range entries {
		size += len(entries[i].Key) + headerSize + len(entries[i].Value)
	}
	n := &node{count: len(entries), places: make([]place, len(entries))}
	var packed strings.Builder
	packed.Grow(size)
	for i := range entries {
		e := &entries[i]
		n.places[i] = place{key: uint32(packed.Len()), header: uint32(packed.Len() + len(e.Key))}
		header := [headerSize]byte{byte(e.State)}
		binary.LittleEndian.PutUint64(header[1:], uint64(e.Stamp))
		binary.LittleEndian.PutUint64(header[9:], uint64(e.Until))
		packed.WriteString(e.Key)
		packed.Write(header[:])
		packed.WriteString(e.Value)
	}
	n.setPacked(packed.String())
	for i := range entries {
		n.digest += n.hash(i)
	}
	return n
}

func newBranch(children []*node) *node {
	n := &node{children: slices.Clone(children), places: make([]place, len(children))}
	packed := make([]byte, 0, 32*maxFanout)
	for i, child := range children {
		n.places[i] = place{key: uint32(len(packed)), header: uint32(len(packed) + len(child.key(0)))}
		packed = append(packed, child.key(0)...)
		n.count, n.digest = n.count+child.count, n.digest+child.digest
	}
	n.setPacked(string(packed))
	return n
}

// setPacked completes a node whose places have their offsets.
func (n *node) setPacked(packed string) {
	n.packed = packed
	first, last := n.key(0), n.key(len(n.places)-1)
	for n.shared < min(len(first), len(last)) && first[n.shared] == last[n.shared] {
		n.shared++
	}
	for i := range n.places {
		n.places[i].short = n.shorten(n.key(i))
	}
}

// shorten returns the four bytes of key that follow those which all keys of n share. Missing bytes count as 0.
func (n *node) shorten(key string) uint32 {
	var short [4]byte
	copy(short[:], key[min(n.shared, len(key)):])
	return binary.BigEndian.Uint32(short[:])
}

// grouped divides items evenly among as few nodes as possible.
func grouped[T any](items []T, newNode func([]T) *node) []*node {
	nodes := make([]*node, (len(items)+maxFanout-1)/maxFanout)
	for i := range nodes {
		nodes[i] = newNode(items[i*len(items)/len(nodes) : (i+1)*len(items)/len(nodes)])
	}
	return nodes
}

// rootOf returns a root above the given siblings, or nil if there are none.
func rootOf(nodes []*node) *node {
	for len(nodes) > 1 {
		nodes = grouped(nodes, newBranch)
	}
	if len(nodes) == 0 {
		return nil
	}
	return nodes[0]
}

// edited returns the nodes that replace n after the edits, which are sorted by key.
func (n *node) edited(edits []edit) []*node {
	if n.children == nil {
		return grouped(n.editedEntries(edits), newLeaf)
	}
	children := make([]*node, 0, len(n.children)+1)
	for i, child := range n.children {
		own := len(edits)
		if i+1 < len(n.children) {
			own = sort.Search(own, func(k int) bool { return edits[k].Key >= n.key(i+1) })
		}
		if own == 0 {
			children = append(children, child)
			continue
		}
		children, edits = append(children, child.edited(edits[:own])...), edits[own:]
	}
	return grouped(children, newBranch)
}

// editedEntries returns the entries of a leaf after the edits.
func (n *node) editedEntries(edits []edit) []Entry {
	entries, i := make([]Entry, 0, n.count+len(edits)), 0
	for k := range edits {
		for ; i < n.count && n.key(i) <= edits[k].Key; i++ {
			if n.key(i) != edits[k].Key {
				entries = append(entries, n.entry(i))
			}
		}
		if !edits[k].drops {
			entries = append(entries, edits[k].Entry)
		}
	}
	for ; i < n.count; i++ {
		entries = append(entries, n.entry(i))
	}
	return entries
}

// key returns the key of a leaf's entry, or the least key of a child.
func (n *node) key(i int) string { return n.packed[n.places[i].key:n.places[i].header] }

// end returns the offset at which a leaf's entry ends.
func (n *node) end(i int) int {
	if i+1 < len(n.places) {
		return int(n.places[i+1].key)
	}
	return len(n.packed)
}

// entry returns an entry of a leaf.
func (n *node) entry(i int) Entry {
	rest := n.packed[n.places[i].header:n.end(i)]
	return Entry{Key: n.key(i), State: State(rest[0]), Stamp: readInt(rest[1:]), Until: readInt(rest[9:]), Value: rest[headerSize:]}
}

func readInt(s string) int64 { return int64(binary.LittleEndian.Uint64([]byte(s[:8]))) }

// hash returns the hash of a leaf's entry. Nodes compare sums of these, so it is part of their protocol.
func (n *node) hash(i int) uint64 {
	return ring.Hash(n.packed[n.places[i].key:n.end(i)]) * uint64(2*len(n.key(i))+1)
}

// search returns the index of the first key in n.packed that is not less than key.
//
// A large ledger is not in the processor's caches, and a binary search would wait for memory at each step. The processor loads
// the places side by side, and their short keys mostly leave one key to read.
func (n *node) search(key string) int {
	if len(n.places) == 0 {
		return 0
	}
	short, less, most := n.shorten(key), 0, 0
	for i := range n.places {
		less += int((uint64(n.places[i].short) - uint64(short)) >> 63) // without a branch, which would stop the loads
		most += int((uint64(n.places[i].short) - uint64(short) - 1) >> 63)
	}
	switch shared := n.key(min(less, len(n.places)-1))[:n.shared]; {
	case strings.HasPrefix(key, shared):
		return less + sort.Search(most-less, func(i int) bool { return n.key(less+i) >= key })
	case key < shared:
		return 0
	}
	return len(n.places)
}

// childFor returns the index of the child in which key belongs.
func (n *node) childFor(key string) int {
	i := n.search(key)
	if i < len(n.places) && n.key(i) == key {
		return i
	}
	return max(i-1, 0)
}

// ascend yields the entries from a key on, as long as their keys have the prefix. It reports whether it reached the end of n.
func (n *node) ascend(from, prefix string, yield func(Entry) bool) bool {
	if n.children != nil {
		for _, child := range n.children[n.childFor(from):] {
			if !child.ascend(from, prefix, yield) {
				return false
			}
		}
		return true
	}
	for i := n.search(from); i < n.count; i++ {
		if !strings.HasPrefix(n.key(i), prefix) || !yield(n.entry(i)) {
			return false
		}
	}
	return true
}

// before returns the count and the digest of the entries whose keys are less than key.
func (n *node) before(key string) (count int, digest uint64) {
	for n.children != nil {
		i := n.childFor(key)
		for _, child := range n.children[:i] {
			count, digest = count+child.count, digest+child.digest
		}
		n = n.children[i]
	}
	for i := range n.search(key) {
		count, digest = count+1, digest+n.hash(i)
	}
	return count, digest
}

// keyAt returns the key that has the given number of keys before it.
func (n *node) keyAt(rank int) string {
	for n.children != nil {
		i := 0
		for ; rank >= n.children[i].count; i++ {
			rank -= n.children[i].count
		}
		n = n.children[i]
	}
	return n.key(rank)
}
