package oracle

import "math"

// negInf is below any real value, with a margin for additions.
const negInf = math.MinInt64 / 2

// A maxTree is a segment tree with suffix addition and range maximum. Node i has the children 2i and 2i+1.
type maxTree struct {
	leaves int     // a power of two
	added  []int64 // amount added to all leaves below a node
	top    []int64 // subtree maximum, excluding the ancestors' additions
	argmax []int   // first leaf with that maximum
}

// newMaxTree initializes leaf i with first(i).
func newMaxTree(n int, first func(i int) int64) *maxTree {
	leaves := 1
	for leaves < n {
		leaves *= 2
	}
	d := &maxTree{leaves: leaves, added: make([]int64, 2*leaves), top: make([]int64, 2*leaves), argmax: make([]int, 2*leaves)}
	for i := range leaves {
		d.argmax[leaves+i] = i
		d.top[leaves+i] = negInf
		if i < n {
			d.top[leaves+i] = first(i)
		}
	}
	for i := leaves - 1; i > 0; i-- {
		d.update(i)
	}
	return d
}

// update recomputes the maximum of node from its children.
func (d *maxTree) update(node int) {
	larger := 2 * node
	if d.top[larger+1] > d.top[larger] {
		larger++
	}
	d.top[node], d.argmax[node] = d.top[larger]+d.added[node], d.argmax[larger]
}

// add adds amount to all numbers from the given index on.
func (d *maxTree) add(from int, amount int64) { d.addBelow(1, 0, d.leaves, from, amount) }

// addBelow is add for node, which covers [low, high).
func (d *maxTree) addBelow(node, low, high, from int, amount int64) {
	if from >= high {
		return
	}
	if from <= low {
		d.top[node] += amount
		d.added[node] += amount
		return
	}
	mid := (low + high) / 2
	d.addBelow(2*node, low, mid, from, amount)
	d.addBelow(2*node+1, mid, high, from, amount)
	d.update(node)
}

// maxIn returns the largest number with an index in [from, to), and that index.
func (d *maxTree) maxIn(from, to int) (value int64, at int) {
	return d.maxBelow(1, 0, d.leaves, from, to)
}

// maxBelow is maxIn for node, which covers [low, high).
func (d *maxTree) maxBelow(node, low, high, from, to int) (value int64, at int) {
	if from >= high || to <= low {
		return negInf, low
	}
	if from <= low && high <= to {
		return d.top[node], d.argmax[node]
	}
	mid := (low + high) / 2
	value, at = d.maxBelow(2*node, low, mid, from, to)
	if right, rightAt := d.maxBelow(2*node+1, mid, high, from, to); right > value {
		value, at = right, rightAt
	}
	return value + d.added[node], at
}
