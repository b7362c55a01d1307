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

// Decisions counts the checks of a node's own callers since it started, by the source of the decision. If an all-or-nothing check
// is allowed, each of its limits counts as one check. If it is denied, only the limits that denied it count.
type Decisions struct {
	Here     Count `json:"here"`     // decided by this node, as the holder
	Asked    Count `json:"asked"`    // decided by another holder
	Lease    Count `json:"lease"`    // allowed by a lease
	Denial   Count `json:"denial"`   // denied by a cached denial
	Degraded Count `json:"degraded"` // decided without the holder, by the rule on_lost

	// Peers are checks that this node, as the holder, has decided for other nodes. Those nodes count them as Asked.
	Peers Count `json:"peers"`
}

// Sum returns how many checks of this node's callers were allowed, denied and degraded. A degraded check counts only as degraded.
func (d *Decisions) Sum() (allowed, denied, degraded uint64) {
	allowed = d.Here.Allowed + d.Asked.Allowed + d.Lease.Allowed + d.Denial.Allowed
	denied = d.Here.Denied + d.Asked.Denied + d.Lease.Denied + d.Denial.Denied
	return allowed, denied, d.Degraded.Total()
}

// A Counter counts decisions. It has many shards. Each goroutine uses one shard, which few others use, so that processors do not
// wait for each other. If the shard is in the cache, one addition takes some 5 ns. The zero value is ready to use.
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

// AddCount counts many decisions at once.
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

// Watches keeps the decisions on keys that somebody watches. If there are no such keys, it costs a check one atomic load. The
// zero value is ready to use, and its methods are safe for concurrent use.
type Watches struct {
	list atomic.Pointer[[]*watch] // nil for none; replaced, never changed

	mu sync.Mutex // held while list is replaced
}

const (
	// maxWatches is how many keys can be watched at once. A further key replaces the one that was least recently passed to Watch.
	maxWatches = 32

	// watchTime is how long a key is watched after the last call of Watch for it.
	watchTime = 15 * time.Second

	// maxSights is how many decisions on a key are kept.
	maxSights = 64
)

// A watch is a key that somebody watches.
type watch struct {
	hash  uint64
	key   string
	until atomic.Int64 // Instant

	mu     sync.Mutex
	sights []decided // a ring buffer: the decision with number s is at (s-1) % maxSights; guarded by mu
	last   uint64    // the number of the newest decision; guarded by mu
}

type decided struct {
	at       bucket.Instant
	limit    bucket.Limit
	cost     int64
	decision bucket.Decision
}

// A Sight is one decision on a watched key, recorded by the node that the caller asked.
type Sight struct {
	Seq       uint64        `json:"seq"`    // the number of the decision; 1 for the first after this node began to watch the key
	Ago       time.Duration `json:"ago_ns"` // the time between the decision and the report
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

// Record keeps d, the decision on r at now, if the key of r, whose hash is h, is watched.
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
	s := decided{now, r.Limit, r.Cost, *d}
	s.limit.Zone, s.decision.Node = strings.Clone(s.limit.Zone), strings.Clone(d.Node)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.last++
	if len(w.sights) < maxSights {
		w.sights = append(w.sights, s)
		return
	}
	w.sights[(w.last-1)%maxSights] = s
}

// Watch returns the kept decisions on key whose Seq is greater than seq, the oldest first. It also keeps key watched for 15 more
// seconds.
func (t *Watches) Watch(now bucket.Instant, key string, seq uint64) []Sight {
	w := t.renew(now, key)
	w.mu.Lock()
	defer w.mu.Unlock()
	var sights []Sight
	for s := max(seq, w.last-uint64(len(w.sights))) + 1; s <= w.last; s++ {
		it := &w.sights[(s-1)%maxSights]
		sights = append(sights, Sight{
			Seq: s, Ago: max(now.Sub(it.at), 0), Allowed: it.decision.Allowed, Cost: it.cost, Limit: it.limit.String(),
			Source: it.decision.Source.String(), Remaining: it.decision.Remaining, Retry: it.decision.RetryAfter, By: it.decision.Node,
		})
	}
	return sights
}

// renew returns the watch of key, and creates it if necessary. It keeps the watch for watchTime.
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
	found.until.Store(int64(now) + int64(watchTime))
	if len(kept) >= maxWatches {
		kept = kept[1:] // the list is ordered by the last call of Watch, the oldest first
	}
	kept = append(kept, found)
	t.list.Store(&kept)
	return found
}

// Sweep drops the keys that are not watched any more.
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
