package bucket

import "github.com/noriahq/noria/bucket/limit"

// How many tokens of a reservation are returned.
//
// When a reservation is settled for a lower cost, the bucket should end up as if the reservation had asked for that
// cost from the start. Without the unused tokens, the bucket would have owed less since then, but never less than 0:
// while it is full, it gains no refill. So the settlement returns the smaller of two amounts: the unused tokens, and
// the lowest debt of the bucket since the reservation. If another reservation returns tokens meanwhile, they are
// subtracted from the debts that were recorded since that reservation was made, as if it had asked for less too.
//
// Therefore a key has a list of its unsettled reservations, the oldest first. Each one records the lowest debt of the
// bucket since it was made. This makes the result exact, and costs nothing for keys without
// reservations. Lent tokens do not count as debt.

// A returnList is that list. Its operations on one reservation or debt take amortized logarithmic time. Only its methods touch the
// tree and reservation.leaf. It is guarded by the shard's mu.
type returnList struct {
	tree debtTree // nil if the list is empty
	next int      // index of the first unused leaf
}

func (l *returnList) isEmpty() bool { return l.tree == nil }

// has reports whether res, a reservation of the list's key, is listed.
func (l *returnList) has(res *reservation) bool { return res.leaf != 0 }

func (l *returnList) hasLiving() bool { return l.tree.root().tokens > 0 }

func (l *returnList) oldestExpired() *reservation { return l.tree.oldestExpired() }

// all yields the reservations, the oldest first, with the result of mostReturned for each.
func (l *returnList) all(yield func(*reservation, int64) bool) {
	least := int64(0)
	for _, leaf := range l.tree[len(l.tree)/2 : l.next] {
		least += leaf.rise
		if leaf.res != nil && !yield(leaf.res, least) {
			return
		}
	}
}

// backward is all, the newest first.
func (l *returnList) backward(yield func(*reservation, int64) bool) {
	if !l.isEmpty() {
		l.tree.walkBack(1, 0, yield)
	}
}

// add appends res, which can return at most the given units of its plan p.
func (l *returnList) add(res *reservation, p *limit.Plan, units int64) {
	l.noteOwed(units)
	if l.next == len(l.tree) {
		l.compact()
	}
	leaf := debtNode{res: res, count: 1, expired: 1}
	if res.state == living {
		leaf = debtNode{res: res, count: 1, tokens: res.cost, fullFrom: p.Units(res.cost-1) + 1}
	}
	leaf.setRise(units - l.tree.root().rise)
	l.tree.set(l.next, leaf)
	res.leaf = l.next
	l.next++
}

// compact rebuilds the tree without the leaves of removed reservations.
func (l *returnList) compact() {
	leaves, last := make([]debtNode, 0, l.tree.root().count), int64(0)
	for res, least := range l.all {
		leaf := l.tree[res.leaf]
		leaf.setRise(least - last)
		leaves, last = append(leaves, leaf), least
	}
	l.tree = newDebtTree(leaves)
	l.next = len(l.tree)/2 + len(leaves)
}

// remove removes res, and reports whether it was listed.
func (l *returnList) remove(res *reservation) bool {
	if !l.has(res) {
		return false
	}
	l.tree.set(res.leaf, debtNode{rise: l.tree[res.leaf].rise})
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

// noteExpired records that res has expired, if it is listed.
func (l *returnList) noteExpired(res *reservation) {
	if l.has(res) {
		l.tree.set(res.leaf, debtNode{res: res, rise: l.tree[res.leaf].rise, count: 1, expired: 1})
	}
}

// mostReturned returns how many units res, which must be listed, can return at most.
func (l *returnList) mostReturned(res *reservation) int64 { return l.tree.debt(res.leaf) }

// lowerFrom lowers the recorded debts of first, which must be listed, and of all later reservations by the given units, because
// tokens that were taken earlier have been returned.
func (l *returnList) lowerFrom(first *reservation, units int64) {
	l.noteRefund(l.mostReturned(first), units)
}

// noteOwed records a debt of the bucket.
func (l *returnList) noteOwed(units int64) {
	if !l.isEmpty() {
		l.tree.cut(1, units, limit.MaxDebt)
	}
}

// noteRefund records that a refund has returned units to the bucket. The argument slack is the charge's
// Bucket.Slack, a lower bound on the debt between the charge and its refund.
//
// Without the charge, only the debts since then would have been lower, and none would have been below slack - units. A
// recorded debt below that level dates from before the charge, and stays. So the order of the charge and the reservations
// is not needed, and stores do not exchange it.
func (l *returnList) noteRefund(slack, units int64) {
	if !l.isEmpty() {
		l.tree.cut(1, slack-units, max(slack, units))
	}
}

// noteReplaced records that the bucket, under p, was replaced by one that may owe less. The arguments before and owed are
// the two debts, in units.
//
// A rate may have refilled the tokens of any reservation, so the difference counts against all of them. A quota has not, and the
// difference is mostly the refund of another reservation. Counting it would leave long calls nothing to return after a takeover.
func (l *returnList) noteReplaced(p *limit.Plan, before, owed int64) {
	if hasPeriod(p) {
		l.noteOwed(owed)
	} else {
		l.noteRefund(0, max(before-owed, 0))
	}
}

// convert rescales the reservations from one plan to another, and passes each to the function done, the newest first. The arguments
// was and waived are the bucket's waived units under the two plans.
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

// livingTokens returns the tokens of the living reservations that refill has not replaced.
func (l *returnList) livingTokens(ps *plans) int64 {
	if l.isEmpty() {
		return 0
	}
	return l.tree.coveredTokens(1, 0, func(res *reservation, least int64) int64 { return int64(ps.at(res.plan).TokensUp(least)) })
}

// addedMost is the maximum number of a key's reservations that mayReturn sums up for one denial, because it runs while
// the shard is locked.
const addedMost = 256

// mayReturn returns how many of the missing tokens the latest reservations under the plan with that number may return. The argument
// waived is the bucket's waived units.
func (l *returnList) mayReturn(plan *limit.Plan, number planNumber, waived, missing int64) int64 {
	seen := 0
	units, first := int64(0), -waived // the part that pays waived units; it is negative while older debt is waived
	for res, least := range l.backward {
		seen++
		if seen > addedMost || least == 0 || units+max(first, 0) >= plan.Units(missing) {
			break
		}
		if res.plan == number && res.state == living {
			all := min(plan.Units(res.cost), least)
			before := min(all, res.waived)
			first += before
			units += min(all-before, max(least-waived, 0))
		}
	}
	return min(plan.Tokens(units+max(first, 0)), missing)
}
