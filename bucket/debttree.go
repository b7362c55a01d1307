package bucket

import "math/bits"

// A reservation can refund at most the bucket's lowest consumption since it was made: see
// returnlist.go. This tree stores that bound for each reservation, in units.

// A debtTree is a segment tree over reservations with nondecreasing debts. Leaves store deltas, so
// lowering one lowers all later debts. The root is at 1, node i has children 2i and 2i+1, and the
// leaves fill the second half.
type debtTree []debtNode

// A debtNode aggregates its leaves. Its base is the sum of all earlier leaves' deltas.
type debtNode struct {
	res      *reservation // leaves only; nil if unused or removed, which keeps the delta
	delta    int64        // units by which the last debt exceeds the base
	tokens   int64        // of active reservations, capped at MaxQuota
	fullFrom int64        // lowest base at which each active reservation's debt covers its tokens
	count    int32        // reservations
	expired  int32
}

// newDebtTree leaves room for at least as many more leaves.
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
	n.delta, n.count, n.expired = left.delta+right.delta, left.count+right.count, left.expired+right.expired
	n.tokens, n.fullFrom = min(left.tokens+right.tokens, MaxQuota), max(left.fullFrom, right.fullFrom-left.delta)
}

func (t debtTree) set(at int, leaf debtNode) {
	for t[at] = leaf; at > 1; at /= 2 {
		t.sumChildren(at / 2)
	}
}

func (n *debtNode) setDelta(units int64) {
	if n.tokens > 0 {
		n.fullFrom += n.delta - units
	}
	n.delta = units
}

func (t debtTree) debt(at int) int64 {
	units := t[at].delta
	for ; at > 1; at /= 2 {
		if at%2 == 1 {
			units += t[at-1].delta
		}
	}
	return units
}

// cut removes the units between two levels, relative to the node's base, from its subtree. All but
// two visited leaves drop to zero and are never revisited, so it takes amortized logarithmic time.
func (t debtTree) cut(at int, from, to int64) {
	from, to = max(from, 0), min(to, t[at].delta)
	switch {
	case from >= to:
	case t.isLeaf(at):
		t[at].setDelta(t[at].delta - (to - from))
	default:
		left := t[2*at].delta
		t.cut(2*at, from, to)
		t.cut(2*at+1, from-left, to-left)
		t.sumChildren(at)
	}
}

// walkBack yields a subtree's reservations and debts, newest first.
func (t debtTree) walkBack(at int, base int64, yield func(*reservation, int64) bool) bool {
	switch {
	case t[at].count == 0:
		return true
	case t.isLeaf(at):
		return yield(t[at].res, base+t[at].delta)
	}
	return t.walkBack(2*at+1, base+t[2*at].delta, yield) && t.walkBack(2*at, base, yield)
}

// coveredTokens sums the tokens of active reservations that their debts cover. It visits only
// partly covered ones, calling partOf.
func (t debtTree) coveredTokens(at int, base int64, partOf func(res *reservation, debt int64) int64) int64 {
	switch n := &t[at]; {
	case base >= n.fullFrom:
		return n.tokens
	case base+n.delta == 0:
		return 0
	case t.isLeaf(at):
		return partOf(n.res, base+n.delta)
	}
	return min(t.coveredTokens(2*at, base, partOf)+t.coveredTokens(2*at+1, base+t[2*at].delta, partOf), MaxQuota)
}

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
