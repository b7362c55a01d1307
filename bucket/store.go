package bucket

import (
	"cmp"
	"errors"
	"fmt"
	"hash/maphash"
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket/internal/steps"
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
	// Quotas, Sliding windows, and Fixed windows of an hour or more, are apart. They can fill 15/16 of MaxKeys, and other buckets are
	// evicted for them until then. Beyond that, a new quota evicts a quota. If the one to go is under a limit that requests
	// with the Durability Sync use, it stays, and the new key gets ErrFull. The records that Branch, Restore and
	// SetUnknown keep are never evicted, and do not count, also in Stats.Keys. Nor do those behind ScanPrevious.
	// Banned keys are never evicted either: see ErrBansFull.
	MaxKeys int

	// OnQuotaDropped is called with the limit of each quota with spending that is evicted, or that an import has no room for.
	// OnQuotaRefused is called with the limit of each request that gets ErrFull because no quota or ban may be evicted. Both may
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
	// A Store validates a call, locks its shards, and coordinates its parts. It adds, evicts, parks and merges records itself. No part
	// can reach the Store, except for the closer, which adds the records that keep a budget's last period: see closing.go.
	//
	//	part           owns                                        may use
	//	table          the hash table: shards, locks and records   nothing
	//	plans          a number and the arithmetic for each limit  nothing
	//	idMemory       the decisions on requests with an ID        nothing
	//	coldMarks      the partitions whose buckets were lost      nothing
	//	leases         the lent tokens of one key                  the key's bucket
	//	returnList     the unsettled reservations of one key       plans
	//	capacity       the counts of keys, and their bounds        plans
	//	crowds         the buckets that excess keys share          plans
	//	changeTracker  the records that replicas have not seen     table
	//	stepTable      the takes in each sliding window            table, plans
	//	banCounts      the counts of bans, and their bounds        capacity
	//	extraTable     each key's leases, waiver and penalty       table, plans, returnList, stepTable, banCounts
	//	reservations   reservations, slots and each returnList     table, plans, changeTracker, extraTable
	//	refunds        refundable charges, and the holds on them   table, plans, changeTracker, extraTable
	//
	// A shard's lock guards its records, and the state of that shard in changeTracker, extraTable, reservations and refunds. So a
	// decision changes all of them atomically. Locks are taken in this order:
	//
	//  1. changeCursor.mu, which serializes Store.Changes and Store.Track.
	//  2. Shards, in ascending order. Only an all-or-nothing check locks more than one.
	//  3. crowds.mu.
	//  4. One of idMemory.mu, coldMarks.mu, banCounts.mu, Top.mu and plans.idleMu.
	//
	// The lock plans.mu is taken under no other, and only plans.idleMu is taken under it. The callbacks of StoreConfig run under no lock.

	table        table
	tracker      changeTracker
	seen         []Instant   // when each shard last dropped a full bucket; guarded by the shard's mu
	modified     atomic.Bool // see Modified
	groups       sync.Pool   // of *group
	top          *Top
	changeCursor changeCursor
	cold         coldMarks

	plans        plans
	extras       extraTable
	ids          idMemory
	reservations reservations
	refunds      refunds
	crowds       crowds
	closer       closer

	attempts atomic.Uint64 // counts the attempts of TakeAll
	cursor   atomic.Uint64 // where the last eviction stopped
	sweepAt  atomic.Uint64 // where the last sweep stopped

	swept, evicted, forgotten      atomic.Uint64
	onQuotaDropped, onQuotaRefused func(Limit)

	capacity capacity // at the end, because it is large
}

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
	width := widthFor(c.Partitions, c.MaxKeys)
	n := (c.Partitions-1)>>width + 1
	s := &Store{seen: make([]Instant, n), onQuotaDropped: orIgnore(c.OnQuotaDropped), onQuotaRefused: orIgnore(c.OnQuotaRefused)}
	s.table = table{seed: maphash.MakeSeed(), parts: c.Partitions, width: width, shards: make([]shard, n)}
	s.capacity = capacity{plans: &s.plans, seed: s.table.seed, maxKeys: int64(c.MaxKeys), limitKeys: int64(c.LimitKeys)}
	s.tracker = changeTracker{table: &s.table, changed: make([]places, n), changedShards: make(shardSet, (n+63)/64), deferred: make([]map[shardKey]bool, n)}
	s.extras = extraTable{table: &s.table, plans: &s.plans, byShard: make([]map[shardKey]*extras, n)}
	s.extras.steps = stepTable{table: &s.table, plans: &s.plans, byShard: make([]map[logID]packedLog, n)}
	s.extras.assumed = assumedTable{table: &s.table, plans: &s.plans, byShard: make([]map[shardKey]limit.Bucket, n)}
	s.extras.bans = banCounts{capacity: &s.capacity, byFamily: map[family]int64{}}
	s.refunds = refunds{table: &s.table, plans: &s.plans, tracker: &s.tracker, extras: &s.extras, byShard: make([]*shardCharges, n)}
	s.reservations = reservations{
		table: &s.table, plans: &s.plans, tracker: &s.tracker, extras: &s.extras,
		byShard: make([]*shardReservations, n), counts: reservationCounts{most: int64(c.MaxReservations)},
	}
	s.closer = closer{s: s, due: make([]*[1 << maxWidth]Instant, n)}
	s.attempts.Store(rand.Uint64())
	s.cold.init()
	s.plans.init(c.Epoch)
	s.ids.init(c.MaxIDs, c.IDAge)
	s.top = NewTop()
	return s, nil
}

// SetEpoch changes the wall time of Instant 0. Call it after the wall clock was set. Only limits with windows use it.
func (s *Store) SetEpoch(epoch time.Time) {
	s.plans.setEpoch(epoch)
	s.table.eachShard(func(i int, _ *shard) { s.closer.setDue(i, math.MinInt64) })
	s.markModified()
}

// lockHeld locks the shard of partition part for a change. It returns the shard and the time to use for the decision. If the
// partition is not held here, it returns ErrMoved and locks nothing.
func (s *Store) lockHeld(now Instant, part int) (*shard, Instant, error) {
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	if sh.isFrozen(s.table.numberOf(part)) {
		sh.mu.Unlock()
		return nil, 0, ErrMoved
	}
	s.markModified()
	now = max(now, s.seen[s.table.shardIndex(part)])
	s.closer.closeDue(now, part)
	return sh, now, nil
}

// Reset fills the bucket of key in partition part, lifts its ban and its strikes, and frees the key's slots under Concurrency limits. It also
// cancels what the key has spent of quotas and windows that it has left. It returns ErrMoved if the partition is
// not held here.
//
// If the key begins empty (see SetCold), Reset has an effect only after a request has asked for tokens.
//
// Reset does not know the time. To keep the spend of a period that has just ended for ScanPrevious, call State first.
func (s *Store) Reset(part int, key string) error {
	if !s.table.hasPartition(part) {
		return ErrMoved
	}
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if sh.isFrozen(s.table.numberOf(part)) {
		return ErrMoved
	}
	s.markModified()
	s.reservations.freeSlots(part, key)
	if r := s.table.find(part, key); r != nil {
		s.resetRecord(part, r)
	}
	for _, p := range s.table.parkedOf(part, s.table.tagFor(part, key), key) {
		s.dropParked(part, p)
	}
	return nil
}

// resetRecord fills the bucket of r, in partition part. The caller has locked the shard.
func (s *Store) resetRecord(part int, r *record) {
	if !s.tracker.isOn() && !s.cold.has(part) && r.bits&hasExtras == 0 { // otherwise replicas, a cold partition or leases still need the record
		s.dropRecord(s.table.shardIndex(part), r)
		return
	}
	s.refunds.recordForgotten(s.table.shardIndex(part), r)
	if s.extras.steps.slides(r) {
		s.extras.steps.lower(0, s.table.shardIndex(part), r, func(log *steps.Log) { log.Clear(nil) })
		s.extras.endLeftWindow(s.table.shardIndex(part), r)
	}
	r.bucket = limit.Bucket{}
	s.extras.assumed.drop(s.table.shardIndex(part), r)
	s.extras.setPenalty(0, s.table.shardIndex(part), r, penalty{})
	s.extras.setWaiver(s.table.shardIndex(part), r, limit.Waiver{})
	s.tracker.markChanged(part, r, lowered)
}

// Stats are the counters of a Store.
type Stats struct {
	Reservations int // living reservations

	Keys      int    // buckets in memory, including those of quotas and windows that their keys have left
	Swept     uint64 // buckets that were dropped because they were full
	Evicted   uint64 // buckets that were dropped because of MaxKeys
	Shared    uint64 // decisions by buckets that keys share because of LimitKeys
	Forgotten uint64 // debt of evicted buckets in tokens, rounded up

	Banned int    // keys that are banned or blocked in this Store; a ban counts until its key is next used or swept
	Bans   uint64 // bans that limits began here
}

// Stats returns the counters of s.
func (s *Store) Stats() Stats {
	return Stats{
		Reservations: int(s.reservations.counts.living.Load()),
		Banned:       int(s.extras.bans.running.Load()), Bans: s.extras.bans.begun.Load(),

		Keys: int(max(s.capacity.keys.Load()-s.capacity.internal.Load(), 0)), Swept: s.swept.Load(), Evicted: s.evicted.Load(), Shared: s.crowds.shared.Load(), Forgotten: s.forgotten.Load(),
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
func (s *Store) Most() (keys, reservations int) {
	return int(s.capacity.maxKeys), int(s.reservations.counts.most)
}
