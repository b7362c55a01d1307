package bucket

import (
	"errors"
	"hash/maphash"
	"slices"

	"github.com/noriahq/noria/bucket/limit"
)

// Take decides on r, whose key is in partition part. If it allows r, it takes the cost. It returns an error that wraps
// ErrKey, ErrLimit, ErrCost, ErrID or ErrReserve if a field of r breaks its rule. It returns ErrMoved if the partition
// is not held here, and ErrFull if there is no room for a new key. After an error, no tokens were taken. Take does not
// keep the strings of r.
func (s *Store) Take(now Instant, part int, r *Request) (d Decision, err error) {
	err = s.takeIntoZero(now, part, r, &d)
	return d, err
}

// TakeInto is Take, but writes the decision to *d. After an error, *d is the zero Decision. For a caller that passes
// the decision on, this saves a copy, which takes some 5 ns.
func (s *Store) TakeInto(now Instant, part int, r *Request, d *Decision) error {
	*d = Decision{}
	return s.takeIntoZero(now, part, r, d)
}

// takeIntoZero is TakeInto for a *d that is zero already.
func (s *Store) takeIntoZero(now Instant, part int, r *Request, d *Decision) error {
	if !s.table.hasPartition(part) {
		return ErrMoved
	}
	number := s.table.numberOf(part)
	tag := tagOf(number, s.table.width, maphash.String(s.table.seed, r.Key))
	sh, isLocked := s.table.shardOf(part), true
	sh.mu.Lock()
	defer func() {
		if isLocked { // only after a panic; without this the other callers would wait forever
			sh.mu.Unlock()
		}
	}()
	if rec := sh.find(tag, r.Key); rec != nil && !sh.isFrozen(number) {
		if plan := s.plans.at(rec.plan()); plan.Covers(r) && !s.mayBeUnknown(r) && !getsClosed(plan, r.Key) {
			if rec.bits&hasExtras == 0 {
				rec.bucket.TakeRequest(now, plan, r, d)
			} else {
				s.takeWithExtras(now, s.table.shardIndex(part), rec, r, d)
			}
			if d.Allowed && r.Cost > 0 {
				s.markModified()
				if s.tracker.isOn() && rec.bits&changed == 0 && r.Durability != Ephemeral {
					s.tracker.listChanged(s.table.shardIndex(part), rec)
				}
			}
			weight := sh.sample()
			isLocked = false
			sh.mu.Unlock()
			if weight != 0 {
				s.top.Add(r.Key, weight)
			}
			return nil
		}
	}
	isFrozen := sh.isFrozen(number)
	isLocked = false
	sh.mu.Unlock()
	return s.takeChecked(now, part, r, d, isFrozen)
}

// takeWithExtras takes r's cost from the bucket of rec, which has leases, reservations, a waiver or a penalty. The caller has locked shard i.
func (s *Store) takeWithExtras(now Instant, i int, rec *record, r *Request, d *Decision) {
	s.extras.refresh(now, i, rec)
	if s.extras.isBanned(i, rec) {
		*d = s.extras.probe(now, i, rec, s.plans.at(rec.plan()), rec.bucket, r.Cost)
		return
	}
	rec.bucket.TakeRequest(now, s.plans.at(rec.plan()), r, d)
	if !d.Allowed && rec.bits&hasExtras != 0 {
		s.extras.find(i, rec).leases.lowerRetryAfter(now, r.Cost, d)
	}
}

// takeChecked is TakeInto for all other requests: those for a new key, under another limit, with an ID, or with
// invalid fields. It checks the fields first. isFrozen means that the partition is not held here.
func (s *Store) takeChecked(now Instant, part int, r *Request, d *Decision, isFrozen bool) error {
	switch {
	case r.Limit.Window == DenyAll && r.Check() == nil:
		*d = limit.Denied()
		return nil
	case isFrozen:
		return ErrMoved
	}
	g := s.newGroup()
	defer g.release()
	g.request = *r // a copy, so that r itself can stay on its caller's stack
	g.item[0] = Item{Partition: part, Request: &g.request}
	if err := g.begin(now, g.item[:]); err != nil {
		return err
	}
	if err := g.runChecked(); err != nil {
		return err
	}
	*d = g.item[0].Decision
	return nil
}

// Check is r.Check. It is faster if s knows the limit.
func (s *Store) Check(r *Request) error {
	if s.plans.isRecent(&r.Limit) {
		return limit.CheckBesidesLimit(r)
	}
	number, err := s.plans.hold(r.Limit)
	if err != nil {
		return err
	}
	s.plans.release(number)
	return limit.CheckBesidesLimit(r)
}

// An Item is one request of an all-or-nothing check.
type Item struct {
	Partition int
	Request   *Request
	Decision  Decision // set by TakeAll

	tag     uint32
	plan    planNumber    // the group or the key's record holds a reference to it
	work    int           // index into the group's buckets
	receipt limit.Receipt // of the tokens taken
	renewed *reservation  // the living reservation that the request renews
}

// TakeAll decides on one or more items together. It takes the costs of all of them or none, atomically. If it denies
// one, the Decisions on the others are Allowed, and show the levels of their buckets. It returns the errors of Take,
// and ErrConflict if items have the same key and different limits. If the argument hold is true, it returns the Holds
// with which Refund can undo the call, for at least two minutes.
func (s *Store) TakeAll(now Instant, items []Item, hold bool) ([]Hold, error) {
	var by Attempt
	if hold {
		by.Number = s.attempts.Add(1)
	}
	return s.TakeFor(now, items, by)
}

// TakeFor is TakeAll for an attempt at a check that also has items on other nodes. It returns the attempt's Holds,
// which are valid for HoldFor: one for each item's charge, whether that is new or remembered. If an earlier attempt
// with the same request IDs has made a charge, that charge gets a refund only after both attempts have given it up. The
// zero Attempt gets no Holds, and its charges are final.
func (s *Store) TakeFor(now Instant, items []Item, by Attempt) ([]Hold, error) {
	g := s.newGroup()
	defer g.release()
	g.by = by
	err := g.run(now, items)
	return g.holds, err
}

// A group is a call of TakeAll or takeChecked. It has room for the one item of takeChecked. Groups are reused, which
// saves four allocations.
type group struct {
	s       *Store
	now     Instant
	items   []Item
	request Request
	item    [1]Item
	shards  []int   // shards of all items, in ascending order, without duplicates
	work    []work  // one work for each key
	by      Attempt // the zero Attempt if nothing can be refunded
	holds   []Hold
	charges []charge // charges that the holds are for; has room for all of them
	sharing bool     // whether the buckets of crowds are locked
	checked int      // number of items that have been checked, and that hold a reference to their plan

	bansFull *limit.Plan // of the item that got ErrBansFull, or nil
}

func (s *Store) newGroup() *group {
	g, ok := s.groups.Get().(*group)
	if !ok {
		g = new(group)
	}
	g.s = s
	return g
}

// release releases g's references to plans, and returns g to the pool.
func (g *group) release() {
	for i := range g.items[:g.checked] {
		g.s.plans.release(g.items[i].plan)
	}
	s := g.s
	clear(g.work)
	*g = group{shards: g.shards[:0], work: g.work[:0]}
	s.groups.Put(g)
}

// errUnchecked means that a request must be checked: it is not a plain request under the limit of its key's bucket.
var errUnchecked = errors.New("request has to be checked")

// run decides on items. Usually, all their keys have buckets that are already under the items' limits. Finding these
// buckets is then a sufficient check, which takes a third of the time of checking each request first.
func (g *group) run(now Instant, items []Item) error {
	if err := g.begin(now, items); err != nil {
		return err
	}
	if _, err := g.try(); !errors.Is(err, errUnchecked) {
		return err
	}
	return g.runChecked()
}

// runChecked does the same as run, but checks each request first.
func (g *group) runChecked() error {
	if err := g.checkRequests(); err != nil {
		return err
	}
	err := g.s.retryWithRoom(g.now, g.try)
	if errors.Is(err, errQuotaRoom) {
		g.recordRefused()
	}
	if g.bansFull != nil {
		g.s.onQuotaRefused(g.bansFull.Limit())
	}
	return err
}

// begin sets the time and the items of g, and computes the shards and the tags of the keys.
func (g *group) begin(now Instant, items []Item) error {
	g.now, g.items = now, items
	for i := range g.items {
		item := &g.items[i]
		if !g.s.table.hasPartition(item.Partition) {
			return ErrMoved
		}
		item.tag = g.s.table.requestTag(item.Partition, item.Request.Key)
		g.shards = append(g.shards, g.s.table.shardIndex(item.Partition))
	}
	if len(g.shards) > 1 {
		slices.Sort(g.shards)
		g.shards = slices.Compact(g.shards)
	}
	return nil
}

// checkRequests checks the requests and adds references to their plans.
func (g *group) checkRequests() error {
	for i := range g.items {
		item := &g.items[i]
		plan, err := g.s.plans.hold(item.Request.Limit)
		if err != nil {
			return err
		}
		item.plan, g.checked = plan, i+1
		if err := limit.CheckBesidesLimit(item.Request); err != nil {
			return err
		}
	}
	return nil
}
