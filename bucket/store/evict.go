package store

import (
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/noriahq/noria/bucket"
)

// This file frees memory. Sweeping drops full buckets, which loses nothing. Eviction at MaxKeys
// also forgets a bucket's debt.

// Sample size of an eviction.
const (
	evictKeys   = 64 // buckets
	evictShards = 16 // nonempty shards
)

// retryWithRoom calls try until it is done, evicting a bucket between calls: a quota if try
// returned errQuotaRoom.
func (s *Store) retryWithRoom(now bucket.Instant, try func() (done bool, err error)) error {
	return s.evictUntil(now, false, try)
}

// openWithRoom is retryWithRoom for a try that calls openRecord.
func (s *Store) openWithRoom(now bucket.Instant, number planNumber, r *bucket.Request, try func() (done bool, err error)) error {
	s.plans.markUse(number, r.Durability)
	err := s.retryWithRoom(now, func() (bool, error) {
		if done, err := try(); done || err != nil {
			return done, err
		}
		return false, s.capacity.checkQuotaRoom(number, r.Key)
	})
	if errors.Is(err, errQuotaRoom) {
		s.onQuotaRejected(s.plans.at(number).Limit())
	}
	return err
}

func (s *Store) importWithRoom(now bucket.Instant, part int, number planNumber, key string, try func() (done bool)) error {
	if s.capacity.keepQuotas && isQuota(s.plans.at(number).Limit(), key) {
		s.importKept(now, try)
		return nil
	}
	return s.evictUntil(now, true, func() (bool, error) {
		if try() {
			return true, nil
		}
		sh := s.table.shardOf(part)
		sh.mu.Lock()
		defer sh.mu.Unlock()
		if s.table.find(part, key) != nil {
			return false, nil
		}
		return false, s.capacity.checkImportRoom(number, key)
	})
}

// importKept imports a quota under KeepQuotas. It takes the place of a rate bucket if it can, and
// otherwise exceeds MaxKeys. A concurrent request may then do so too, until the next eviction.
func (s *Store) importKept(now bucket.Instant, try func() (done bool)) {
	if try() {
		return
	}
	s.evictOne(now, false, true)
	s.capacity.forcing.Add(1)
	defer s.capacity.forcing.Add(-1)
	try()
}

func (s *Store) evictUntil(now bucket.Instant, isImport bool, try func() (done bool, err error)) error {
	for {
		done, err := try()
		switch {
		case errors.Is(err, errQuotaRoom):
			if !s.evictOne(now, true, isImport) {
				return fmt.Errorf("%w: %w, and the %s in use cannot be evicted; raise MaxKeys (--max-keys), currently %d",
					bucket.ErrFull, err, s.capacity.describeQuotas(), s.capacity.maxKeys)
			}
		case done || err != nil:
			return err
		case s.evictOne(now, false, isImport):
		case !s.capacity.isFullOfQuotas() || !s.evictOne(now, true, isImport): // in a tiny Store, quotas can take all places
			return s.capacity.errNoRoom()
		}
	}
}

// evictOne samples quotas or non-quotas and drops the full ones, or else the fullest bucket of the
// limit with the most keys. It returns false if all are leased, not held here, or protected by
// mayEvictQuota. Imports cannot be rejected, so they prefer any evictable quota.
func (s *Store) evictOne(now bucket.Instant, ofQuotas, isImport bool) bool {
	victim, dropped := s.findVictim(now, ofQuotas, isImport)
	if victim == nil {
		return dropped
	}
	lost, ok := s.evict(now, victim, isImport)
	if lost != nil {
		s.onQuotaDropped(lost.Limit())
	}
	return ok
}

// evict drops c's bucket. ok is false for a protected quota. lost is the plan of a quota whose
// spend was discarded.
func (s *Store) evict(now bucket.Instant, c *candidate, isImport bool) (lost *bucket.Plan, ok bool) {
	sh := &s.table.shards[c.shard]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	r := sh.find(c.tag, c.key)
	if r == nil || sh.isFrozen(tagPartition(r.tag, s.table.width)) {
		return nil, true // another call has dropped it
	}
	plan := s.plans.at(r.plan())
	units := s.extras.owed(now, c.shard, r)
	if s.extras.isInUse(c.shard, r) {
		return nil, true // another call has leased from it
	}
	if units > 0 && isQuota(plan.Limit(), c.key) {
		isForShares := !isImport && s.capacity.countedShares() > 0 // spend matters more than a possible merge
		if s.capacity.keepQuotas || isForShares || !s.plans.mayEvictQuota(r.plan(), isImport) {
			return nil, false
		}
		lost = plan
	}
	if !IsBookkeeping(c.key) {
		s.forgotten.Add(plan.TokensUp(units))
	}
	s.evicted.Add(1)
	s.dropRecord(c.shard, r)
	return lost, true
}

type candidate struct {
	shard   int
	tag     uint32
	key     string
	keys    int64   // number of keys of its limit, or 0 to evict it last
	missing float64 // consumed fraction of the burst
}

// ranksAfter reports whether the described bucket should be evicted before c.
func (c *candidate) ranksAfter(keys int64, missing float64) bool {
	return keys > c.keys || keys == c.keys && missing < c.missing
}

// findVictim samples the next shards. It drops full buckets, or else returns the best candidate, if any.
func (s *Store) findVictim(now bucket.Instant, ofQuotas, isImport bool) (best *candidate, dropped bool) {
	if !ofQuotas && s.capacity.quotas.Load() >= s.capacity.keys.Load() {
		return nil, false
	}
	seen, scanned := 0, 0
	for range s.table.shards {
		visit := s.cursor.Add(1)
		n, full := s.sampleShard(now, int(visit%uint64(len(s.table.shards))), visit, ofQuotas, isImport, &best)
		if full > 0 {
			return nil, true
		}
		if n == 0 {
			continue
		}
		scanned++
		seen += n
		if seen >= evictKeys || scanned >= evictShards {
			break
		}
	}
	return best, false
}

// sampleShard examines up to evictKeys buckets, from an offset derived from visit. If any is full,
// it drops all full ones. Otherwise it updates *best.
func (s *Store) sampleShard(now bucket.Instant, i int, visit uint64, ofQuotas, isImport bool, best **candidate) (seen, dropped int) {
	sh := &s.table.shards[i]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.closer.closeShard(now, i)
	var first *record
	top, least, n := candidate{missing: math.Inf(1)}, math.Inf(1), len(sh.index)
	from := probeStart(uint32(visit*0x9E3779B97F4A7C15>>32), n)
	for k := 0; k < n && seen < evictKeys; k++ {
		e := sh.index[(from+k)%n]
		if e.tag == 0 || sh.isFrozen(tagPartition(e.tag, s.table.width)) {
			continue
		}
		r := sh.record(e.at)
		plan := s.plans.at(r.plan())
		if isQuota(plan.Limit(), r.key()) != ofQuotas || kindOf(r.key()).rules().evict == evictNever {
			continue
		}
		s.extras.refresh(now, i, r)
		if s.extras.isInUse(i, r) {
			continue // a borrower may still spend its tokens
		}
		seen++
		missing := plan.Share(r.bucket.Owed(now, plan))
		least = min(least, missing)
		keys := s.capacity.keysOf(s.capacity.limitIDOf(r.plan(), r.key()))
		if ofQuotas && isImport && !s.plans.mayEvictQuota(r.plan(), true) {
			keys = 0
		}
		if top.ranksAfter(keys, missing) {
			first, top.keys, top.missing = r, keys, missing
		}
	}
	switch {
	case seen == 0:
		return 0, 0
	case least == 0:
		return seen, s.compact(now, i, s.isFull)
	case *best == nil || (*best).ranksAfter(top.keys, top.missing):
		top.shard, top.tag, top.key = i, first.entryTag(), strings.Clone(first.key())
		*best = &top
	}
	return seen, 0
}

// Sweep drops full buckets from the next n partitions, releasing memory if that frees at least an
// eighth, and returns their count. Partitions that share a lock are swept together when the last is
// due. Sweep never changes a decision. It locks one shard at a time, for a few microseconds.
func (s *Store) Sweep(now bucket.Instant, n int) (dropped int) {
	s.plans.trim()
	for range min(n, s.table.parts) {
		part := int((s.sweepAt.Add(1) - 1) % uint64(s.table.parts))
		if i := s.table.shardIndex(part); s.table.shardIndex(part+1) != i || part+1 == s.table.parts {
			dropped += s.sweepShard(now, i)
		}
		if part == 0 {
			s.overflow.sweep(now, &s.plans)
		}
	}
	s.capacity.claimShareRoom()
	return dropped
}

func (s *Store) sweepShard(now bucket.Instant, i int) (dropped int) {
	sh := &s.table.shards[i]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.closer.closeShard(now, i)
	full, live := 0, 0
	sh.each(func(r *record) {
		if s.canDrop(now, i, r) {
			full++
		} else {
			live += r.size()
		}
	})
	idle := full > 0 && full*8 >= int(sh.used)
	if !idle && (cap(sh.log)-live)*4 <= cap(sh.log) {
		return 0
	}
	return s.compact(now, i, s.canDrop)
}

// releaseDead rebuilds the locked shard i without its removed records.
func (s *Store) releaseDead(i int) {
	sh := &s.table.shards[i]
	sh.rebuild(sh.liveWords(), func(*record) bool { return true })
	s.tracker.relistChanged(i)
}

func (s *Store) isFull(now bucket.Instant, i int, r *record) bool {
	return s.extras.owed(now, i, r) == 0 && !s.extras.isBanned(i, r)
}

// canDrop reports whether r is full and removing it has no effect. It would have one if a replica
// lacks a refund, the key would start empty or has a sliding window log or recent bans, or its
// waiver (debt beyond a lowered burst) could count again under a larger burst.
func (s *Store) canDrop(now bucket.Instant, i int, r *record) bool {
	return s.isFull(now, i, r) && r.bits&lowered == 0 && !s.isCold(now, i, r) && s.extras.waiverOf(i, r).Units == 0 &&
		!s.extras.hasHistory(i, r)
}

// compact rebuilds the locked shard i without the records that mayDrop selects. A missing key
// counts as full, which may have been false before now, so compact advances s.minTime.
func (s *Store) compact(now bucket.Instant, i int, mayDrop func(now bucket.Instant, i int, r *record) bool) (dropped int) {
	s.table.shards[i].rebuild(0, func(r *record) bool {
		if !mayDrop(now, i, r) {
			return true
		}
		s.extras.drop(i, r)
		s.extras.steps.drop(i, r)
		s.extras.assumed.drop(i, r)
		s.capacity.uncountKey(r.plan(), r.key())
		dropped++
		return false
	})
	s.tracker.relistChanged(i)
	if dropped > 0 {
		s.minTime[i] = max(s.minTime[i], now)
		s.capacity.releaseRoom(int64(dropped))
		s.swept.Add(uint64(dropped))
	}
	return dropped
}
