package bucket

import (
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/noriahq/noria/bucket/limit"
)

// How many buckets an eviction examines at most.
const (
	evictKeys   = 64 // buckets
	evictShards = 16 // shards that have one
)

// retryWithRoom calls the function try until that reports done. Before each further call, it evicts a bucket to make
// room for a new key. That bucket is a quota if the function has returned errQuotaRoom.
func (s *Store) retryWithRoom(now Instant, try func() (done bool, err error)) error {
	return s.evictUntil(now, false, try)
}

// openWithRoom is retryWithRoom for a function that calls openRecord for r, whose plan has that number.
func (s *Store) openWithRoom(now Instant, number planNumber, r *Request, try func() (done bool, err error)) error {
	s.plans.markUse(number, r.Durability)
	err := s.retryWithRoom(now, func() (bool, error) {
		if done, err := try(); done || err != nil {
			return done, err
		}
		return false, s.capacity.checkQuotaRoom(number, r.Key)
	})
	if errors.Is(err, errQuotaRoom) {
		s.onQuotaRefused(s.plans.at(number).Limit())
	}
	return err
}

// importWithRoom is retryWithRoom for the import of key into partition part, under the plan with that number.
func (s *Store) importWithRoom(now Instant, part int, number planNumber, key string, try func() (done bool)) error {
	return s.evictUntil(now, true, func() (bool, error) {
		if try() {
			return true, nil
		}
		sh := s.table.shardOf(part)
		sh.mu.Lock()
		defer sh.mu.Unlock()
		return false, s.checkNewQuota(part, number, key)
	})
}

// evictUntil does the work of retryWithRoom and importWithRoom.
func (s *Store) evictUntil(now Instant, isImport bool, try func() (done bool, err error)) error {
	for {
		done, err := try()
		switch {
		case errors.Is(err, errQuotaRoom):
			if !s.evictOne(now, true, isImport) {
				return fmt.Errorf("%w: %w, and the %d quotas in use cannot be evicted; raise MaxKeys (--max-keys), currently %d", ErrFull, err, s.capacity.quotas.Load(), s.capacity.maxKeys)
			}
		case done || err != nil:
			return err
		case s.evictOne(now, false, isImport):
		case s.capacity.hasQuotaRoom(1) || !s.evictOne(now, true, isImport): // in a tiny Store, quotas can take all places
			return s.capacity.errNoRoom()
		}
	}
}

// evictOne makes room for a key. It examines the next few dozen quotas, or as many other buckets, and drops the full
// ones. If none is full, it drops the fullest bucket of the limit that has the most keys. It returns false if it can drop
// none, because each bucket has lent tokens or is in a partition that is not held here, or because of mayEvictQuota.
// An import cannot be refused, so it prefers any quota that it may evict to one that has to stay.
func (s *Store) evictOne(now Instant, ofQuotas, isImport bool) bool {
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

// evict drops the bucket of c. ok is false if that is a quota that has to stay. If a quota has lost its spending, the
// first result is its plan.
func (s *Store) evict(now Instant, c *candidate, isImport bool) (lost *limit.Plan, ok bool) {
	sh := &s.table.shards[c.shard]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	r := sh.find(c.tag, c.key)
	if r == nil || sh.isFrozen(numberIn(r.tag, s.table.width)) {
		return nil, true // another call has dropped it
	}
	plan := s.plans.at(r.plan())
	units := s.extras.owed(now, c.shard, r)
	if s.extras.isInUse(c.shard, r) {
		return nil, true // meanwhile, another call has lent tokens from it
	}
	if units > 0 && isQuota(plan.Limit(), c.key) {
		if !s.plans.mayEvictQuota(r.plan(), isImport) {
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

// A candidate is a bucket that may be evicted.
type candidate struct {
	shard   int
	tag     uint32
	key     string
	keys    int64   // number of keys of its limit, or 0 if it is the last choice
	missing float64 // the part of its burst that is missing
}

// goesBefore reports whether the bucket that the arguments describe should be evicted before c. That is the case if its
// limit has more keys, or if its limit has as many keys and the bucket is fuller.
func (c *candidate) goesBefore(keys int64, missing float64) bool {
	return keys > c.keys || keys == c.keys && missing < c.missing
}

// findVictim examines the buckets of the next shards, from where the last call stopped. It drops the full ones. If
// none is full, it returns the fullest bucket of the limit with the most keys, or nil if it found no bucket. It
// examines either quotas or all other buckets.
func (s *Store) findVictim(now Instant, ofQuotas, isImport bool) (best *candidate, dropped bool) {
	if !ofQuotas && s.capacity.quotas.Load() >= s.capacity.keys.Load() {
		return nil, false
	}
	seen, scanned := 0, 0
	for range s.table.shards {
		visit := s.cursor.Add(1)
		n, full := s.offerVictims(now, int(visit%uint64(len(s.table.shards))), visit, ofQuotas, isImport, &best)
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

// offerVictims examines up to evictKeys buckets of shard i. If one is full, it drops all full ones. Otherwise it picks
// the best victim among them, and stores it in *best if it should be evicted before the current *best. It returns how
// many buckets it examined and how many it dropped. visit determines where in the index it starts.
func (s *Store) offerVictims(now Instant, i int, visit uint64, ofQuotas, isImport bool, best **candidate) (seen, dropped int) {
	sh := &s.table.shards[i]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.closer.closeShard(now, i)
	var first *record
	top, least, n := candidate{missing: math.Inf(1)}, math.Inf(1), len(sh.index)
	from := startOf(uint32(visit*0x9E3779B97F4A7C15>>32), n)
	for k := 0; k < n && seen < evictKeys; k++ {
		e := sh.index[(from+k)%n]
		if e.tag == 0 || sh.isFrozen(numberIn(e.tag, s.table.width)) {
			continue
		}
		r := sh.record(e.at)
		plan := s.plans.at(r.plan())
		if isQuota(plan.Limit(), r.key()) != ofQuotas || isExempt(r.key()) {
			continue
		}
		s.extras.refresh(now, i, r)
		if s.extras.isInUse(i, r) {
			continue // a borrower may still spend its tokens
		}
		seen++
		missing := plan.Share(r.bucket.Owed(now, plan))
		least = min(least, missing)
		keys := s.capacity.keysOf(s.capacity.familyOf(r.plan(), r.key()))
		if ofQuotas && isImport && !s.plans.mayEvictQuota(r.plan(), true) {
			keys = 0
		}
		if top.goesBefore(keys, missing) {
			first, top.keys, top.missing = r, keys, missing
		}
	}
	switch {
	case seen == 0:
		return 0, 0
	case least == 0:
		return seen, s.compact(now, i, s.isFull)
	case *best == nil || (*best).goesBefore(top.keys, top.missing):
		top.shard, top.tag, top.key = i, first.entryTag(), strings.Clone(first.key())
		*best = &top
	}
	return seen, 0
}

// Sweep examines the n partitions after those of the last Sweep. It drops their full buckets, and releases their memory
// if that frees an eighth or more. It returns how many buckets it dropped. Partitions that share a lock are swept
// together, when the last of them is due. Sweep never changes a decision. It keeps memory small. It locks one shard at
// a time, which delays the checks on that shard for a few microseconds.
func (s *Store) Sweep(now Instant, n int) (dropped int) {
	s.plans.trim()
	for range min(n, s.table.parts) {
		part := int((s.sweepAt.Add(1) - 1) % uint64(s.table.parts))
		if i := s.table.shardIndex(part); s.table.shardIndex(part+1) != i || part+1 == s.table.parts {
			dropped += s.sweepShard(now, i)
		}
		if part == 0 {
			s.crowds.sweep(now, &s.plans)
		}
	}
	return dropped
}

// sweepShard is Sweep for shard i.
func (s *Store) sweepShard(now Instant, i int) (dropped int) {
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

// isFull reports whether the bucket of r, in shard i, is full, and its key is not banned.
func (s *Store) isFull(now Instant, i int, r *record) bool {
	return s.extras.owed(now, i, r) == 0 && !s.extras.isBanned(i, r)
}

// canDrop reports whether r, in shard i, is full and its removal has no effect. A removal has an effect if a replica
// still owes more, if the key would begin empty or has a history, or if a waiver could count again under a larger burst.
func (s *Store) canDrop(now Instant, i int, r *record) bool {
	return s.isFull(now, i, r) && r.bits&lowered == 0 && !s.isCold(now, i, r) && s.extras.waiverOf(i, r).Units == 0 && !s.extras.hasHistory(i, r)
}

// compact rebuilds shard i without the records for which mayDrop returns true, and returns their number. The caller has
// locked the shard. A key without a record counts as full, but a dropped bucket may not have been full before now. So
// compact records that time in s.seen, and later calls use no earlier time.
func (s *Store) compact(now Instant, i int, mayDrop func(now Instant, i int, r *record) bool) (dropped int) {
	s.table.shards[i].rebuild(0, func(r *record) bool {
		if !mayDrop(now, i, r) {
			return true
		}
		s.extras.drop(i, r)
		s.extras.steps.drop(i, r)
		s.capacity.uncountKey(r.plan(), r.key())
		dropped++
		return false
	})
	s.tracker.relistChanged(i)
	if dropped > 0 {
		s.seen[i] = max(s.seen[i], now)
		s.capacity.releaseRoom(int64(dropped))
		s.swept.Add(uint64(dropped))
	}
	return dropped
}
