package store

import (
	"sync"
	"sync/atomic"

	"github.com/noriahq/noria/bucket"
)

// After a failover without a replica, nobody knows what a partition's keys had spent.
// Request.ColdStart chooses whether their buckets restart full or empty.

// coldMarks tracks cold partitions: those whose buckets were lost with their former holders.
type coldMarks struct {
	hasAny atomic.Bool // whether any partition is cold; read without the lock
	mu     sync.Mutex
	since  map[int]bucket.Instant // guarded by mu

	recovery atomic.Pointer[Recovery]
}

func (c *coldMarks) init() {
	c.since = make(map[int]bucket.Instant)
	c.recovery.Store(new(Recovery))
}

func (c *coldMarks) set(part int, since bucket.Instant, cold bool) {
	if !cold && !c.hasAny.Load() {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if cold {
		c.since[part] = since
	} else {
		delete(c.since, part)
	}
	c.hasAny.Store(len(c.since) > 0)
}

func (c *coldMarks) get(part int) (since bucket.Instant, cold bool) {
	if !c.hasAny.Load() {
		return 0, false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	since, cold = c.since[part]
	return since, cold
}

func (c *coldMarks) has(part int) bool {
	_, cold := c.get(part)
	return cold
}

// SetCold marks a partition's buckets as lost, no later than since, which may be negative. A new
// key with ColdStart Empty then gets a bucket that was empty at since and has refilled as its limit
// allows, so the effect wears off. Drop clears the mark.
func (s *Store) SetCold(part int, since bucket.Instant, cold bool) {
	if s.table.hasPartition(part) {
		s.cold.set(part, since, cold)
		s.markModified()
	}
}

// Cold reports whether partition part is marked by SetCold, and since when. During a handoff, pass the mark on before
// Import.
func (s *Store) Cold(part int) (since bucket.Instant, cold bool) { return s.cold.get(part) }

// DropRates removes a partition's rate and sliding window buckets, and returns their count. Use it
// on a stale copy of a cold partition, so these keys follow their ColdStart. Quotas, fixed windows,
// slots and keys with current or recent bans stay. Replicas are not notified.
func (s *Store) DropRates(part int) (dropped int) {
	if !s.table.hasPartition(part) {
		return 0
	}
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.markModified()
	for _, r := range sh.recordsOf(s.table.numberOf(part), s.table.width) {
		if p := s.plans.at(r.plan()); !hasPeriod(p) && !p.HasSlots() && s.extras.penaltyOf(s.table.shardIndex(part), r) == nil {
			s.dropRecord(s.table.shardIndex(part), r)
			dropped++
		}
	}
	return dropped
}

func (s *Store) newBucket(now bucket.Instant, part int, p *bucket.Plan, start bucket.ColdStart) bucket.Bucket {
	if start != bucket.Empty {
		return bucket.Bucket{}
	}
	since, cold := s.cold.get(part)
	if !cold || hasPeriod(p) && s.cold.staysUnknown(s, part) { // see SetUnknown
		return bucket.Bucket{}
	}
	return p.EmptyAt(now, since)
}

// isCold reports whether r's key could start empty if it had no record.
func (s *Store) isCold(now bucket.Instant, i int, r *record) bool {
	if !s.cold.hasAny.Load() || kindOf(r.key()).rules().scope != scopeRequest {
		return false
	}
	return s.newBucket(now, s.table.partitionOf(i, r), s.plans.at(r.plan()), bucket.Empty) != (bucket.Bucket{})
}
