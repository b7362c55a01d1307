package bucket

import (
	"encoding/binary"
	"math"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/bucket/limit"
)

// When the period of a calendar quota in money ends, its debt moves to a closing record, which owes it during the next period and
// then expires like any other bucket. Unsettled reservations get copies there, as in parkedreserve.go. So a late settlement returns
// unused money to the period that reserved it, and charges any excess to the current one.
//
// A closing record is a parked record whose stem is closingMark, the end of the closed period, and the owner's key. Replicas,
// handoffs, branches and saved state need no code for it, and older releases carry it without using it. It has its owner's tag.
//
// Each store closes its own copy of a partition, before it first changes or exports that copy in the new period. The holder also
// replicates the result, which corrects a replica that was behind.

const (
	closingMark = 0xfc
	closingHead = parkedHead + 1 + 8 // bytes before the owner's key
)

func isClosing(key string) bool {
	return len(key) > closingHead && key[0] == parkedMark && key[parkedHead] == closingMark
}

// closingKey returns the key of the closing record for the period of l that has the given end. The argument key may be parked.
func closingKey(key string, l Limit, end time.Time) string {
	return parkedKey(string(binary.BigEndian.AppendUint64([]byte{closingMark}, uint64(end.Unix())))+stemOrKey(key), &l)
}

// closingEnd returns the end of the period in the key of a closing record.
func closingEnd(key string) time.Time {
	return time.Unix(int64(binary.BigEndian.Uint64([]byte(key[parkedHead+1:closingHead]))), 0).UTC()
}

// getsClosed reports whether the debt of key under p moves to a closing record. It is inlined, so that rates pay for no call.
func getsClosed(p *limit.Plan, key string) bool { return p.HasWindows() && isCalendarBudget(p, key) }

func isCalendarBudget(p *limit.Plan, key string) bool {
	key = stemOrKey(key)
	return keyparts.IsMoney(key) && len(key) <= MaxKey-closingHead && p.Limit().Window != Fixed
}

// neverDue is the deadline of a partition that has nothing to close.
const neverDue = Instant(math.MaxInt64)

// A closer creates closing records. The caller of each method has locked the shard.
type closer struct {
	s *Store

	// due has a lower bound for the first end of a period in each partition, by shard and number. It is nil for a shard that has
	// never had money. Guarded by the shard's mu.
	due []*[1 << maxWidth]Instant
}

// watch records when the period of r ends. Call it after r, in partition part, got a debt.
func (c *closer) watch(part int, r *record) {
	plan := c.s.plans.at(r.plan())
	if !getsClosed(plan, r.key()) || r.bucket.Debt() == 0 {
		return
	}
	i, number := c.s.table.shardIndex(part), c.s.table.numberOf(part)
	if c.due[i] == nil {
		c.due[i] = new([1 << maxWidth]Instant)
		c.setDue(i, neverDue)
	}
	c.due[i][number] = min(c.due[i][number], plan.WindowEnd(r.bucket))
}

// setDue sets the deadlines of all partitions of shard i, unless it has never had money.
func (c *closer) setDue(i int, due Instant) {
	for number := 0; c.due[i] != nil && number < len(c.due[i]); number++ {
		c.due[i][number] = due
	}
}

// closeShard is closeDue for all partitions of shard i.
func (c *closer) closeShard(now Instant, i int) {
	for number := 0; c.due[i] != nil && number < 1<<c.s.table.width; number++ {
		c.closeDue(now, i<<c.s.table.width|number)
	}
}

// closeDue closes the ended periods of partition part. Records may move.
func (c *closer) closeDue(now Instant, part int) {
	if c.due[c.s.table.shardIndex(part)] != nil {
		c.closePartition(now, part)
	}
}

func (c *closer) closePartition(now Instant, part int) {
	s, i, number := c.s, c.s.table.shardIndex(part), c.s.table.numberOf(part)
	if now < c.due[i][number] {
		return
	}
	c.due[i][number], s.seen[i] = neverDue, max(s.seen[i], now) // no later call may spend in a closed period
	var budgets, shares []string
	for _, r := range s.table.shards[i].recordsOf(number, s.table.width) {
		switch plan := s.plans.at(r.plan()); {
		case r.bucket.Debt() == 0:
		case c.isPrevious(now, r): // it may come from a holder whose clock was ahead, and closedInTransit may have lowered its replica
			s.tracker.markChanged(part, r, lowered)
		case !r.bucket.Full(now, plan):
			c.watch(part, r)
		case isShare(r.key()):
			shares = append(shares, strings.Clone(r.key()))
		case getsClosed(plan, r.key()):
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

// closeBudget moves the debt of key, whose period has ended, to a closing record.
func (c *closer) closeBudget(now Instant, part int, key string) {
	s := c.s
	plan := s.plans.at(s.table.find(part, key).plan())
	if closing := c.carryOver(now, part, key, closingKey(key, plan.Limit(), plan.WindowStart(now))); closing != nil {
		s.reservations.copyToParked(now, part, key, closing)
		s.tracker.markChanged(part, closing, lowered)
	}
	r := s.table.find(part, key)
	r.bucket = limit.Bucket{}
	s.extras.forbidReturns(s.table.shardIndex(part), r)
}

// closeShares gives the closing records of partition part those of the given shares that belonged to their debts. Otherwise Restore
// would count a period twice that two branches have closed.
func (c *closer) closeShares(now Instant, part int, shares []string) {
	t, successors := &c.s.table, map[accountID]accountID{}
	for _, r := range t.shardOf(part).recordsOf(t.numberOf(part), t.width) {
		if c.isPrevious(now, r) {
			owner := State{Key: r.key()[closingHead:], Limit: c.s.plans.at(r.plan()).Limit()}
			successors[accountOf(&owner)] = accountOf(&State{Key: r.key()})
		}
	}
	for _, key := range shares {
		if id, ok := successors[accountID([]byte(key[1:]))]; ok {
			c.carryOver(now, part, key, key[:1]+string(id[:])+key[sharePrefixLen:])
		}
	}
}

// carryOver adds and returns a record that owes in the current period what another one owed in the last. It returns nil if that
// debt is older, or if the record exists, because the holder has sent it already.
func (c *closer) carryOver(now Instant, part int, from, to string) *record {
	s, r := c.s, c.s.table.find(part, from)
	plan := s.plans.at(r.plan())
	if !plan.WindowStart(plan.WindowEnd(r.bucket)).Equal(plan.WindowStart(now)) || s.table.find(part, to) != nil {
		return nil
	}
	var b limit.Bucket
	b.Charge(now, plan, r.bucket.Debt())
	s.capacity.makeInternalRoom()
	return s.addRecord(now, part, s.table.tagFor(part, to), to, r.plan(), b)
}

// isPrevious reports whether r is a closing record with spend, for the period before the one around now.
func (c *closer) isPrevious(now Instant, r *record) bool {
	plan := c.s.plans.at(r.plan())
	return isClosing(r.key()) && !r.bucket.Full(now, plan) && closingEnd(r.key()).Equal(plan.WindowStart(now))
}

// closedInTransit returns the closing record of st, under p, if its period has ended here but had not ended at its sender.
func closedInTransit(now Instant, p *limit.Plan, st *State) *State {
	if !getsClosed(p, st.Key) || st.Left <= 0 || p.Arrive(now, 1, st.Left) != (limit.Bucket{}) {
		return nil
	}
	var b limit.Bucket
	b.Charge(now, p, 1)
	return &State{Key: closingKey(st.Key, st.Limit, p.WindowStart(now)), Limit: st.Limit, Debt: st.Debt, Left: p.Left(now, b)}
}

// copyInTransit copies the imported reservation r to a closing record, if the debt that includes r was closed before r arrived.
func (c *closer) copyInTransit(now Instant, part int, number planNumber, r *Reserved) error {
	s, plan := c.s, c.s.plans.at(number)
	if r.Least <= 0 || !getsClosed(plan, r.Key) {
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
	return s.reservations.importOne(now, part, number, &copied, false)
}
