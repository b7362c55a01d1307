package bucket

import (
	"cmp"
	"errors"
	"fmt"
	"hash/maphash"
	"math/bits"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket/limit"
)

// StoreConfig is the configuration of a Store. The zero value is ready to use.
type StoreConfig struct {
	// Partitions is the number of partitions, 1 to 65,536. Default: 16,384. With more partitions, each handoff moves
	// less data. If there are more than 1,024, up to 16 neighbours share a lock, or fewer if MaxKeys is more than 16
	// million.
	Partitions int

	// MaxKeys is the maximum number of buckets in memory. Default: 10,000,000. Each further key evicts a bucket, which
	// Stats.Evicted counts. The Store samples a few dozen buckets, and evicts the fullest one of the limit with the
	// most keys. So a limit loses buckets only if it has more than an equal share of MaxKeys, even if clients make up
	// keys for another limit. The exception is a sample that has no key of such a limit, which becomes likely if those
	// limits have only a few percent of all keys. LimitKeys explains which limits are distinguished.
	//
	// Quotas, and Fixed windows of an hour or more, are apart. They can fill 15/16 of MaxKeys, and other buckets are
	// evicted for them until then. Beyond that, a new quota evicts a quota. If the one to go is under a limit that requests
	// with the Durability Sync use, it stays, and the new key gets ErrFull. The records that Branch, Restore and
	// SetUnknown keep are never evicted, and do not count, also in Stats.Keys.
	MaxKeys int

	// OnQuotaDropped is called with the limit of each quota with spending that is evicted, or that an import has no room for.
	// OnQuotaRefused is called with the limit of each request that gets ErrFull because no quota may be evicted. Both may
	// be nil. They are called concurrently, and must not block.
	OnQuotaDropped, OnQuotaRefused func(Limit)

	// LimitKeys is the maximum number of buckets of one limit. Default: 0, which means that only MaxKeys applies. All
	// further new keys of the limit share one bucket. So a client that makes up keys gets no more tokens, and evicts
	// no other client's bucket. A request that reserves tokens of such a key gets ErrFull. Buckets that come from
	// other nodes are always kept.
	//
	// Equal Limits are distinguished by their names. The name is the first part of a key, if transport/middleware.Key
	// or a limit of a policy has made the key. All limits whose keys have no such part count as one.
	LimitKeys int

	// MaxIDs is the maximum number of remembered request IDs. Default: 65,536. The oldest is dropped first. IDs of
	// NewCostID have a separate maximum of MaxIDs / CostIDShare.
	MaxIDs int

	// IDAge is how long a request ID is remembered. Default: 2m.
	IDAge time.Duration

	// MaxReservations is the maximum number of living reservations. Default: 100,000, some 300 bytes each. Further
	// requests that reserve tokens get ErrFull. The same number of ended reservations is remembered, for two to twelve
	// minutes, and so is the same number of expired ones: see SettleGrace.
	//
	// A reservation also has a copy for each quota or window that its key leaves meanwhile. The copies have a
	// separate maximum of 16 times MaxReservations.
	MaxReservations int

	// Epoch is the wall time of Instant 0, for limits with windows. Default: the Unix epoch.
	Epoch time.Time
}

// A Store keeps the buckets of many keys, except for full buckets. All its methods are safe for concurrent use. A
// method can wait only for other methods that have locked the same shard. Usually there are 1,024 shards.
type Store struct {
	seed   maphash.Seed
	parts  int
	width  int // number of bits for a partition's number in its shard
	shards []shard
	tracks atomic.Bool // whether changes are recorded for Changes
	seen   []Instant   // when each shard last dropped a full bucket; guarded by the shard's mu

	mayHaveChanges atomic.Bool // if it is false, no shard has listed a change, and an idle node need not lock them all
	changedShards  shardSet    // the shards that may have listed a change; a bit is written under the lock of its shard
	modified       atomic.Bool // see Modified

	changed      []places                // the records of each shard that are marked as changed; guarded by the shard's mu
	extras       []map[shardKey]*extras  // of each shard's records; guarded by the shard's mu
	reservations []*shardReservations    // of each shard, nil for none; guarded by the shard's mu
	charges      []*shardCharges         // of each shard, nil for none; guarded by the shard's mu
	turn         turn                    // of Changes
	cold         coldMarks

	plans    plans
	ids      idMemory
	counts   reservationCounts
	top      *Top
	attempts attemptCounts
	groups   sync.Pool // of *group

	maxKeys   int64
	limitKeys int64
	crowds    crowds
	keys      atomic.Int64
	quotas    atomic.Int64  // keys for which isQuota is true
	internal  atomic.Int64  // keys for which isInternal is true
	extraKeys atomic.Int64  // keys with extras
	waivers   atomic.Int64  // keys with an exact waiver
	cursor    atomic.Uint64 // where the last eviction stopped
	sweepAt   atomic.Uint64 // where the last sweep stopped

	swept, evicted, forgotten      atomic.Uint64
	onQuotaDropped, onQuotaRefused func(Limit)

	families families // at the end, because it is large
}

// manyShards is the usual number of shards. There are more shards only if there are more than 16 times as many
// partitions, or if a shard would otherwise have more than shardKeys keys. With more shards, calls wait less often
// for a lock. With fewer, more of the processor's cache is left for buckets.
//
// When a shard of shardKeys keys grows, its checks are blocked for a fifth of a millisecond: see BenchmarkGrow.
const (
	manyShards = 1024
	shardKeys  = 1 << 14
)

// NewStore returns a Store that holds all partitions.
func NewStore(c StoreConfig) (*Store, error) {
	c.Partitions = cmp.Or(c.Partitions, 16384)
	c.MaxKeys = cmp.Or(c.MaxKeys, 10_000_000)
	c.MaxIDs = cmp.Or(c.MaxIDs, 65_536)
	c.IDAge = cmp.Or(c.IDAge, 2*time.Minute)
	c.MaxReservations = cmp.Or(c.MaxReservations, 100_000)
	if c.Epoch.IsZero() {
		c.Epoch = time.Unix(0, 0)
	}
	switch {
	case c.Partitions < 1 || c.Partitions > 1<<16:
		return nil, fmt.Errorf("bucket: Partitions is %d, expected 1 to 65536", c.Partitions)
	case c.MaxKeys < 1:
		return nil, fmt.Errorf("bucket: MaxKeys is %d, expected 1 or more", c.MaxKeys)
	case c.LimitKeys < 0:
		return nil, fmt.Errorf("bucket: LimitKeys is %d, expected 1 or more, or 0 for unlimited", c.LimitKeys)
	case c.MaxIDs < 1:
		return nil, fmt.Errorf("bucket: MaxIDs is %d, expected 1 or more", c.MaxIDs)
	case c.MaxReservations < 1:
		return nil, fmt.Errorf("bucket: MaxReservations is %d, expected 1 or more", c.MaxReservations)
	case c.IDAge < 0:
		return nil, fmt.Errorf("bucket: IDAge is %v, expected more than 0", c.IDAge)
	}
	s := &Store{seed: maphash.MakeSeed(), parts: c.Partitions, maxKeys: int64(c.MaxKeys), limitKeys: int64(c.LimitKeys)}
	s.onQuotaDropped, s.onQuotaRefused = orIgnore(c.OnQuotaDropped), orIgnore(c.OnQuotaRefused)
	s.width = widthFor(c.Partitions, c.MaxKeys)
	s.shards = make([]shard, (c.Partitions-1)>>s.width+1)
	s.seen = make([]Instant, len(s.shards))
	s.changed = make([]places, len(s.shards))
	s.changedShards = make(shardSet, (len(s.shards)+63)/64)
	s.extras = make([]map[shardKey]*extras, len(s.shards))
	s.reservations = make([]*shardReservations, len(s.shards))
	s.charges = make([]*shardCharges, len(s.shards))
	s.attempts.unnamed.Store(rand.Uint64())
	s.counts.most = int64(c.MaxReservations)
	s.cold.init()
	s.plans.init(c.Epoch)
	s.ids.init(c.MaxIDs, c.IDAge)
	s.top = NewTop()
	return s, nil
}

// widthFor returns the number of bits for a partition's number in its shard.
func widthFor(partitions, maxKeys int) int {
	few := bits.Len(uint(partitions-1) / manyShards)                 // the width for at most manyShards shards
	many := bits.Len(uint(partitions / (1 + (maxKeys-1)/shardKeys))) // 1 more than the width for at most shardKeys keys in each shard
	return min(maxWidth, few, max(many-1, 0))
}

// SetEpoch changes the wall time of Instant 0. Call it after the wall clock was set. Only limits with windows use it.
func (s *Store) SetEpoch(epoch time.Time) {
	s.plans.setEpoch(epoch)
	s.markModified()
}

// hasPartition reports whether the number part is in range.
func (s *Store) hasPartition(part int) bool { return uint(part) < uint(s.parts) }

// shardOf returns the shard of partition part.
func (s *Store) shardOf(part int) *shard { return &s.shards[part>>s.width] }

// numberOf returns the number that partition part has in its shard.
func (s *Store) numberOf(part int) uint32 { return uint32(part) & (1<<s.width - 1) }

// tagFor returns the tag of key, in partition part, in the index of its shard.
func (s *Store) tagFor(part int, key string) uint32 { return s.requestTag(part, stemOrKey(key)) }

// requestTag is tagFor for the key of a request, which may be invalid. It does not lead to parked records.
func (s *Store) requestTag(part int, key string) uint32 {
	return tagOf(s.numberOf(part), s.width, maphash.String(s.seed, key))
}

// find returns the record of key in partition part, or nil. The caller has locked the shard.
func (s *Store) find(part int, key string) *record {
	return s.shardOf(part).find(s.tagFor(part, key), key)
}

// eachShard calls the function do for each shard, with the shard's lock held.
func (s *Store) eachShard(do func(i int, sh *shard)) {
	for i := range s.shards {
		func() {
			sh := &s.shards[i]
			sh.mu.Lock()
			defer sh.mu.Unlock()
			do(i, sh)
		}()
	}
}

// lockHeld locks the shard of partition part for a change. It returns the shard and the time to use for the decision. If the
// partition is not held here, it returns ErrMoved and locks nothing.
func (s *Store) lockHeld(now Instant, part int) (*shard, Instant, error) {
	sh := s.shardOf(part)
	sh.mu.Lock()
	if sh.isFrozen(s.numberOf(part)) {
		sh.mu.Unlock()
		return nil, 0, ErrMoved
	}
	s.markModified()
	return sh, max(now, s.seen[part>>s.width]), nil
}

// Reset fills the bucket of key in partition part, and frees the key's slots under Concurrency limits. It also
// cancels what the key has spent of quotas and windows that it has left. It returns ErrMoved if the partition is
// not held here.
//
// If the key begins empty (see SetCold), Reset has an effect only after a request has asked for tokens.
func (s *Store) Reset(part int, key string) error {
	if !s.hasPartition(part) {
		return ErrMoved
	}
	sh := s.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if sh.isFrozen(s.numberOf(part)) {
		return ErrMoved
	}
	s.markModified()
	s.freeSlots(part, key)
	if r := s.find(part, key); r != nil {
		s.resetRecord(part, r)
	}
	for _, p := range s.parkedOf(part, s.tagFor(part, key), key) {
		s.dropParked(part, p)
	}
	return nil
}

// resetRecord fills the bucket of r, in partition part. The caller has locked the shard.
func (s *Store) resetRecord(part int, r *record) {
	if !s.tracks.Load() && !s.cold.has(part) && r.bits&hasExtras == 0 { // otherwise replicas, a cold partition or leases still need the record
		s.dropRecord(part>>s.width, r)
		return
	}
	s.recordForgotten(part>>s.width, r)
	r.bucket = limit.Bucket{}
	s.setWaiver(part>>s.width, r, limit.Waiver{})
	s.markChanged(part, r, lowered)
}

// Stats are the counters of a Store.
type Stats struct {
	Reservations int // living reservations

	Keys      int    // buckets in memory, including those of quotas and windows that their keys have left
	Swept     uint64 // buckets that were dropped because they were full
	Evicted   uint64 // buckets that were dropped because of MaxKeys
	Shared    uint64 // decisions by buckets that keys share because of LimitKeys
	Forgotten uint64 // debt of evicted buckets in tokens, rounded up
}

// Stats returns the counters of s.
func (s *Store) Stats() Stats {
	return Stats{
		Reservations: int(s.counts.living.Load()),

		Keys: int(max(s.keys.Load()-s.internal.Load(), 0)), Swept: s.swept.Load(), Evicted: s.evicted.Load(), Shared: s.crowds.shared.Load(), Forgotten: s.forgotten.Load(),
	}
}

// Top returns up to n of the keys that have had the most requests recently, the most frequent first.
func (s *Store) Top(n int) []Hot { return s.top.List(n) }

// Errors of a Store that cannot decide. No tokens were taken.
var (
	ErrMoved = errors.New("partition is not held here")
	ErrFull  = errors.New("store is full")
)

// Most returns the maximum numbers of buckets and of living reservations in s.
func (s *Store) Most() (keys, reservations int) { return int(s.maxKeys), int(s.counts.most) }

// partitionOf returns the partition of r, in shard i.
func (s *Store) partitionOf(i int, r *record) int { return i<<s.width | int(numberIn(r.tag, s.width)) }
