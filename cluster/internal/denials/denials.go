// Package denials caches denials until their RetryAfter, so that callers over their limit cost the
// holder nothing. One request then refreshes the entry, while others for the key wait.
package denials

import (
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/ring"
)

// Routes is a Cache's access to partition ownership. IsLate reports a stall of this node. Its
// methods take no lock.
type Routes interface {
	Route(p ring.Partition) (ring.Member, protocol.Term)
	Holds(p ring.Partition) bool
	IsLate(now bucket.Instant) bool
}

// A Cache is a four-way set-associative table with lock-free reads. A full set evicts the earliest
// expiry. It is safe for concurrent use once its exported fields are set.
type Cache struct {
	Routes   Routes
	View     func() *peers.View
	Now      func() bucket.Instant
	Hot      *telemetry.HotKeys
	PeerWait time.Duration // bounds the wait for another caller's refresh

	pages     [denialSets / pageSets]atomic.Pointer[[pageSets]denialSet] // allocated lazily
	hits      atomic.Uint64
	resumedAt atomic.Int64 // the Instant at which the last stall ended
}

type denialSet struct {
	ways [denialWays]atomic.Pointer[Denial]

	mu            sync.Mutex     // held by writers
	invalidatedAt bucket.Instant // responses to earlier requests are not cached; guarded by mu
}

const (
	denialSets = 1 << 13
	denialWays = 4
	pageSets   = 1 << 6
)

// A Denial is a cache entry. All fields but the last group are immutable.
type Denial struct {
	key       string
	limit     bucket.Limit
	cost      int64         // applies to this cost or more
	maxDelay  time.Duration // applies to this accepted delay or less
	part      ring.Partition
	holder    ring.Member
	from      *peers.Member // the holder
	term      protocol.Term
	table     *ring.Table    // the ring at caching time
	sentAt    bucket.Instant // when the request was sent
	until     bucket.Instant // earliest possible expiry
	refreshAt bucket.Instant // latest possible expiry, when a refresh is useful
	decision  bucket.Decision

	permits     atomic.Int64 // how many more callers may refresh
	waiting     atomic.Int64 // callers waiting for the refresh
	isRefreshed atomic.Bool
	renewed     chan struct{} // closed after the refresh
	next        *Denial       // the new denial, if any; valid once renewed is closed
}

// pageOf uses h's high bits, because the low bits select the partition.
func (d *Cache) pageOf(h uint64) *atomic.Pointer[[pageSets]denialSet] {
	return &d.pages[h>>40%denialSets/pageSets]
}

func (d *Cache) setOf(h uint64) *denialSet {
	page := d.pageOf(h)
	if page.Load() == nil {
		page.CompareAndSwap(nil, new([pageSets]denialSet))
	}
	return &page.Load()[h>>40%pageSets]
}

// Find returns the denial that applies to r, or nil.
func (d *Cache) Find(h uint64, r *bucket.Request) *Denial {
	e := d.findKey(h, r.Key)
	if e == nil || r.Limit != e.limit || !e.covers(r) {
		return nil
	}
	return e
}

// covers reports whether the holder would also have denied r, which has the key and the limit of e.
func (e *Denial) covers(r *bucket.Request) bool {
	if r.Cost != e.cost && (e.decision.Banned || e.limit.Window == bucket.Sliding) {
		return false // only the holder knows the RetryAfter of another cost
	}
	return r.Cost >= e.cost && (r.Limit.Queue == 0 || LongestDelay(r) <= e.maxDelay)
}

// LongestDelay returns the longest delay that both r and the queue of its limit allow.
func LongestDelay(r *bucket.Request) time.Duration {
	if r.Limit.Queue == 0 {
		return 0
	}
	longest := r.Limit.Refill(r.Limit.Queue)
	if r.HasMaxDelay {
		return min(longest, max(r.MaxDelay, 0))
	}
	return longest
}

func (d *Cache) findKey(h uint64, key string) *Denial {
	if d.pageOf(h).Load() == nil {
		return nil
	}
	s := d.setOf(h)
	for i := range s.ways {
		if e := s.ways[i].Load(); e != nil && e.key == key {
			return e
		}
	}
	return nil
}

// put caches e, unless key was invalidated after the request was sent. A non-nil old makes it a
// compare-and-swap. A nil e deletes.
func (d *Cache) put(h uint64, key string, e, old *Denial, sent bucket.Instant) {
	s := d.setOf(h)
	s.mu.Lock()
	defer s.mu.Unlock()
	at := s.place(key)
	if old != nil && at.Load() != old {
		return
	}
	if sent < s.invalidatedAt {
		e = nil
	}
	if was := at.Load(); e != nil || was != nil && was.key == key {
		at.Store(e)
	}
}

// place returns key's entry, or else a free one, or else the first to expire.
func (s *denialSet) place(key string) *atomic.Pointer[Denial] {
	best := &s.ways[0]
	for i := range s.ways {
		at := &s.ways[i]
		switch e, b := at.Load(), best.Load(); {
		case e != nil && e.key == key:
			return at
		case b != nil && (e == nil || e.until < b.until):
			best = at
		}
	}
	return best
}

// Invalidate drops key's denial, including any in flight.
func (d *Cache) Invalidate(now bucket.Instant, key string) {
	s := d.setOf(ring.Hash(key))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.invalidatedAt = now + 1
	for i := range s.ways {
		if e := s.ways[i].Load(); e != nil && e.key == key {
			s.ways[i].Store(nil)
		}
	}
}

// Lifetime returns how long a denial of r may be cached. If d took the last tokens, it predicts the
// next denial.
func Lifetime(r *bucket.Request, d *bucket.Decision) time.Duration {
	wait := d.RetryAfter
	switch {
	case r.Cost == 0 || r.ID != "" || d.Degraded || d.Source != bucket.FromHolder: // a request with an ID may have been allowed before
		return 0
	case r.Limit.HasBan() && !d.Banned: // the next denial may begin a ban
		return 0
	case d.Allowed:
		wait = d.Short(&r.Limit, r.Cost)
	}
	return min(wait, timing.MaxDenial)
}

// FromResponse returns the denial to cache for the holder's decision on r, or nil. A response with a
// Ticket is not cached, because a pending refund may reverse it: see package holds.
func (d *Cache) FromResponse(sent bucket.Instant, p ring.Partition, r *bucket.Request, dec *bucket.Decision, resp *protocol.Response) *Denial {
	wait := min(Lifetime(r, dec), timing.MaxDenialTTL)
	if wait <= 0 || resp.Ticket != 0 {
		return nil
	}
	v := d.View()
	holder, term := d.Routes.Route(p)
	if v == nil || holder != resp.Holder || term > resp.Term || v.Table.Target(p) != holder {
		return nil // the partition is moving, and its next holder would send no invalidation
	}
	e := &Denial{
		key: strings.Clone(r.Key), limit: r.Limit, cost: r.Cost, part: p, holder: holder, from: v.Member(holder),
		term: resp.Term, table: v.Table, sentAt: sent,
		until: sent + bucket.Instant(wait), refreshAt: d.Now() + bucket.Instant(wait), decision: *dec, renewed: make(chan struct{}),
		maxDelay: LongestDelay(r),
	}
	e.permits.Store(1)
	e.decision.BanBegan = false
	e.limit.Zone = strings.Clone(r.Limit.Zone)
	e.decision.Node = string(holder)
	if dec.Allowed {
		e.decision.Allowed, e.decision.RetryAfter, e.decision.Delay = false, dec.Short(&r.Limit, r.Cost), 0
	}
	return e
}

// isCurrent reports whether e's holder is unchanged and has stayed in contact. Otherwise an
// invalidation may have been missed.
func (d *Cache) isCurrent(now bucket.Instant, e *Denial) bool {
	holder, term := d.Routes.Route(e.part)
	v := d.View()
	if holder != e.holder || term > e.term || v == nil || v.Table != e.table {
		return false
	}
	return !d.Routes.IsLate(now) && int64(e.sentAt) >= max(d.resumedAt.Load(), int64(e.from.LastOutageStart()))
}

// OnStall drops all denials after this node has stalled.
func (d *Cache) OnStall(now bucket.Instant) { d.resumedAt.Store(int64(now)) }

// Key returns the key that e denies.
func (e *Denial) Key() string { return e.key }

// Hits returns the number of checks denied from the cache.
func (d *Cache) Hits() uint64 { return d.hits.Load() }

// A Summary describes a Denial for an operator.
type Summary struct {
	Holder ring.Member
	Limit  string
	Cost   int64
	For    time.Duration
}

// Describe returns key's current denial, or nil.
func (d *Cache) Describe(now bucket.Instant, h uint64, key string) *Summary {
	e := d.findKey(h, key)
	if e == nil || now >= e.until || !d.isCurrent(now, e) {
		return nil
	}
	return &Summary{Holder: e.holder, Limit: e.limit.String(), Cost: e.cost, For: e.until.Sub(now)}
}
