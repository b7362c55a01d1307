// Package lease spends tokens that holders lend to this node, so that a key with many checks costs its holder almost nothing.
// transport/client borrows with it too.
//
// This package is part of Noria's engine. Applications do not need it.
//
// The life of a lease: Record counts the checks of a key that its holder allows. If there are many, it asks the holder for a
// lease. Spend takes tokens of the lease without asking the holder. RenewDue asks for more tokens before the lease ends, and
// gives back a lease that nobody uses. The holder's side is cluster/lender.go.
//
// LeaseFor in cluster/core/lease.go is the duration of a lease, and bucket.Limit.MaxLent bounds all leases of a key. How many
// tokens a node asks for, and when, is in size.go. This line runs the tests of leases, and no others:
//
//	TEST_TIER=all go test ./cluster ./cluster/lease ./transport/client -run Lease
package lease

import (
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/ring"
)

// A Borrower has the leases of one node. Its methods are safe for concurrent use.
//
// The leases are in a table of sets with eight places each. The hash of a key selects its set. Reading the table takes no lock.
// If the set of a key is full, the key gets no lease.
type Borrower struct {
	holders Holders

	sampleEvery uint64
	onSample    func(key string) // nil for no samples

	tables   func() *tables // makes them at its first call, so that a node that never borrows has none
	renewals chan renewal
	plan     atomic.Pointer[bucket.Plan] // the plan of the newest lease; the next lease reuses it if its limit is the same
	past     atomic.Uint64               // the number of checks allowed by leases that have ended
	count    atomic.Int64                // the number of leases

	mu     sync.Mutex
	leases []*Lease // all leases in the sets; guarded by mu
	next   int      // RenewDue has yet to check the leases below this index in its round; guarded by mu
	step   int      // how many leases each call of RenewDue checks in this round; guarded by mu
}

// tables are the large parts of a Borrower: 160 kB.
type tables struct {
	sets    [leaseSets]leaseSet
	hotKeys demand
}

func newTables() *tables { return new(tables) }

type leaseSet [Ways]atomic.Pointer[Lease]

const (
	leaseSets = 1 << 11

	// Ways is the number of places in one set.
	Ways = 8
)

// A Lease has tokens of one key that its holder lent to this node.
type Lease struct {
	hash      uint64
	partition ring.Partition
	request   bucket.Request // only its Key, Limit and Durability are used
	plan      *bucket.Plan   // the plan of request.Limit

	holder     atomic.Pointer[ring.Member] // the member that lent the tokens; nil before the first loan
	level      atomic.Int64                // tokens that the holder's bucket had at the last renewal
	renewBelow atomic.Int64                // this node asks for more tokens when the lease has fewer than this
	notBefore  atomic.Int64                // before this Instant the holder is not asked again
	isRecalled atomic.Bool                 // the tokens must not be spent, even if a renewal brings more

	// Each check writes the next fields, so they have cache lines of their own.
	_      [64]byte
	tokens core.Lease
	spends atomic.Uint64 // checks that the lease allowed
	missed atomic.Uint64 // checks for which the lease had too few tokens
	_      [64]byte

	busy     atomic.Bool // set by the goroutine that renews or returns the lease; only that goroutine may use the fields of sizing
	at       int         // the index of the lease in Borrower.leases; guarded by Borrower.mu
	returned bool        // the lease was given back; this field and those below are guarded by busy
	isUnsure bool        // the last renewal got no answer
	sizing
}

// New returns a Borrower without leases. The Borrower uses holders to get leases. If onSample is not nil, it gets
// the key of one in sampleEvery checks that a lease allows.
func New(holders Holders, sampleEvery uint64, onSample func(key string)) *Borrower {
	return &Borrower{holders: holders, sampleEvery: sampleEvery, onSample: onSample, tables: sync.OnceValue(newTables), renewals: make(chan renewal, maxRenewals)}
}

// SetOf returns the number of the set for keys with the hash h. It uses high bits of h, because the low bits select the
// partition.
func SetOf(h uint64) uint64 { return h >> 40 % leaseSets }

// Find returns the lease of key, whose hash is h, or nil if there is none.
func (b *Borrower) Find(h uint64, key string) *Lease {
	if b.count.Load() == 0 {
		return nil
	}
	return b.tables().sets[SetOf(h)].find(h, key)
}

func (s *leaseSet) find(h uint64, key string) *Lease {
	for i := range s {
		if l := s[i].Load(); l != nil && l.hash == h && l.request.Key == key {
			return l
		}
	}
	return nil
}

// isFull reports whether s has no free place.
func (s *leaseSet) isFull() bool {
	for i := range s {
		if s[i].Load() == nil {
			return false
		}
	}
	return true
}

// Spend takes the cost of r from l, the lease of r's key, and reports whether it succeeded. If so, it writes the decision to *d,
// which must be zero.
func (b *Borrower) Spend(now bucket.Instant, l *Lease, r *bucket.Request, d *bucket.Decision) bool {
	return b.take(now, l, r, d, nil)
}

// A Hold has the tokens of a request that is part of an all-or-nothing check. The caller calls either Keep or PutBack, once.
type Hold struct {
	lease  *Lease
	tokens core.Hold
}

// Hold is Spend for tokens that the caller may have to put back.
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

// take is Spend if hold is nil. Otherwise it puts the tokens on hold, and sets *hold.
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

// Tokens returns how many tokens l has, and until when they may be spent.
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

// Record counts the check r. d is the holder's decision on it, and h and p are the hash and the partition of its key. If the
// holder allows many checks of the key, Record asks the holder for a lease.
func (b *Borrower) Record(now bucket.Instant, h uint64, p ring.Partition, r *bucket.Request, d *bucket.Decision) {
	if !d.Allowed || d.Degraded || r.Cost <= 0 || r.ID != "" || r.Durability == bucket.Sync {
		return
	}
	if r.Cost > r.Limit.MaxLent()/hotChecks { // a lease would allow too few checks to pay for its renewals
		return
	}
	t := b.tables()
	count := t.hotKeys.add(now, h)
	if s := &t.sets[SetOf(h)]; count < hotChecks || s.find(h, r.Key) != nil || s.isFull() {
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

// add puts l into its set, and reports whether there was a place.
func (b *Borrower) add(l *Lease) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	s := &b.tables().sets[SetOf(l.hash)]
	if s.find(l.hash, l.request.Key) != nil {
		return false
	}
	for i := range s {
		if s[i].Load() == nil {
			s[i].Store(l)
			l.at = len(b.leases)
			b.leases = append(b.leases, l)
			b.count.Add(1)
			return true
		}
	}
	return false
}

// remove takes l out of its set. A check that has already found the lease may still spend its tokens.
func (b *Borrower) remove(l *Lease) {
	b.mu.Lock()
	defer b.mu.Unlock()
	s := &b.tables().sets[SetOf(l.hash)]
	for i := range s {
		s[i].CompareAndSwap(l, nil)
	}
	last := len(b.leases) - 1
	b.leases[l.at], b.leases[last].at = b.leases[last], l.at
	b.leases[last] = nil
	b.leases = b.leases[:last]
	b.count.Add(-1)
	b.past.Add(l.spends.Load())
}

// Count returns how many leases there are.
func (b *Borrower) Count() int64 { return b.count.Load() }

// Checks returns how many checks were allowed by leases.
func (b *Borrower) Checks() uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	sum := b.past.Load()
	for _, l := range b.leases {
		sum += l.spends.Load()
	}
	return sum
}

// Tokens returns how many keys have leases with tokens at now, and the sum of these tokens.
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
