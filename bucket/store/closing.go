package store

import (
	"math"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
)

// When the period of a calendar budget ends, its debt moves to a closing record: the previous
// period's total, which expires after the next period. Unsettled reservations are copied there, so
// a late settlement refunds the period in which it reserved, and charges any excess to the current
// one.
//
// Each store rolls over its own copy of a partition before it first changes or exports it in the
// new period. The holder also replicates the result as a replacement, so that it overwrites a
// lagging replica.

// needsClosing reports whether key's debt moves to a closing record. It is inlined to keep rate checks fast.
func needsClosing(p *bucket.Plan, key string) bool { return p.HasWindows() && isCalendarBudget(p, key) }

func isCalendarBudget(p *bucket.Plan, key string) bool {
	key = withoutPeriod(key)
	return keyparts.IsMoney(key) && len(key) <= maxClosingOwner && p.Limit().Window != bucket.Fixed
}

const neverDue = bucket.Instant(math.MaxInt64)

// A closer creates closing records. Its methods require the shard lock.
type closer struct {
	s *Store

	// due is a lower bound on each partition's next period end, by shard and number. It is nil for
	// shards that never had a budget. Guarded by the shard's mu.
	due []*[1 << maxWidth]bucket.Instant
}

// watch records when r's period ends. Call it after charging r.
func (c *closer) watch(part int, r *record) {
	plan := c.s.plans.at(r.plan())
	if !needsClosing(plan, r.key()) || r.bucket.Debt() == 0 {
		return
	}
	i, number := c.s.table.shardIndex(part), c.s.table.numberOf(part)
	if c.due[i] == nil {
		c.due[i] = new([1 << maxWidth]bucket.Instant)
		c.setDue(i, neverDue)
	}
	c.due[i][number] = min(c.due[i][number], plan.WindowEnd(r.bucket))
}

func (c *closer) setDue(i int, due bucket.Instant) {
	for number := 0; c.due[i] != nil && number < len(c.due[i]); number++ {
		c.due[i][number] = due
	}
}

func (c *closer) closeShard(now bucket.Instant, i int) {
	for number := 0; c.due[i] != nil && number < 1<<c.s.table.width; number++ {
		c.closeDue(now, i<<c.s.table.width|number)
	}
}

// closeDue closes the ended periods of partition part. Records may move.
func (c *closer) closeDue(now bucket.Instant, part int) {
	if c.due[c.s.table.shardIndex(part)] != nil {
		c.closePartition(now, part)
	}
}

func (c *closer) closePartition(now bucket.Instant, part int) {
	s, i, number := c.s, c.s.table.shardIndex(part), c.s.table.numberOf(part)
	if now < c.due[i][number] {
		return
	}
	c.due[i][number], s.minTime[i] = neverDue, max(s.minTime[i], now) // no later call may spend in a closed period
	var budgets, shares []string
	for _, r := range s.table.shards[i].recordsOf(number, s.table.width) {
		switch plan := s.plans.at(r.plan()); {
		case r.bucket.Debt() == 0:
		case c.isPrevious(now, r): // it may come from a holder whose clock was ahead, and closedInTransit may have lowered its replica
			s.tracker.markChanged(part, r, lowered)
		case !r.bucket.Full(now, plan):
			c.watch(part, r)
		case kindOf(r.key()) == kindShare:
			shares = append(shares, strings.Clone(r.key()))
		case needsClosing(plan, r.key()):
			budgets = append(budgets, strings.Clone(r.key()))
		}
	}
	for _, key := range budgets {
		c.closeBudget(now, part, key)
	}
	if len(shares) > 0 {
		c.closeShares(now, part, shares)
	}
}

func (c *closer) closeBudget(now bucket.Instant, part int, key string) {
	s := c.s
	plan := s.plans.at(s.table.find(part, key).plan())
	if closing := c.carryOver(now, part, key, closingKey(key, plan.Limit(), plan.WindowStart(now))); closing != nil {
		s.reservations.copyToParked(now, part, key, closing)
		s.tracker.markChanged(part, closing, lowered)
	}
	r := s.table.find(part, key)
	r.bucket = bucket.Bucket{}
	s.extras.forbidReturns(s.table.shardIndex(part), r)
}

// closeShares moves shares, the spend per diverged copy (branch), to the closing records. Otherwise
// Restore would double-count a period that two branches closed.
func (c *closer) closeShares(now bucket.Instant, part int, shares []string) {
	t, successors := &c.s.table, map[accountID]accountID{}
	for _, r := range t.shardOf(part).recordsOf(t.numberOf(part), t.width) {
		if c.isPrevious(now, r) {
			owner := State{Key: ownerOf(r.key()), Limit: c.s.plans.at(r.plan()).Limit()}
			successors[accountOf(&owner)] = accountOf(&State{Key: r.key()})
		}
	}
	for _, key := range shares {
		id, share := decodeShareKey(key)
		if successor, ok := successors[id]; ok {
			c.carryOver(now, part, key, shareKey(successor, share))
		}
	}
}

// carryOver copies last period's debt into a new record for the current period. It returns nil if
// the debt is older, or the holder already sent the record.
func (c *closer) carryOver(now bucket.Instant, part int, from, to string) *record {
	s, r := c.s, c.s.table.find(part, from)
	plan := s.plans.at(r.plan())
	if !plan.WindowStart(plan.WindowEnd(r.bucket)).Equal(plan.WindowStart(now)) || s.table.find(part, to) != nil {
		return nil
	}
	var b bucket.Bucket
	b.Charge(now, plan, r.bucket.Debt())
	s.capacity.makeRoomFor(to) // closing records and shares always fit
	return s.addRecord(now, part, s.table.tagFor(part, to), to, r.plan(), b)
}

// isPrevious reports whether r is a closing record with spend for the previous period.
func (c *closer) isPrevious(now bucket.Instant, r *record) bool {
	plan := c.s.plans.at(r.plan())
	return kindOf(r.key()).rules().list == listAsPrevious && !r.bucket.Full(now, plan) &&
		closingEnd(r.key()).Equal(plan.WindowStart(now))
}

// closedInTransit returns st's closing record if its period has ended here but had not at the sender.
func closedInTransit(now bucket.Instant, p *bucket.Plan, st *State) *State {
	if !needsClosing(p, st.Key) || st.Left <= 0 || p.Arrive(now, 1, st.Left) != (bucket.Bucket{}) {
		return nil
	}
	var b bucket.Bucket
	b.Charge(now, p, 1)
	return &State{Key: closingKey(st.Key, st.Limit, p.WindowStart(now)), Limit: st.Limit, Debt: st.Debt, Left: p.Left(now, b)}
}

// copyInTransit copies an imported reservation to the closing record if its debt was closed before
// it arrived.
func (c *closer) copyInTransit(now bucket.Instant, part int, number planNumber, r *Reserved) error {
	s, plan := c.s, c.s.plans.at(number)
	if r.MaxRefund <= 0 || !needsClosing(plan, r.Key) {
		return nil
	}
	if owner := s.table.find(part, r.Key); owner != nil && owner.bucket.Debt() > 0 {
		return nil
	}
	copied := *r
	copied.Key, copied.Round = closingKey(r.Key, r.Limit, plan.WindowStart(now)), 1
	if closing := s.table.find(part, copied.Key); closing == nil || closing.bucket.Debt() != r.Debt {
		return nil
	}
	return s.reservations.importOne(now, part, number, &copied, origin{})
}
