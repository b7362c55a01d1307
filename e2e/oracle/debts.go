package oracle

import "math"

// none is a sentinel that is less than any possible debt, with a margin for additions.
const none = math.MinInt64 / 2

// debts is a list of numbers with two operations, which take logarithmic time: adding an amount to all numbers from an
// index on, and finding the maximum of a range. It is a segment tree in which node i has the children 2i and 2i+1.
type debts struct {
	leaves int     // a power of two
	added  []int64 // amount added to all leaves below a node
	top    []int64 // maximum of the leaves below a node, without the amounts added further up
	where  []int   // index of the leaf with the maximum, the first one if there are several
}

// newDebts returns a list of n numbers, with first(i) as the i-th.
func newDebts(n int, first func(i int) int64) *debts {
	leaves := 1
	for leaves < n {
		leaves *= 2
	}
	d := &debts{leaves: leaves, added: make([]int64, 2*leaves), top: make([]int64, 2*leaves), where: make([]int, 2*leaves)}
	for i := range leaves {
		d.where[leaves+i] = i
		d.top[leaves+i] = none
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
func (d *debts) update(node int) {
	larger := 2 * node
	if d.top[larger+1] > d.top[larger] {
		larger++
	}
	d.top[node], d.where[node] = d.top[larger]+d.added[node], d.where[larger]
}

// add adds amount to all numbers from the given index on.
func (d *debts) add(from int, amount int64) { d.addBelow(1, 0, d.leaves, from, amount) }

// addBelow does the work of add for node, which covers the indices low to high.
func (d *debts) addBelow(node, low, high, from int, amount int64) {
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

// most returns the largest number with an index in [from, to), and that index.
func (d *debts) most(from, to int) (value int64, at int) {
	return d.mostBelow(1, 0, d.leaves, from, to)
}

// mostBelow does the work of most for node, which covers the indices low to high.
func (d *debts) mostBelow(node, low, high, from, to int) (value int64, at int) {
	if from >= high || to <= low {
		return none, low
	}
	if from <= low && high <= to {
		return d.top[node], d.where[node]
	}
	mid := (low + high) / 2
	value, at = d.mostBelow(2*node, low, mid, from, to)
	if right, rightAt := d.mostBelow(2*node+1, mid, high, from, to); right > value {
		value, at = right, rightAt
	}
	return value + d.added[node], at
}
