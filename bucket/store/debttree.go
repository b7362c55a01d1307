package store

import (
	"math/bits"

	"github.com/noriahq/noria/bucket"
)

// A refund should leave the bucket as if its tokens had never been taken. The debt would have been
// lower ever since, but never below 0: a full bucket discards refill. So a refund returns at most
// the lowest debt since its tokens were taken, and in turn lowers the debts recorded since then.

// A refundable is a reservation, or a charge that a multi-limit check may still roll back.
type refundable interface {
	comparable
	leafIndex() *int // in its debtList's tree, 0 if it is not listed
}

// A debtList has a key's refundables, oldest first, each with the lowest debt since it was made:
// least, in units and excluding leased tokens. Single operations take amortized logarithmic time.
// It is guarded by the shard's mu.
type debtList[T refundable] struct {
	tree debtTree[T] // nil if the list is empty
	next int         // index of the first unused leaf
}

func (l *debtList[T]) isEmpty() bool { return l.tree == nil }

func (l *debtList[T]) has(item T) bool { return *item.leafIndex() != 0 }

// all yields each item and its maxRefund, oldest first.
func (l *debtList[T]) all(yield func(T, int64) bool) {
	least := int64(0)
	for _, leaf := range l.tree[len(l.tree)/2 : l.next] {
		least += leaf.delta
		if leaf.count > 0 && !yield(leaf.item, least) {
			return
		}
	}
}

// push appends leaf with a maximum refund of units, which also bounds those of older items.
func (l *debtList[T]) push(leaf debtNode[T], units int64) {
	l.noteOwed(units)
	if l.next == len(l.tree) {
		l.compact()
	}
	leaf.setDelta(units - l.tree.root().delta)
	l.tree.set(l.next, leaf)
	*leaf.item.leafIndex() = l.next
	l.next++
}

func (l *debtList[T]) compact() {
	leaves, last := make([]debtNode[T], 0, l.tree.root().count), int64(0)
	for item, least := range l.all {
		leaf := l.tree[*item.leafIndex()]
		leaf.setDelta(least - last)
		leaves, last = append(leaves, leaf), least
	}
	l.tree = newDebtTree(leaves)
	l.next = len(l.tree)/2 + len(leaves)
}

func (l *debtList[T]) remove(item T) bool {
	at := item.leafIndex()
	if *at == 0 {
		return false
	}
	l.tree.set(*at, debtNode[T]{delta: l.tree[*at].delta})
	*at = 0
	if count := int(l.tree.root().count); count == 0 {
		*l = debtList[T]{}
	} else if count < len(l.tree)/32 { // release the memory of a peak
		l.compact()
	}
	return true
}

// maxRefund is in units. item must be listed.
func (l *debtList[T]) maxRefund(item T) int64 { return l.tree.debt(*item.leafIndex()) }

// noteOwed records that the bucket's debt is units, which caps every maximum refund.
func (l *debtList[T]) noteOwed(units int64) {
	if !l.isEmpty() {
		l.tree.cut(1, units, bucket.MaxDebt)
	}
}

// noteRefund records a refund. slack is a lower bound on the debt since its take. Recorded debts
// below slack - units predate the take and stay, so stores need not know the order of charges and
// reservations.
func (l *debtList[T]) noteRefund(slack, units int64) {
	if !l.isEmpty() {
		l.tree.cut(1, slack-units, max(slack, units))
	}
}

// A debtTree is a segment tree over refundables with nondecreasing debts. Leaves store deltas, so
// lowering one lowers all later debts. The root is at 1, node i has children 2i and 2i+1, and the
// leaves fill the second half.
type debtTree[T refundable] []debtNode[T]

// A debtNode aggregates its leaves. Its base is the sum of all earlier leaves' deltas.
type debtNode[T refundable] struct {
	item     T     // leaves only; zero if unused or removed, which keeps the delta
	delta    int64 // units by which the last debt exceeds the base
	tokens   int64 // of active reservations, capped at MaxQuota
	fullFrom int64 // lowest base at which each active reservation's debt covers its tokens
	count    int32 // items
	expired  int32 // reservations
}

// newDebtTree leaves room for at least as many more leaves.
func newDebtTree[T refundable](leaves []debtNode[T]) debtTree[T] {
	t := make(debtTree[T], 2<<bits.Len(uint(max(2*len(leaves)-1, 0))))
	for i, leaf := range leaves {
		*leaf.item.leafIndex() = len(t)/2 + i
		t[len(t)/2+i] = leaf
	}
	for at := len(t)/2 - 1; at > 0; at-- {
		t.sumChildren(at)
	}
	return t
}

func (t debtTree[T]) isLeaf(at int) bool { return at >= len(t)/2 }

func (t debtTree[T]) root() debtNode[T] {
	if len(t) == 0 {
		return debtNode[T]{}
	}
	return t[1]
}

func (t debtTree[T]) sumChildren(at int) {
	n, left, right := &t[at], &t[2*at], &t[2*at+1]
	n.delta, n.count, n.expired = left.delta+right.delta, left.count+right.count, left.expired+right.expired
	n.tokens, n.fullFrom = min(left.tokens+right.tokens, bucket.MaxQuota), max(left.fullFrom, right.fullFrom-left.delta)
}

func (t debtTree[T]) set(at int, leaf debtNode[T]) {
	for t[at] = leaf; at > 1; at /= 2 {
		t.sumChildren(at / 2)
	}
}

func (n *debtNode[T]) setDelta(units int64) {
	if n.tokens > 0 {
		n.fullFrom += n.delta - units
	}
	n.delta = units
}

func (t debtTree[T]) debt(at int) int64 {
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
func (t debtTree[T]) cut(at int, from, to int64) {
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

// walkBack yields a subtree's items and debts, newest first.
func (t debtTree[T]) walkBack(at int, base int64, yield func(T, int64) bool) bool {
	switch {
	case t[at].count == 0:
		return true
	case t.isLeaf(at):
		return yield(t[at].item, base+t[at].delta)
	}
	return t.walkBack(2*at+1, base+t[2*at].delta, yield) && t.walkBack(2*at, base, yield)
}

// coveredTokens sums the tokens of active reservations that their debts cover. It visits only
// partly covered ones, calling partOf.
func (t debtTree[T]) coveredTokens(at int, base int64, partOf func(item T, debt int64) int64) int64 {
	switch n := &t[at]; {
	case base >= n.fullFrom:
		return n.tokens
	case base+n.delta == 0:
		return 0
	case t.isLeaf(at):
		return partOf(n.item, base+n.delta)
	}
	return min(t.coveredTokens(2*at, base, partOf)+t.coveredTokens(2*at+1, base+t[2*at].delta, partOf), bucket.MaxQuota)
}

func (t debtTree[T]) oldestExpired() (item T) {
	if t.root().expired == 0 {
		return item
	}
	at := 1
	for !t.isLeaf(at) {
		at *= 2
		if t[at].expired == 0 {
			at++
		}
	}
	return t[at].item
}
