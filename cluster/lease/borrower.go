// Package lease spends tokens leased from a key's holder, so that hot keys cost the holder almost
// nothing. Nodes and transport/client use it.
//
// Record counts allowed checks and requests a lease for a hot key. Spend takes leased tokens
// locally. RenewDue renews expiring leases and returns unused ones. The holder's side is in package
// cluster.
//
// core.LeaseFor is the lease duration, bucket.Limit.MaxLent bounds a key's leases, and size.go
// sizes them. To run the lease tests:
//
//	TEST_TIER=all go test ./cluster ./cluster/lease ./transport/client -run Lease
//
// This package is outside the contract of docs/reference/go-packages.md, and may change in any release.
package lease

import (
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/ring"
)

// Duration is how long a lease may be spent, measured from its request.
const Duration = core.LeaseFor

// A Borrower keeps a node's leases in an 8-way set-associative table with lock-free reads. A key
// whose set is full gets no lease. It is safe for concurrent use.
type Borrower struct {
	holders Holders

	sampleEvery uint64
	onSample    func(key string) // nil for no samples

	tables      func() *tables // allocates on first use
	renewals    chan renewal
	plan        atomic.Pointer[bucket.Plan] // the newest lease's limit, precomputed
	endedSpends atomic.Uint64               // checks allowed by ended leases
	count       atomic.Int64                // number of leases

	mu     sync.Mutex
	leases []*Lease // guarded by mu
	next   int      // RenewDue's descending cursor; guarded by mu
	step   int      // leases per RenewDue call; guarded by mu
}

// tables are the large parts of a Borrower: 160 kB.
type tables struct {
	sets    [leaseSets]leaseSet
	hotKeys demand
}

func newTables() *tables { return new(tables) }

type leaseSet [ways]atomic.Pointer[Lease]

const (
	leaseSets = 1 << 11

	// ways is the number of entries per set.
	ways = 8
)

// A Lease holds one key's borrowed tokens.
type Lease struct {
	hash      uint64
	partition ring.Partition
	request   bucket.Request // only its Key, Limit and Durability are used
	plan      *bucket.Plan   // of request.Limit

	holder     atomic.Pointer[ring.Member] // nil before the first grant
	level      atomic.Int64                // the holder's bucket level at the last renewal
	renewBelow atomic.Int64                // token count that triggers a renewal
	notBefore  atomic.Int64                // earliest Instant for the next renewal
	isRecalled atomic.Bool                 // forbids spending, even after a renewal

	// Padded to avoid false sharing: every check writes these.
	_      [64]byte
	tokens core.Lease
	spends atomic.Uint64 // allowed checks
	missed atomic.Uint64 // checks that found too few tokens
	_      [64]byte

	busy              atomic.Bool // try-lock for renewing or returning; guards sizing
	index             int         // in Borrower.leases; guarded by Borrower.mu
	returned          bool        // guarded by busy
	lastRenewalFailed bool        // guarded by busy
	sizing
}

// New returns an empty Borrower. The optional onSample receives the key of one in sampleEvery leased checks.
func New(holders Holders, sampleEvery uint64, onSample func(key string)) *Borrower {
	return &Borrower{
		holders: holders, sampleEvery: sampleEvery, onSample: onSample, tables: sync.OnceValue(newTables),
		renewals: make(chan renewal, maxRenewals),
	}
}

// setOf returns the set index for hash h. It uses high bits, because low bits select the partition.
func setOf(h uint64) uint64 { return h >> 40 % leaseSets }

// Find returns the lease for key, whose hash is h, or nil.
func (b *Borrower) Find(h uint64, key string) *Lease {
	if b.count.Load() == 0 {
		return nil
	}
	return b.tables().sets[setOf(h)].find(h, key)
}

func (s *leaseSet) find(h uint64, key string) *Lease {
	for i := range s {
		if l := s[i].Load(); l != nil && l.hash == h && l.request.Key == key {
			return l
		}
	}
	return nil
}

func (s *leaseSet) isFull() bool {
	for i := range s {
		if s[i].Load() == nil {
			return false
		}
	}
	return true
}

// Spend takes r's cost from its lease l and reports success. It then fills *d, which must be zero.
func (b *Borrower) Spend(now bucket.Instant, l *Lease, r *bucket.Request, d *bucket.Decision) bool {
	return b.take(now, l, r, d, nil)
}

// A Hold is leased tokens that an all-or-nothing check has taken and may put back. Call either Keep
// or PutBack, once.
type Hold struct {
	lease  *Lease
	tokens core.Hold
}

// Hold is a refundable Spend.
func (b *Borrower) Hold(now bucket.Instant, l *Lease, r *bucket.Request, d *bucket.Decision) (h Hold, ok bool) {
	h.lease = l
	ok = b.take(now, l, r, d, &h.tokens)
	return h, ok
}

// Keep records that the tokens of h are spent.
func (h Hold) Keep() { h.tokens.Keep() }

// PutBack returns the tokens of h to their lease. It reports false if the holder already counts them as spent.
func (h Hold) PutBack() bool {
	if !h.tokens.PutBack() {
		return false
	}
	h.lease.spends.Add(^uint64(0))
	return true
}

// take implements Spend (nil hold) and Hold.
func (b *Borrower) take(now bucket.Instant, l *Lease, r *bucket.Request, d *bucket.Decision, hold *core.Hold) (ok bool) {
	if r.Cost <= 0 || r.ID != "" || !l.plan.Is(&r.Limit) || r.Durability != l.request.Durability || l.isRecalled.Load() {
		return false
	}
	var left int64
	if hold == nil {
		left, _, ok = l.tokens.Spend(now, r.Cost)
	} else {
		left, *hold, ok = l.tokens.Hold(now, r.Cost)
	}
	if left < l.renewBelow.Load() && int64(now) >= l.notBefore.Load() {
		b.queueRenewal(l, false)
	}
	if !ok {
		l.missed.Add(1)
		return false
	}
	if spends := l.spends.Add(1); b.onSample != nil && spends%b.sampleEvery == 0 {
		b.onSample(r.Key)
	}
	d.Allowed, d.Source, d.Node = true, bucket.FromLease, string(*l.holder.Load())
	d.Remaining = min(min(left, r.Limit.Burst)+l.level.Load(), r.Limit.Burst-r.Cost)
	d.ResetAfter = l.plan.Refill(r.Limit.Burst - d.Remaining)
	return true
}

// Tokens returns the remaining tokens and their expiry.
func (l *Lease) Tokens() (left int64, until bucket.Instant) { return l.tokens.Left(), l.tokens.Until() }

// Spends returns how many checks l has allowed.
func (l *Lease) Spends() uint64 { return l.spends.Load() }

// Holder returns the member that lent the tokens, or "" if none has yet.
func (l *Lease) Holder() ring.Member {
	if holder := l.holder.Load(); holder != nil {
		return *holder
	}
	return ""
}

// Record counts the holder's decision d on r, and requests a lease if the key is hot. h and p are
// the key's hash and partition.
func (b *Borrower) Record(now bucket.Instant, h uint64, p ring.Partition, r *bucket.Request, d *bucket.Decision) {
	if !d.Allowed || d.Degraded || r.Cost <= 0 || r.ID != "" || r.Durability == bucket.Sync {
		return
	}
	if r.Cost > r.Limit.MaxLent()/hotChecks { // a lease would allow too few checks to pay for its renewals
		return
	}
	t := b.tables()
	count := t.hotKeys.add(now, h)
	if s := &t.sets[setOf(h)]; count < hotChecks || s.find(h, r.Key) != nil || s.isFull() {
		return
	}
	plan := b.plan.Load()
	if plan == nil || !plan.Is(&r.Limit) {
		var err error
		if plan, err = bucket.NewPlan(r.Limit, time.Unix(0, 0)); err != nil { // the holder accepts the limit, but this node does not
			return
		}
		b.plan.Store(plan)
	}
	l := &Lease{hash: h, partition: p, request: *r, plan: plan, sizing: firstSize(now, count, r.Cost)}
	l.request.Key = strings.Clone(r.Key)
	if b.add(l) {
		b.queueRenewal(l, false)
	}
}

// add inserts l unless it is a duplicate or its set is full.
func (b *Borrower) add(l *Lease) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	s := &b.tables().sets[setOf(l.hash)]
	if s.find(l.hash, l.request.Key) != nil {
		return false
	}
	for i := range s {
		if s[i].Load() == nil {
			s[i].Store(l)
			l.index = len(b.leases)
			b.leases = append(b.leases, l)
			b.count.Add(1)
			return true
		}
	}
	return false
}

// remove unlinks l. In-flight checks may still spend from it.
func (b *Borrower) remove(l *Lease) {
	b.mu.Lock()
	defer b.mu.Unlock()
	s := &b.tables().sets[setOf(l.hash)]
	for i := range s {
		s[i].CompareAndSwap(l, nil)
	}
	last := len(b.leases) - 1
	b.leases[l.index], b.leases[last].index = b.leases[last], l.index
	b.leases[last] = nil
	b.leases = b.leases[:last]
	b.count.Add(-1)
	b.endedSpends.Add(l.spends.Load())
}

// Count returns how many leases there are.
func (b *Borrower) Count() int64 { return b.count.Load() }

// Checks returns how many checks were allowed by leases.
func (b *Borrower) Checks() uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	sum := b.endedSpends.Load()
	for _, l := range b.leases {
		sum += l.spends.Load()
	}
	return sum
}

// Tokens returns the number of keys with unexpired tokens, and their total.
func (b *Borrower) Tokens(now bucket.Instant) (keys int, tokens int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, l := range b.leases {
		if left, until := l.Tokens(); now < until && left > 0 {
			keys++
			tokens += left
		}
	}
	return keys, tokens
}
