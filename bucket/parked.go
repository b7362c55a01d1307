package bucket

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"hash/fnv"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket/limit"
)

// A key that leaves the period of a quota or a window parks its debt, and resumes it when it returns: see "Another period"
// in package limit. The parked debt is an ordinary record in the key's partition, so sweeps, replicas, handoffs and saved
// state need no code for it. Its key is parkedMark, a hash of the period, and the stem of the owner's key.
//
// Such a key is not UTF-8. So no request can name it, and nodes of releases that do not park skip it. Its tag is that of
// the stem. So the search for a new key has loaded the entries of its parked records already.

const (
	parkedMark = 0xff
	parkedHead = 1 + 8 // bytes before the stem

	// parkedMost is the maximum number of parked records of one key. If there are more, the one that ends first is evicted.
	parkedMost = 16
)

// hasPeriod reports whether p's buckets keep their debt until a window ends, or forever.
func hasPeriod(p *limit.Plan) bool {
	return p.HasWindows() || !p.Refills() && p.Limit().Window == None
}

// periodOf returns the same value for all quotas and windows that differ only in their amounts.
func periodOf(p *limit.Plan) Limit {
	l := p.Limit()
	l.Burst, l.Ban = 0, Ban{}
	return l
}

// countsAlike reports whether a debt under one plan is the same debt under the other one: the plans are the same, or are
// quotas or windows that differ only in their amounts.
func countsAlike(a, b *limit.Plan) bool { return a == b || hasPeriod(a) && periodOf(a) == periodOf(b) }

// isParked reports whether key is the key of a parked record.
func isParked(key string) bool { return len(key) > parkedHead && key[0] == parkedMark }

// stemOf returns the part of parked keys that names their owner: the owner's key, or its hash if it is too long.
func stemOf(owner string) string {
	if len(owner) <= MaxKey-parkedHead {
		return owner
	}
	sum := sha256.Sum256([]byte(owner))
	return "\xfe" + string(sum[:])
}

// stemOrKey returns the stem in the key of a parked record. It returns other keys as they are.
func stemOrKey(key string) string {
	if isParked(key) {
		return key[parkedHead:]
	}
	return key
}

// parkedKey returns the key under which the owner with that stem parks a debt under l. It is the same on all nodes.
func parkedKey(stem string, l *Limit) string {
	h := fnv.New64a()
	h.Write(append(binary.BigEndian.AppendUint64([]byte{byte(l.Window)}, uint64(l.Per)), l.Zone...))
	return string(h.Sum([]byte{parkedMark})) + stem
}

// checkStoredKey is CheckKey for a key under l that comes from another store, and may be the key of a parked or an internal record.
func checkStoredKey(key string, l *Limit) error {
	if len(key) <= MaxKey && l.Tokens == 0 && (isInternal(key) || isParked(key) && key == parkedKey(key[parkedHead:], l)) {
		return nil
	}
	return CheckKey(key)
}

// Parked returns what key, in partition part, has spent of quotas and windows that it has left for another limit. There
// is one Change for each period, as Store.Change would return it. A request that waits for its replica sends them with
// the key's own Change. The partition may be frozen.
func (s *Store) Parked(now Instant, part int, key string) (parked []Change) {
	if !s.table.hasPartition(part) {
		return nil
	}
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for _, p := range s.table.parkedOf(part, s.table.tagFor(part, key), key) {
		if c, ok := s.copyChange(now, part, p.key(), copyOptions{most: copyMost(p.key())}); ok {
			parked = append(parked, c)
		}
	}
	return parked
}

// The caller of each method below has locked the shard.

// findParked returns the record in which a key has parked a debt of the present period of the plan with that number, or nil.
func (s *Store) findParked(now Instant, part int, tag uint32, key string, number planNumber) *record {
	plan := s.plans.at(number)
	if !hasPeriod(plan) {
		return nil
	}
	for _, p := range s.table.parkedOf(part, tag, key) {
		if countsAlike(s.plans.at(p.plan()), plan) && !p.bucket.Full(now, plan) {
			return p
		}
	}
	return nil
}

// standsForOwner reports whether a list of keys shows the parked record p, in shard i, under its owner's key. If the owner has
// no record of its own, its first parked record with a debt stands for it. So the key is listed once.
func (s *Store) standsForOwner(now Instant, i int, p *record) bool {
	owner, tag := stemOrKey(p.key()), p.entryTag()
	if CheckKey(owner) != nil || s.table.shards[i].find(tag, owner) != nil { // a stem that is a hash is no key
		return false
	}
	for _, other := range s.table.parkedOf(s.table.partitionOf(i, p), tag, owner) {
		if !other.bucket.Full(now, s.plans.at(other.plan())) {
			return other == p
		}
	}
	return false
}

// mustPark reports whether r has to park its debt before it gets the plan with that number.
func (s *Store) mustPark(now Instant, r *record, number planNumber) bool {
	if r.plan() == number {
		return false
	}
	from := s.plans.at(r.plan())
	return hasPeriod(from) && !countsAlike(from, s.plans.at(number)) && !r.bucket.Full(now, from)
}

// parkIfLeaving parks the debt of r, in partition part, if r has to do that before it gets the plan with that number. It
// returns r, which may have moved, or nil if there is no room.
func (s *Store) parkIfLeaving(now Instant, part int, r *record, number planNumber) *record {
	if !s.mustPark(now, r, number) {
		return r
	}
	if !s.capacity.makeRoom(1) {
		return nil
	}
	return s.park(now, part, r)
}

// park copies the debt and the reservations of r, in partition part, to a parked record. The caller has made room for one
// key. Records may move, and park returns r.
func (s *Store) park(now Instant, part int, r *record) *record {
	i, number, b, tag, owner := s.table.shardIndex(part), r.plan(), r.bucket, r.entryTag(), strings.Clone(r.key())
	l := s.plans.at(number).Limit()
	key := parkedKey(stemOf(owner), &l)
	p := s.table.find(part, key)
	if p == nil {
		s.boundParked(now, part, key)
		p = s.addRecord(now, part, s.table.tagFor(part, key), key, number, b)
	} else {
		s.capacity.releaseRoom(1)
		s.reservations.endCopies(i, p)
		merged := p.bucket
		merged.MergeArrived(now, s.plans.at(number), b)
		s.writeBucket(now, part, p, number, merged, limit.Waiver{}, false)
	}
	s.tracker.markChanged(part, p, 0)
	s.reservations.copyToParked(now, part, owner, p)
	if p.bucket.Debt() != b.Debt() {
		s.extras.forbidReturns(i, p) // the larger debt does not include the reservations
	}
	return s.table.shardOf(part).find(tag, owner)
}

// boundParked makes room among the parked records of one owner for a further one with the given key.
func (s *Store) boundParked(now Instant, part int, key string) {
	parked := s.table.parkedOf(part, s.table.tagFor(part, key), key[parkedHead:])
	if len(parked) < parkedMost {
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

// resumedBucket returns the bucket with which a key returns to the period of its parked record p. The argument b is the
// key's bucket, converted to a limit with that period.
//
// The converted debt may include tokens of the parked one, so the larger of the two counts. Reservations that were made
// meanwhile are added to the parked debt. Otherwise their settlements could lower the bucket below it.
func (s *Store) resumedBucket(now Instant, part int, key string, p *record, b limit.Bucket) limit.Bucket {
	plan, parked := s.plans.at(p.plan()), p.bucket
	for _, res := range s.reservations.reservedMeanwhile(now, part, key, p) {
		parked.Charge(now, plan, res.cost)
	}
	b.MergeArrived(now, plan, parked)
	return b
}

// unpark drops the parked record p, after r has got the bucket from resumedBucket. No record moves.
func (s *Store) unpark(now Instant, part int, r, p *record) {
	if x := s.extras.find(s.table.shardIndex(part), r); x != nil {
		x.leases.loseAll() // returned tokens would lower the parked debt, which does not include them
	}
	s.reservations.resume(now, part, r, p)
	s.tracker.markChanged(part, r, 0)
	s.dropParked(part, p)
}

// resume gives r, in partition part, the plan with that number and the debt of its parked record p.
func (s *Store) resume(now Instant, part int, r, p *record, number planNumber) {
	b, waived := s.extras.bucketUnder(now, s.table.shardIndex(part), r, number)
	s.writeBucket(now, part, r, number, s.resumedBucket(now, part, r.key(), p, b), waived, false)
	s.unpark(now, part, r, p)
}

// dropParked cancels the debt of the parked record p, here and at the replica.
func (s *Store) dropParked(part int, p *record) {
	s.reservations.endCopies(s.table.shardIndex(part), p)
	s.resetRecord(part, p)
}

// dropResumed is called at a replica whose holder has key under the plan with that number. So the holder has no parked debt of
// that period. The replica may have missed the end of that debt, which would undo a reset or a refund after a takeover.
func (s *Store) dropResumed(now Instant, part int, key string, number planNumber) {
	if isParked(key) {
		return
	}
	if p := s.findParked(now, part, s.table.tagFor(part, key), key, number); p != nil {
		s.dropParked(part, p)
	}
}

// mergeParked is called after a copy's state of key was merged into partition part. One copy may have parked the period that
// the other one is in. Then the larger debt counts. A stem that is a hash does not lead to its owner, so such a parked debt
// stays parked until the owner leaves the period and returns.
func (s *Store) mergeParked(now Instant, part int, key string) {
	key = stemOrKey(key)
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
		s.writeBucket(now, part, r, r.plan(), b, limit.Waiver{}, false)
	}
	s.dropParked(part, p)
}
