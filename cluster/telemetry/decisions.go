package telemetry

import (
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A Count is a number of checks, by their outcome.
type Count struct {
	Allowed uint64 `json:"allowed"`
	Denied  uint64 `json:"denied"`
}

// Total returns the number of all checks in c.
func (c Count) Total() uint64 { return c.Allowed + c.Denied }

// Decisions counts local callers' checks since startup, by source. An all-or-nothing check counts
// once per limit if allowed, and once per denying limit otherwise.
type Decisions struct {
	Local     Count `json:"here"`     // decided by this node, as the holder
	Forwarded Count `json:"asked"`    // forwarded to another holder
	Lease     Count `json:"lease"`    // allowed by a lease
	Denial    Count `json:"denial"`   // denied by a cached denial
	Degraded  Count `json:"degraded"` // decided without the holder, by the rule on_lost

	// Peers are checks decided for other nodes, which count them as Forwarded.
	Peers Count `json:"peers"`
}

// Sum totals local callers' checks. Degraded ones count only as degraded.
func (d *Decisions) Sum() (allowed, denied, degraded uint64) {
	allowed = d.Local.Allowed + d.Forwarded.Allowed + d.Lease.Allowed + d.Denial.Allowed
	denied = d.Local.Denied + d.Forwarded.Denied + d.Lease.Denied + d.Denial.Denied
	return allowed, denied, d.Degraded.Total()
}

// A Counter counts decisions, sharded by goroutine to avoid contention. An Add takes about 5 ns on
// a cache hit. The zero value is ready to use.
type Counter [1 << counterBits]shard

const counterBits = 6

type shard struct {
	allowed, denied atomic.Uint64
	_               [48]byte // fills a cache line
}

// Add counts a decision. The address of the goroutine's stack selects the shard.
func (c *Counter) Add(allowed bool) {
	var local byte
	stack := uint64(uintptr(unsafe.Pointer(&local)) >> 11) // the smallest stack has 2 KiB
	at := &c[stack*0x9E3779B97F4A7C15>>(64-counterBits)]
	if allowed {
		at.allowed.Add(1)
		return
	}
	at.denied.Add(1)
}

// AddCount counts a batch of decisions.
func (c *Counter) AddCount(more Count) {
	if more.Allowed > 0 {
		c[0].allowed.Add(more.Allowed)
	}
	if more.Denied > 0 {
		c[0].denied.Add(more.Denied)
	}
}

// Sum returns how many decisions were counted.
func (c *Counter) Sum() (sum Count) {
	for i := range c {
		sum.Allowed += c[i].allowed.Load()
		sum.Denied += c[i].denied.Load()
	}
	return sum
}

// Watches records decisions on watched keys. With none, it costs a check one atomic load. The zero
// value is ready for concurrent use.
type Watches struct {
	list atomic.Pointer[[]*watch] // copy-on-write; nil for none

	mu sync.Mutex // serializes writers
}

const (
	// Beyond maxWatches, the least recently watched key is evicted.
	maxWatches = 32

	watchTTL = 15 * time.Second

	maxWatchRecords = 64
)

type watch struct {
	hash  uint64
	key   string
	until atomic.Int64 // Instant

	mu      sync.Mutex
	records []watchRecord // ring buffer, indexed by sequence number - 1; guarded by mu
	last    uint64        // newest sequence number; guarded by mu
}

type watchRecord struct {
	at       bucket.Instant
	limit    bucket.Limit
	cost     int64
	decision bucket.Decision
}

// A WatchedDecision is one decision on a watched key, recorded by the node that received the request.
type WatchedDecision struct {
	Seq       uint64        `json:"seq"`    // starts at 1 with the watch
	Ago       time.Duration `json:"ago_ns"` // age at report time
	Allowed   bool          `json:"allowed"`
	Cost      int64         `json:"cost"`
	Limit     string        `json:"limit"`
	Source    string        `json:"source"`
	Remaining int64         `json:"remaining"`
	Retry     time.Duration `json:"retry_ns,omitempty"`
	By        string        `json:"by"` // the node that decided
}

// Any reports whether a key is watched.
func (t *Watches) Any() bool { return t.list.Load() != nil }

// Record stores decision d if r's key, with hash h, is watched.
func (t *Watches) Record(now bucket.Instant, h uint64, r *bucket.Request, d *bucket.Decision) {
	list := t.list.Load()
	if list == nil {
		return
	}
	for _, w := range *list {
		if w.hash == h && w.key == r.Key {
			w.add(now, r, d)
		}
	}
}

func (w *watch) add(now bucket.Instant, r *bucket.Request, d *bucket.Decision) {
	s := watchRecord{now, r.Limit, r.Cost, *d}
	s.limit.Zone, s.decision.Node = strings.Clone(s.limit.Zone), strings.Clone(d.Node)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.last++
	if len(w.records) < maxWatchRecords {
		w.records = append(w.records, s)
		return
	}
	w.records[(w.last-1)%maxWatchRecords] = s
}

// Watch returns key's retained decisions after seq, oldest first, and watches key for another 15 seconds.
func (t *Watches) Watch(now bucket.Instant, key string, seq uint64) []WatchedDecision {
	w := t.renew(now, key)
	w.mu.Lock()
	defer w.mu.Unlock()
	var sights []WatchedDecision
	for s := max(seq, w.last-uint64(len(w.records))) + 1; s <= w.last; s++ {
		it := &w.records[(s-1)%maxWatchRecords]
		sights = append(sights, WatchedDecision{
			Seq: s, Ago: max(now.Sub(it.at), 0), Allowed: it.decision.Allowed, Cost: it.cost, Limit: it.limit.String(),
			Source: it.decision.Source.String(), Remaining: it.decision.Remaining, Retry: it.decision.RetryAfter, By: it.decision.Node,
		})
	}
	return sights
}

// renew creates or extends key's watch.
func (t *Watches) renew(now bucket.Instant, key string) *watch {
	t.mu.Lock()
	defer t.mu.Unlock()
	var list []*watch
	if p := t.list.Load(); p != nil {
		list = *p
	}
	var found *watch
	kept := make([]*watch, 0, len(list)+1)
	for _, w := range list {
		if w.key == key {
			found = w
			continue
		}
		kept = append(kept, w)
	}
	if found == nil {
		found = &watch{hash: ring.Hash(key), key: strings.Clone(key)}
	}
	found.until.Store(int64(now) + int64(watchTTL))
	if len(kept) >= maxWatches {
		kept = kept[1:] // in LRU order
	}
	kept = append(kept, found)
	t.list.Store(&kept)
	return found
}

// Sweep drops expired watches.
func (t *Watches) Sweep(now bucket.Instant) {
	if t.list.Load() == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	var kept []*watch
	for _, w := range *t.list.Load() {
		if int64(now) < w.until.Load() {
			kept = append(kept, w)
		}
	}
	if kept == nil {
		t.list.Store(nil)
		return
	}
	t.list.Store(&kept)
}
