package bucket

import "math/bits"

// A debtTree is a segment tree over a sequence of reservations, each with a debt that is at least that of the one before. A leaf
// stores the difference between the two, so lowering one leaf lowers all later debts. The root is at index 1, the children of node i
// are at 2i and 2i+1, and the second half has the leaves.
type debtTree []debtNode

// A debtNode sums up the leaves below it. Its base is the sum of the rises of all earlier leaves.
type debtNode struct {
	res      *reservation // of a leaf; nil if it is unused or removed, and the latter keeps its rise
	rise     int64        // units by which the last debt exceeds the base
	tokens   int64        // of the living reservations, MaxQuota at most
	fullFrom int64        // the lowest base at which the debt of each living reservation covers its tokens
	count    int32        // reservations
	expired  int32        // those that have expired
}

// newDebtTree returns a tree with the given leaves, and room for at least as many more.
func newDebtTree(leaves []debtNode) debtTree {
	t := make(debtTree, 2<<bits.Len(uint(max(2*len(leaves)-1, 0))))
	for i, leaf := range leaves {
		leaf.res.leaf = len(t)/2 + i
		t[leaf.res.leaf] = leaf
	}
	for at := len(t)/2 - 1; at > 0; at-- {
		t.sumChildren(at)
	}
	return t
}

func (t debtTree) isLeaf(at int) bool { return at >= len(t)/2 }

func (t debtTree) root() debtNode {
	if len(t) == 0 {
		return debtNode{}
	}
	return t[1]
}

func (t debtTree) sumChildren(at int) {
	n, left, right := &t[at], &t[2*at], &t[2*at+1]
	n.rise, n.count, n.expired = left.rise+right.rise, left.count+right.count, left.expired+right.expired
	n.tokens, n.fullFrom = min(left.tokens+right.tokens, MaxQuota), max(left.fullFrom, right.fullFrom-left.rise)
}

// set replaces the leaf at the given index.
func (t debtTree) set(at int, leaf debtNode) {
	for t[at] = leaf; at > 1; at /= 2 {
		t.sumChildren(at / 2)
	}
}

// setRise changes the rise of a leaf.
func (n *debtNode) setRise(units int64) {
	if n.tokens > 0 {
		n.fullFrom += n.rise - units
	}
	n.rise = units
}

// debt returns the debt of the leaf at the given index.
func (t debtTree) debt(at int) int64 {
	units := t[at].rise
	for ; at > 1; at /= 2 {
		if at%2 == 1 {
			units += t[at-1].rise
		}
	}
	return units
}

// cut removes the units between two levels, relative to the base of the given node, from the debts below that node. All but two of
// the leaves that it visits lose their whole rise and are not visited again, so it takes amortized logarithmic time.
func (t debtTree) cut(at int, from, to int64) {
	from, to = max(from, 0), min(to, t[at].rise)
	switch {
	case from >= to:
	case t.isLeaf(at):
		t[at].setRise(t[at].rise - (to - from))
	default:
		left := t[2*at].rise
		t.cut(2*at, from, to)
		t.cut(2*at+1, from-left, to-left)
		t.sumChildren(at)
	}
}

// walkBack passes the reservations below a node to yield with their debts, the newest first, until yield returns false.
func (t debtTree) walkBack(at int, base int64, yield func(*reservation, int64) bool) bool {
	switch {
	case t[at].count == 0:
		return true
	case t.isLeaf(at):
		return yield(t[at].res, base+t[at].rise)
	}
	return t.walkBack(2*at+1, base+t[2*at].rise, yield) && t.walkBack(2*at, base, yield)
}

// coveredTokens returns the tokens of the living reservations below a node, as far as their debts cover them. It calls the function
// partOf for each one that is partly covered, and visits no others.
func (t debtTree) coveredTokens(at int, base int64, partOf func(res *reservation, debt int64) int64) int64 {
	switch n := &t[at]; {
	case base >= n.fullFrom:
		return n.tokens
	case base+n.rise == 0:
		return 0
	case t.isLeaf(at):
		return partOf(n.res, base+n.rise)
	}
	return min(t.coveredTokens(2*at, base, partOf)+t.coveredTokens(2*at+1, base+t[2*at].rise, partOf), MaxQuota)
}

// oldestExpired returns the first reservation that has expired, or nil.
func (t debtTree) oldestExpired() *reservation {
	if t.root().expired == 0 {
		return nil
	}
	at := 1
	for !t.isLeaf(at) {
		at *= 2
		if t[at].expired == 0 {
			at++
		}
	}
	return t[at].res
}
