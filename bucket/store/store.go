package store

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

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/internal/steps"
)

// Config is the configuration of a Store. The zero value is ready to use.
type Config struct {
	// Partitions is the partition count, 1 to 65,536. Default: 16,384. More partitions make each
	// handoff smaller. Above 1,024, up to 16 share a lock, or fewer if MaxKeys exceeds 16 million.
	Partitions int

	// MaxKeys bounds the buckets in memory. Default: 10,000,000. Each further key evicts, from a
	// sample of a few dozen, the fullest bucket of the limit with the most keys (see Stats.Evicted
	// and LimitKeys). So only limits above an equal share lose buckets, even if clients invent
	// keys, unless the sample misses them, as is likely if they have only a few percent of all
	// keys.
	//
	// Quotas, Sliding windows, and Fixed windows of an hour or more evict other buckets until they
	// fill 15/16 of MaxKeys, and then each other. If Sync requests use the victim's limit, the new
	// key gets ErrFull instead. Such a limit gets ErrFull sooner, once its key count is 15 times the
	// remaining room. Banned keys are never evicted: see ErrBansFull.
	//
	// Stats.MergeRecords take free room from the quotas, and never evict a bucket. A new quota that
	// they leave no room for gets ErrFull, unless it is imported. The other records of Branch,
	// Restore, SetUnknown and Scan.Previous are never evicted or counted.
	MaxKeys int

	// KeepQuotas protects all quotas with spend from MaxKeys. They are never evicted, so new ones get
	// ErrFull instead, and imported ones exceed MaxKeys if necessary.
	KeepQuotas bool

	// OnQuotaDropped is called when a quota with spend is evicted or does not fit on import, and
	// OnQuotaRejected when a request gets ErrFull because no quota or ban is evictable. Both may be
	// nil, are called concurrently, and must not block.
	OnQuotaDropped, OnQuotaRejected func(bucket.Limit)

	// LimitKeys bounds the buckets per limit. Default: 0, so only MaxKeys applies. A limit's
	// further keys share one bucket, so inventing keys gains no tokens and evicts nobody.
	// Reservations on such keys get ErrFull. Imported buckets are always kept.
	//
	// Equal Limits are distinguished by name: the first part of keys from transport/middleware.Key
	// or a policy. Unnamed ones count as one.
	LimitKeys int

	// maxIDs is the maximum number of remembered request IDs. Default: 65,536. The oldest is dropped first. IDs of
	// NewCostID have a separate maximum of maxIDs / costIDShare.
	maxIDs int

	// idAge is how long a request ID is remembered. Default: 2m.
	idAge time.Duration

	// MaxReservations bounds active reservations, about 300 bytes each. Default: 100,000. Further
	// ones get ErrFull. As many ended ones are kept for two to twelve minutes, and as many expired
	// ones for SettleGrace.
	//
	// A reservation is copied for each quota or window that its key switches away from, up to 16
	// times MaxReservations in total.
	MaxReservations int

	// Epoch is the wall time of Instant 0, for limits with windows. Default: the Unix epoch.
	Epoch time.Time
}

// A Store keeps the non-full buckets of many keys. It is safe for concurrent use. Calls contend
// only within a shard, usually one of 1,024.
type Store struct {
	// A Store validates a call, locks its shards, and coordinates its parts. It adds, evicts and
	// merges records itself, and parks the debts of former limits. Only the closer can reach the
	// Store, to add the records that keep a budget's last period: see closing.go.
	//
	//	part           owns                                        may use
	//	table          the hash table: shards, locks and records   nothing
	//	plans          a number and the arithmetic for each limit  nothing
	//	idCache        the decisions on requests with an ID        nothing
	//	coldMarks      the partitions whose buckets were lost      nothing
	//	leases         the lent tokens of one key                  the key's bucket
	//	returnList     the unsettled reservations of one key       plans
	//	capacity       the counts of keys, and their bounds        plans
	//	overflow       the buckets that excess keys share          plans
	//	changeTracker  the records that replicas have not seen     table
	//	stepTable      the takes in each sliding window            table, plans
	//	banCounts      the counts of bans, and their bounds        capacity
	//	extraTable     side data that few keys need                table, plans, returnList, stepTable, banCounts
	//	reservations   reservations, slots and each returnList     table, plans, changeTracker, extraTable, refunds
	//	refunds        refundable charges, and the holds on them   table, plans, changeTracker, extraTable
	//
	// A shard's lock guards its records, and the state of that shard in changeTracker, extraTable,
	// reservations and refunds. So a decision changes all of them atomically. Locks are taken in
	// this order:
	//
	//   1. changeCursor.mu, which serializes Store.Changes and Store.Track.
	//   2. Shards, in ascending order. Only an all-or-nothing check locks more than one.
	//   3. overflow.mu.
	//   4. One of idCache.mu, coldMarks.mu, banCounts.mu, Top.mu and plans.idleMu.
	//
	// The lock plans.mu is taken under no other, and only plans.idleMu is taken under it. The
	// callbacks of Config run under no lock.

	table        table
	tracker      changeTracker
	minTime      []bucket.Instant // when each shard last dropped a full bucket; later calls use no earlier time; guarded by the shard's mu
	modified     atomic.Bool      // see Modified
	txns         sync.Pool        // of *txn
	top          *Top
	changeCursor changeCursor
	cold         coldMarks

	plans        plans
	extras       extraTable
	ids          idCache
	reservations reservations
	refunds      refunds
	overflow     overflowBuckets
	closer       closer

	attempts atomic.Uint64 // counts the attempts of TakeAll
	cursor   atomic.Uint64 // where the last eviction stopped
	sweepAt  atomic.Uint64 // where the last sweep stopped

	swept, evicted, forgotten       atomic.Uint64
	onQuotaDropped, onQuotaRejected func(bucket.Limit)

	capacity capacity // last, because it is large
}

// New returns a Store that holds all partitions.
func New(c Config) (*Store, error) {
	c.Partitions = cmp.Or(c.Partitions, 16384)
	c.MaxKeys = cmp.Or(c.MaxKeys, 10_000_000)
	c.maxIDs = cmp.Or(c.maxIDs, 65_536)
	c.idAge = cmp.Or(c.idAge, 2*time.Minute)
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
	case c.maxIDs < 1:
		return nil, fmt.Errorf("bucket: maxIDs is %d, expected 1 or more", c.maxIDs)
	case c.MaxReservations < 1:
		return nil, fmt.Errorf("bucket: MaxReservations is %d, expected 1 or more", c.MaxReservations)
	case c.idAge < 0:
		return nil, fmt.Errorf("bucket: idAge is %v, expected more than 0", c.idAge)
	}
	width := widthFor(c.Partitions, c.MaxKeys)
	n := (c.Partitions-1)>>width + 1
	s := &Store{minTime: make([]bucket.Instant, n), onQuotaDropped: orNoop(c.OnQuotaDropped), onQuotaRejected: orNoop(c.OnQuotaRejected)}
	s.table = table{seed: maphash.MakeSeed(), parts: c.Partitions, width: width, shards: make([]shard, n)}
	s.capacity = capacity{
		plans: &s.plans, seed: s.table.seed, maxKeys: int64(c.MaxKeys), limitKeys: int64(c.LimitKeys), keepQuotas: c.KeepQuotas,
	}
	s.tracker = changeTracker{
		table: &s.table, changed: make([]logOffsets, n), changedShards: make(shardSet, (n+63)/64), deferred: make([]map[shardKey]bool, n),
	}
	s.extras = extraTable{table: &s.table, plans: &s.plans, refunds: &s.refunds, byShard: make([]map[shardKey]*extras, n)}
	s.extras.steps = stepTable{table: &s.table, plans: &s.plans, byShard: make([]map[logID]packedLog, n)}
	s.extras.assumed = assumedTable{table: &s.table, plans: &s.plans, byShard: make([]map[shardKey]bucket.Bucket, n)}
	s.extras.bans = banCounts{capacity: &s.capacity, byLimit: map[limitID]int64{}}
	s.refunds = refunds{table: &s.table, plans: &s.plans, tracker: &s.tracker, extras: &s.extras, byShard: make([]*shardCharges, n)}
	s.refunds.expiredAt.Store(math.MaxInt64)
	s.reservations = reservations{
		table: &s.table, plans: &s.plans, tracker: &s.tracker, extras: &s.extras,
		byShard: make([]*shardReservations, n), counts: reservationCounts{maxActive: int64(c.MaxReservations)},
	}
	s.closer = closer{s: s, due: make([]*[1 << maxWidth]bucket.Instant, n)}
	s.attempts.Store(rand.Uint64())
	s.cold.init()
	s.plans.init(c.Epoch)
	s.ids.init(c.maxIDs, c.idAge)
	s.top = NewTop()
	return s, nil
}

// SetEpoch changes the wall time of Instant 0. Call it after the wall clock was set. Only limits with windows use it.
func (s *Store) SetEpoch(epoch time.Time) {
	s.plans.setEpoch(epoch)
	s.table.eachShard(func(i int, _ *shard) { s.closer.setDue(i, math.MinInt64) })
	s.markModified()
}

// lockHeld locks a partition's shard for writing, and returns the time to use. On ErrMoved, nothing
// is locked.
func (s *Store) lockHeld(now bucket.Instant, part int) (*shard, bucket.Instant, error) {
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	if sh.isFrozen(s.table.numberOf(part)) {
		sh.mu.Unlock()
		return nil, 0, ErrMoved
	}
	s.markModified()
	now = max(now, s.minTime[s.table.shardIndex(part)])
	s.closer.closeDue(now, part)
	return sh, now, nil
}

// Reset fills key's bucket, lifts its ban, clears its ban count, frees its slots, and clears its
// spend under former limits. It returns ErrMoved if the partition is not held here, and ErrKey for
// an internal record. A key that starts empty (see SetCold) can be reset only after it has
// requested tokens.
//
// Reset does not know the time, so call State first to keep a just-ended period for Scan.Previous.
func (s *Store) Reset(part int, key string) error {
	if hasMarker(key) {
		return bucket.CheckKey(key)
	}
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

// resetRecord requires the shard lock.
func (s *Store) resetRecord(part int, r *record) {
	// Replication, a partition whose new keys may start empty (see SetCold) and extras such as
	// leases need the record to stay.
	if !s.tracker.isOn() && !s.cold.has(part) && r.bits&hasExtras == 0 {
		s.dropRecord(s.table.shardIndex(part), r)
		return
	}
	s.refunds.recordForgotten(s.table.shardIndex(part), r)
	if s.extras.steps.slides(r) {
		s.extras.steps.lower(0, s.table.shardIndex(part), r, func(log *steps.Log) { log.Clear(nil) })
		s.extras.expireReturnable(s.table.shardIndex(part), r)
	}
	r.bucket = bucket.Bucket{}
	s.extras.assumed.drop(s.table.shardIndex(part), r)
	s.extras.setPenalty(0, s.table.shardIndex(part), r, penalty{})
	s.extras.setWaiver(s.table.shardIndex(part), r, bucket.Waiver{})
	s.tracker.markChanged(part, r, lowered)
}

// Stats are the counters of a Store.
type Stats struct {
	Reservations int // active reservations

	Keys      int    // buckets in memory, including those of keys' former limits
	Swept     uint64 // full buckets dropped
	Evicted   uint64 // buckets dropped because of MaxKeys
	Shared    uint64 // decisions by buckets that keys share because of LimitKeys
	Forgotten uint64 // consumed tokens of evicted buckets, rounded up

	MergeRecords int // records of a key's spend on an earlier branch, which Keys omits: see Branch

	Banned int    // banned or blocked keys; a ban counts until its key is next used or swept
	Bans   uint64 // bans that limits began here
}

// Stats returns the counters of s.
func (s *Store) Stats() Stats {
	return Stats{
		Reservations: int(s.reservations.counts.active.Load()),
		Banned:       int(s.extras.bans.active.Load()), Bans: s.extras.bans.started.Load(),

		Keys: int(max(s.capacity.keys.Load()-s.capacity.internal.Load(), 0)), Swept: s.swept.Load(),
		Evicted: s.evicted.Load(), Shared: s.overflow.shared.Load(), Forgotten: s.forgotten.Load(),

		MergeRecords: int(s.capacity.shares.Load()),
	}
}

// Top returns up to n recently hot keys, busiest first.
func (s *Store) Top(n int) []Hot { return s.top.List(n) }

// ErrMoved means that another node decides on the partition. No tokens were taken.
var ErrMoved = errors.New("partition is not held here")

// Capacity returns MaxKeys and MaxReservations.
func (s *Store) Capacity() (keys, reservations int) {
	return int(s.capacity.maxKeys), int(s.reservations.counts.maxActive)
}
