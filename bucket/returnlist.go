package bucket

import (
	"iter"
	"slices"

	"github.com/noriahq/noria/bucket/limit"
)

// How many tokens of a reservation are returned.
//
// When a reservation is settled for a lower cost, the bucket should end up as if the reservation had asked for that
// cost from the start. Without the unused tokens, the bucket would have owed less since then, but never less than 0:
// while it is full, it gains no refill. So the settlement returns the smaller of two amounts: the unused tokens, and
// the lowest debt of the bucket since the reservation. If another reservation returns tokens meanwhile, they are
// subtracted from the debts that were recorded since that reservation was made, as if it had asked for less too.
//
// Therefore a key has a list of its unsettled reservations, the oldest first. Each one records the lowest debt of the
// bucket until the next reservation was made. This makes the result exact, and costs nothing for keys without
// reservations. Lent tokens do not count as debt.

// A returnList is that list. Only its methods touch its elements and reservation.least, and none of them returns a position. It is
// guarded by the shard's mu.
type returnList struct{ list []*reservation }

func (l *returnList) isEmpty() bool { return len(l.list) == 0 }

func (l *returnList) has(res *reservation) bool { return slices.Contains(l.list, res) }

func (l *returnList) hasLiving() bool { return l.oldestIn(living) != nil }

// oldestIn returns the oldest reservation in the given state, or nil.
func (l *returnList) oldestIn(state reservationState) *reservation {
	if at := slices.IndexFunc(l.list, func(res *reservation) bool { return res.state == state }); at >= 0 {
		return l.list[at]
	}
	return nil
}

// all returns the reservations, the oldest first.
func (l *returnList) all() iter.Seq[*reservation] { return slices.Values(l.list) }

// withMostReturned is all, with the result of mostReturned for each reservation. It takes linear time.
func (l *returnList) withMostReturned(yield func(*reservation, int64) bool) {
	most, least := make([]int64, len(l.list)), int64(limit.MaxDebt)
	for at, res := range slices.Backward(l.list) {
		least = min(least, res.least)
		most[at] = least
	}
	for at, units := range most {
		if !yield(l.list[at], units) {
			return
		}
	}
}

// add appends res, which can return at most the given units.
func (l *returnList) add(res *reservation, units int64) {
	l.list, res.least = append(l.list, res), units
}

// remove removes res, and reports whether it was listed.
func (l *returnList) remove(res *reservation) bool {
	at := slices.Index(l.list, res)
	if at < 0 {
		return false
	}
	if at > 0 {
		l.list[at-1].least = min(l.list[at-1].least, res.least)
	}
	l.list = slices.Delete(l.list, at, at+1)
	return true
}

// truncate removes and returns all reservations but the n oldest.
func (l *returnList) truncate(n int) []*reservation {
	removed := slices.Clone(l.list[n:])
	l.list = slices.Delete(l.list, n, len(l.list))
	for _, res := range removed {
		l.noteOwed(res.least)
	}
	return removed
}

// mostReturned returns how many units res, which must be listed, can return at most.
func (l *returnList) mostReturned(res *reservation) int64 {
	least := min(res.least, limit.MaxDebt)
	for at := len(l.list) - 1; l.list[at] != res; at-- {
		least = min(least, l.list[at].least)
	}
	return least
}

// lowerFrom lowers the recorded debts of first, which must be listed, and of all later reservations by the given units, because
// tokens that were taken earlier have been returned.
func (l *returnList) lowerFrom(first *reservation, units int64) {
	for _, res := range slices.Backward(l.list) {
		if res.least = max(res.least-units, 0); res == first {
			return
		}
	}
}

// noteOwed records a debt of the bucket for the last reservation.
func (l *returnList) noteOwed(units int64) {
	if n := len(l.list); n > 0 {
		l.list[n-1].least = min(l.list[n-1].least, units)
	}
}

// noteRefund records that a refund has returned units to the bucket. The argument slack is the charge's
// Bucket.Slack, a lower bound on the debt between the charge and its refund.
//
// Without the charge, only the debts since then would have been lower, and none would have been below slack - units. A
// recorded debt below that level dates from before the charge, and stays. So the order of the charge and the reservations
// is not needed, and stores do not exchange it.
func (l *returnList) noteRefund(slack, units int64) {
	for _, res := range l.list {
		res.least = max(res.least-units, min(res.least, slack-units), 0)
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
	} else if !l.isEmpty() {
		l.lowerFrom(l.list[0], max(before-owed, 0))
	}
}

// convert rescales the reservations from one plan to another, and passes each to the function done, the newest first. The arguments
// was and waived are the bucket's waived units under the two plans.
func (l *returnList) convert(from, to *limit.Plan, was, waived int64, done func(*reservation)) {
	least := int64(limit.MaxDebt)
	more := waived - to.Rescale(from, was)
	for _, res := range slices.Backward(l.list) {
		res.waived = min(res.waived, was)
		if least = min(least, res.least); more < 0 { // without res, the bucket might have been full, and refill would have paid units that count again under the new plan
			res.waived = max(res.waived, from.Units(res.cost)-max(least-was, 0))
		}
		res.waived = min(limit.AddDebts(to.Rescale(from, res.waived), max(more, 0)), waived)
		res.least = to.RescaleDown(from, res.least)
		done(res)
	}
}

// livingTokens returns the tokens of the living reservations that refill has not replaced.
func (l *returnList) livingTokens(ps *plans) (tokens int64) {
	least := int64(limit.MaxDebt)
	for _, res := range slices.Backward(l.list) {
		least = min(least, res.least)
		if res.state == living {
			tokens = min(tokens+min(res.cost, int64(ps.at(res.plan).TokensUp(least))), MaxQuota)
		}
	}
	return tokens
}

// addedMost is the maximum number of a key's reservations that mayReturn sums up for one denial, because it runs while
// the shard is locked.
const addedMost = 256

// mayReturn returns how many of the missing tokens the latest reservations under the plan with that number may return. The argument
// waived is the bucket's waived units.
func (l *returnList) mayReturn(plan *limit.Plan, number planNumber, waived, missing int64) int64 {
	least := int64(limit.MaxDebt)
	units, first := int64(0), -waived // the part that pays waived units; it is negative while older debt is waived
	for n := len(l.list) - 1; n >= max(0, len(l.list)-addedMost) && units+max(first, 0) < plan.Units(missing); n-- {
		res := l.list[n]
		least = min(least, res.least)
		if res.plan == number && res.state == living {
			all := min(plan.Units(res.cost), least)
			before := min(all, res.waived)
			first += before
			units += min(all-before, max(least-waived, 0))
		}
	}
	return min(plan.Tokens(units+max(first, 0)), missing)
}
