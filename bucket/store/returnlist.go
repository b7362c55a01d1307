package store

import "github.com/noriahq/noria/bucket"

// A returnList is the debtList of a key's unsettled reservations. A reservation is returnable, that
// is, refundable, while it is listed. Settling it for less leaves the bucket as if the final cost
// had been reserved from the start. Each has a maximum refund, least: the bucket's lowest debt
// since it was made.
type returnList struct{ debtList[*reservation] }

func (res *reservation) leafIndex() *int { return &res.leaf }

func (l *returnList) hasActive() bool { return l.tree.root().tokens > 0 }

func (l *returnList) oldestExpired() *reservation { return l.tree.oldestExpired() }

func (l *returnList) backward(yield func(*reservation, int64) bool) {
	if !l.isEmpty() {
		l.tree.walkBack(1, 0, yield)
	}
}

// add appends res with a maximum refund of units.
func (l *returnList) add(res *reservation, p *bucket.Plan, units int64) {
	leaf := debtNode[*reservation]{item: res, count: 1, expired: 1}
	if res.state == active {
		leaf.expired, leaf.tokens, leaf.fullFrom = 0, res.cost, p.Units(res.cost-1)+1
	}
	l.push(leaf, units)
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
		l.tree.set(res.leaf, debtNode[*reservation]{item: res, delta: l.tree[res.leaf].delta, count: 1, expired: 1})
	}
}

// lowerFrom applies a refund to the recorded debts from first on. first must be listed.
func (l *returnList) lowerFrom(first *reservation, units int64) {
	l.noteRefund(l.maxRefund(first), units)
}

// noteReplaced records that an import changed the debt from before to owed units. Under a rate,
// refill may have replaced the tokens of any reservation, so the difference lowers all maximum
// refunds. Under a quota it is usually the refund of another reservation, and subtracting it would
// leave long calls without a refund after a failover.
func (l *returnList) noteReplaced(p *bucket.Plan, before, owed int64) {
	if hasPeriod(p) {
		l.noteOwed(owed)
	} else {
		l.noteRefund(0, max(before-owed, 0))
	}
}

// convert rescales the reservations to the plan to, and passes each to done, newest first. was and
// waived are the debt beyond the burst (see bucket.Waiver) under the old and the new plan.
func (l *returnList) convert(from, to *bucket.Plan, was, waived int64, done func(*reservation)) {
	more := waived - to.Rescale(from, was)
	for res, least := range l.backward {
		res.waived = min(res.waived, was)
		if more < 0 { // without res, the bucket might have been full, and refill would have paid units that count again under the new plan
			res.waived = max(res.waived, from.Units(res.cost)-max(least-was, 0))
		}
		res.waived = min(bucket.AddDebts(to.Rescale(from, res.waived), max(more, 0)), waived)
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
func (l *returnList) mayReturn(plan *bucket.Plan, number planNumber, waived, missing int64) int64 {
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
