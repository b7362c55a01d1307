package bucket

import "github.com/noriahq/noria/bucket/limit"

// Settling for less should leave the bucket as if the final cost had been reserved from the start.
// Its debt would have been lower since then, but never below 0. So the refund is the smaller of the
// unused tokens and the lowest debt since the reservation. Each refund in turn lowers the debts
// recorded since its reservation.
//
// A key therefore lists its unsettled reservations, oldest first, each with the lowest debt since
// it was made, excluding leased tokens. This is exact, and free for keys without reservations.

// A returnList is that list. Its reservations are returnable, and the lowest debt of each is called
// least. Single operations take amortized logarithmic time. It owns the tree and reservation.leaf,
// and is guarded by the shard's mu.
type returnList struct {
	tree debtTree // nil if the list is empty
	next int      // index of the first unused leaf
}

func (l *returnList) isEmpty() bool { return l.tree == nil }

func (l *returnList) has(res *reservation) bool { return res.leaf != 0 }

func (l *returnList) hasActive() bool { return l.tree.root().tokens > 0 }

func (l *returnList) oldestExpired() *reservation { return l.tree.oldestExpired() }

// all yields each reservation and its maxRefund, oldest first.
func (l *returnList) all(yield func(*reservation, int64) bool) {
	least := int64(0)
	for _, leaf := range l.tree[len(l.tree)/2 : l.next] {
		least += leaf.delta
		if leaf.res != nil && !yield(leaf.res, least) {
			return
		}
	}
}

func (l *returnList) backward(yield func(*reservation, int64) bool) {
	if !l.isEmpty() {
		l.tree.walkBack(1, 0, yield)
	}
}

// add appends res with a maximum refund of units.
func (l *returnList) add(res *reservation, p *limit.Plan, units int64) {
	l.noteOwed(units)
	if l.next == len(l.tree) {
		l.compact()
	}
	leaf := debtNode{res: res, count: 1, expired: 1}
	if res.state == active {
		leaf = debtNode{res: res, count: 1, tokens: res.cost, fullFrom: p.Units(res.cost-1) + 1}
	}
	leaf.setDelta(units - l.tree.root().delta)
	l.tree.set(l.next, leaf)
	res.leaf = l.next
	l.next++
}

func (l *returnList) compact() {
	leaves, last := make([]debtNode, 0, l.tree.root().count), int64(0)
	for res, least := range l.all {
		leaf := l.tree[res.leaf]
		leaf.setDelta(least - last)
		leaves, last = append(leaves, leaf), least
	}
	l.tree = newDebtTree(leaves)
	l.next = len(l.tree)/2 + len(leaves)
}

func (l *returnList) remove(res *reservation) bool {
	if !l.has(res) {
		return false
	}
	l.tree.set(res.leaf, debtNode{delta: l.tree[res.leaf].delta})
	res.leaf = 0
	if count := int(l.tree.root().count); count == 0 {
		*l = returnList{}
	} else if count < len(l.tree)/32 { // release the memory of a peak
		l.compact()
	}
	return true
}

// truncate removes and returns all reservations but the n oldest.
func (l *returnList) truncate(n int) (removed []*reservation) {
	for res := range l.all {
		n--
		if n < 0 {
			removed = append(removed, res)
		}
	}
	for _, res := range removed {
		l.remove(res)
	}
	return removed
}

func (l *returnList) noteExpired(res *reservation) {
	if l.has(res) {
		l.tree.set(res.leaf, debtNode{res: res, delta: l.tree[res.leaf].delta, count: 1, expired: 1})
	}
}

// maxRefund is in units. res must be listed.
func (l *returnList) maxRefund(res *reservation) int64 { return l.tree.debt(res.leaf) }

// lowerFrom applies a refund to the recorded debts from first on. first must be listed.
func (l *returnList) lowerFrom(first *reservation, units int64) {
	l.noteRefund(l.maxRefund(first), units)
}

// noteOwed records a debt of the bucket.
func (l *returnList) noteOwed(units int64) {
	if !l.isEmpty() {
		l.tree.cut(1, units, limit.MaxDebt)
	}
}

// noteRefund records a charge's refund. slack is its Bucket.Slack, a lower bound on the debt since
// the charge. Recorded debts below slack - units predate the charge and stay, so stores need not
// know the order of charges and reservations.
func (l *returnList) noteRefund(slack, units int64) {
	if !l.isEmpty() {
		l.tree.cut(1, slack-units, max(slack, units))
	}
}

// noteReplaced records that the debt was replaced, from before to owed units. A rate may have
// refilled any reservation, so the difference counts against all. For a quota it is mostly another
// reservation's refund, and counting it would leave long calls no refund after a failover.
func (l *returnList) noteReplaced(p *limit.Plan, before, owed int64) {
	if hasPeriod(p) {
		l.noteOwed(owed)
	} else {
		l.noteRefund(0, max(before-owed, 0))
	}
}

// convert rescales the reservations and passes each to done, newest first. was and waived are the
// waived units under the two plans.
func (l *returnList) convert(from, to *limit.Plan, was, waived int64, done func(*reservation)) {
	more := waived - to.Rescale(from, was)
	for res, least := range l.backward {
		res.waived = min(res.waived, was)
		if more < 0 { // without res, the bucket might have been full, and refill would have paid units that count again under the new plan
			res.waived = max(res.waived, from.Units(res.cost)-max(least-was, 0))
		}
		res.waived = min(limit.AddDebts(to.Rescale(from, res.waived), max(more, 0)), waived)
		done(res)
	}
	old := *l
	*l = returnList{}
	for res, least := range old.all {
		l.add(res, to, to.RescaleDown(from, least))
	}
}

// activeTokens returns the active reservations' tokens that refill has not replaced.
func (l *returnList) activeTokens(ps *plans) int64 {
	if l.isEmpty() {
		return 0
	}
	return l.tree.coveredTokens(1, 0, func(res *reservation, least int64) int64 { return int64(ps.at(res.plan).TokensUp(least)) })
}

// maxReturnScan bounds mayReturn's work under the shard lock.
const maxReturnScan = 256

// mayReturn returns how many of the missing tokens the latest reservations under plan may refund.
func (l *returnList) mayReturn(plan *limit.Plan, number planNumber, waived, missing int64) int64 {
	seen := 0
	units, first := int64(0), -waived // the part that pays waived units; it is negative while older debt is waived
	for res, least := range l.backward {
		seen++
		if seen > maxReturnScan || least == 0 || units+max(first, 0) >= plan.Units(missing) {
			break
		}
		if res.plan == number && res.state == active {
			all := min(plan.Units(res.cost), least)
			before := min(all, res.waived)
			first += before
			units += min(all-before, max(least-waived, 0))
		}
	}
	return min(plan.Tokens(units+max(first, 0)), missing)
}
