package store

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A period is a quota or window regardless of its amount, such as "per month in UTC". When a key
// switches to a limit with another period, its debt is parked: saved in a separate record, which
// that key owns. The key resumes the debt if it switches back. See "Another period" in
// bucket/proofs.go.
//
// A parked record shares its owner's tag (the hash in the shard's index), so looking up a new key
// already loads the index entries of its parked records.

// maxParked bounds a key's parked records. Beyond it, the first to expire is evicted.
const maxParked = 16

// hasPeriod reports whether p's buckets keep their debt until a window ends, or forever.
func hasPeriod(p *bucket.Plan) bool {
	return p.HasWindows() || !p.Refills() && p.Limit().Window == bucket.None
}

func periodOf(p *bucket.Plan) bucket.Limit {
	l := p.Limit()
	l.Burst, l.Ban = 0, bucket.Ban{}
	return l
}

// compatiblePlans reports whether a debt means the same under both plans: they are equal, or are
// quotas or windows that differ only in amount.
func compatiblePlans(a, b *bucket.Plan) bool {
	return a == b || hasPeriod(a) && periodOf(a) == periodOf(b)
}

// Parked returns key's spend under quotas and windows that it has switched away from, one Change
// per period. A Sync request replicates them with the key's own Change. The partition may be
// frozen.
func (s *Store) Parked(now bucket.Instant, part int, key string) (parked []Change) {
	if !s.table.hasPartition(part) {
		return nil
	}
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for _, p := range s.table.parkedOf(part, s.table.tagFor(part, key), key) {
		if c, ok := s.copyChange(now, part, p.key(), copyOptions{maxReserved: maxReservedPerChange(p.key())}); ok {
			parked = append(parked, c)
		}
	}
	return parked
}

// The methods below require the shard lock.

// findParked returns key's parked record for the plan's current period, or nil.
func (s *Store) findParked(now bucket.Instant, part int, tag uint32, key string, number planNumber) *record {
	plan := s.plans.at(number)
	if !hasPeriod(plan) {
		return nil
	}
	for _, p := range s.table.parkedOf(part, tag, key) {
		if compatiblePlans(s.plans.at(p.plan()), plan) && !p.bucket.Full(now, plan) {
			return p
		}
	}
	return nil
}

// representsOwner reports whether listings show p under its owning key. A key without a record is
// listed once, through its first parked record with debt.
func (s *Store) representsOwner(now bucket.Instant, i int, p *record) bool {
	owner, tag := ownerOf(p.key()), p.entryTag()
	if bucket.CheckKey(owner) != nil || s.table.shards[i].find(tag, owner) != nil { // a hashed stem is not a valid key
		return false
	}
	for _, other := range s.table.parkedOf(s.table.partitionOf(i, p), tag, owner) {
		if !other.bucket.Full(now, s.plans.at(other.plan())) {
			return other == p
		}
	}
	return false
}

func (s *Store) mustPark(now bucket.Instant, r *record, number planNumber) bool {
	if r.plan() == number {
		return false
	}
	from := s.plans.at(r.plan())
	return hasPeriod(from) && !compatiblePlans(from, s.plans.at(number)) && !r.bucket.Full(now, from)
}

// parkIfLeaving parks r's debt if the given plan has another period. It returns r, which may have
// moved, or nil if there is no room.
func (s *Store) parkIfLeaving(now bucket.Instant, part int, r *record, number planNumber) *record {
	if !s.mustPark(now, r, number) {
		return r
	}
	if !s.capacity.makeRoom(1) {
		return nil
	}
	return s.park(now, part, r)
}

// park copies r's debt and reservations to a parked record, for which the caller has made room. It
// returns r, because records may move.
func (s *Store) park(now bucket.Instant, part int, r *record) *record {
	i, number, b, tag, owner := s.table.shardIndex(part), r.plan(), r.bucket, r.entryTag(), strings.Clone(r.key())
	l := s.plans.at(number).Limit()
	key := parkedKey(owner, &l)
	p := s.table.find(part, key)
	if p == nil {
		s.boundParked(now, part, key)
		p = s.addRecord(now, part, s.table.tagFor(part, key), key, number, b)
	} else {
		s.capacity.releaseRoom(1)
		s.reservations.endCopies(i, p)
		merged := p.bucket
		merged.MergeArrived(now, s.plans.at(number), b)
		s.writeBucket(now, part, p, number, merged, bucket.Waiver{}, false)
	}
	s.tracker.markChanged(part, p, 0)
	s.reservations.copyToParked(now, part, owner, p)
	if p.bucket.Debt() != b.Debt() {
		s.extras.forbidReturns(i, p) // the larger debt does not include the reservations
	}
	return s.table.shardOf(part).find(tag, owner)
}

// boundParked enforces maxParked before key is added.
func (s *Store) boundParked(now bucket.Instant, part int, key string) {
	parked := s.table.parkedOf(part, s.table.tagFor(part, key), withoutPeriod(key))
	if len(parked) < maxParked {
		return
	}
	left := func(p *record) time.Duration { return p.bucket.Take(now, s.plans.at(p.plan()), 0).ResetAfter }
	first := slices.MinFunc(parked, func(a, b *record) int { return cmp.Compare(left(a), left(b)) })
	if debt := s.extras.owed(now, s.table.shardIndex(part), first); debt > 0 {
		s.forgotten.Add(uint64(debt))
		s.evicted.Add(1)
	}
	s.reservations.endCopies(s.table.shardIndex(part), first)
	s.dropRecord(s.table.shardIndex(part), first)
}

// resumedBucket merges the parked record p into b, the key's bucket converted to p's period. The
// debts may overlap, so the larger counts. Reservations made since parking are added to the parked
// debt, or settling them could go below it.
func (s *Store) resumedBucket(now bucket.Instant, part int, key string, p *record, b bucket.Bucket) bucket.Bucket {
	plan, parked := s.plans.at(p.plan()), p.bucket
	for _, res := range s.reservations.reservedSinceParking(now, part, key, p) {
		parked.Charge(now, plan, res.cost)
	}
	b.MergeArrived(now, plan, parked)
	return b
}

// unpark drops p after r was set to resumedBucket. No record moves.
func (s *Store) unpark(now bucket.Instant, part int, r, p *record) {
	if x := s.extras.find(s.table.shardIndex(part), r); x != nil {
		x.leases.loseAll() // returned tokens would lower the parked debt, which does not include them
	}
	s.reservations.resume(now, part, r, p)
	s.tracker.markChanged(part, r, 0)
	s.dropParked(part, p)
}

func (s *Store) resume(now bucket.Instant, part int, r, p *record, number planNumber) {
	b, waived := s.extras.bucketUnder(now, s.table.shardIndex(part), r, number)
	s.writeBucket(now, part, r, number, s.resumedBucket(now, part, r.key(), p, b), waived, false)
	s.unpark(now, part, r, p)
}

// dropParked cancels p's debt, here and at the replica.
func (s *Store) dropParked(part int, p *record) {
	s.reservations.endCopies(s.table.shardIndex(part), p)
	s.resetRecord(part, p)
}

// dropResumed drops a replica's parked debt for the period that key has resumed at the holder. The
// replica may have missed its removal, which would undo a reset or refund after a failover.
func (s *Store) dropResumed(now bucket.Instant, part int, key string, number planNumber) {
	if kindOf(key).rules().scope == scopeOwner {
		return
	}
	if p := s.findParked(now, part, s.table.tagFor(part, key), key, number); p != nil {
		s.dropParked(part, p)
	}
}

// mergeParked follows a merge in which one copy may have parked the other's current period. The
// larger debt counts. An owner's key that is stored as a hash (see stemOf) cannot be looked up, so
// its debt stays parked until the key leaves the period and returns.
func (s *Store) mergeParked(now bucket.Instant, part int, key string) {
	key = withoutPeriod(key)
	tag := s.table.tagFor(part, key)
	r := s.table.shardOf(part).find(tag, key)
	if r == nil {
		return
	}
	p := s.findParked(now, part, tag, key, r.plan())
	if p == nil {
		return
	}
	b := r.bucket
	b.MergeArrived(now, s.plans.at(r.plan()), p.bucket)
	if b != r.bucket {
		s.extras.forbidReturns(s.table.shardIndex(part), r)
		s.writeBucket(now, part, r, r.plan(), b, bucket.Waiver{}, false)
	}
	s.dropParked(part, p)
}
