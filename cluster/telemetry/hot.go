package telemetry

import (
	"cmp"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
)

// A HotKey is a key with many checks.
type HotKey struct {
	Key string `json:"key"`

	// Rate is the approximate recent checks per second at this node, from store.Store's sketch and
	// a 1-in-64 sample of leases and cached denials.
	Rate float64 `json:"rate"`

	// Leased and Denied are the parts of Rate from leases and cached denials.
	Leased float64 `json:"leased,omitempty"`
	Denied float64 `json:"denied,omitempty"`
}

const (
	// SampleEvery is the number of checks per call of AddLeased or AddDenied.
	SampleEvery = 64

	// maxHotKeys is the capacity of three sketches.
	maxHotKeys = 3 * 128

	// smoothTime is the EWMA time constant.
	smoothTime = 10 * time.Second

	// hotTick is the update interval.
	hotTick = time.Second
)

const (
	fromStore = iota
	fromLeases
	fromDenials
	sources
)

// HotKeys finds the busiest keys, with bounded sketches for the holder's decisions, leases and
// cached denials. The last two are sampled through existing counters. A key may inherit an evicted
// key's count, so rates use the deltas, which are exact. It is safe for concurrent use.
type HotKeys struct {
	leased, denied *store.Top

	mu      sync.Mutex
	updated bucket.Instant      // guarded by mu
	keys    map[string]*keyRate // guarded by mu
}

type keyRate struct {
	counts  [sources]uint64  // per sketch; 0 if absent
	rates   [sources]float64 // EWMAs, biased low while age is small
	age     float64          // in units of smoothTime
	current bool             // a sketch has the key
}

// NewHotKeys returns an empty HotKeys.
func NewHotKeys() *HotKeys {
	return &HotKeys{leased: store.NewTop(), denied: store.NewTop(), keys: map[string]*keyRate{}}
}

// AddLeased counts SampleEvery checks of key that leases allowed.
func (t *HotKeys) AddLeased(key string) { t.leased.Add(key, SampleEvery) }

// AddDenied counts SampleEvery checks of key that cached denials denied.
func (t *HotKeys) AddDenied(key string) { t.denied.Add(key, SampleEvery) }

// Update recomputes the rates, at most once per second. held is this node's store.
func (t *HotKeys) Update(now bucket.Instant, held *store.Store) {
	t.mu.Lock()
	defer t.mu.Unlock()
	past := now.Sub(t.updated)
	if past < hotTick {
		return
	}
	t.updated = now
	for _, k := range t.keys {
		k.current = false
	}
	fade := math.Exp(-float64(past) / float64(smoothTime))
	grown := map[*keyRate]*[sources]uint64{}
	for source, list := range [sources][]store.Hot{held.Top(maxHotKeys), t.leased.List(maxHotKeys), t.denied.List(maxHotKeys)} {
		for _, h := range list {
			k := t.keys[h.Key]
			if k == nil {
				if len(t.keys) >= maxHotKeys || store.IsBookkeeping(h.Key) {
					continue
				}
				k = &keyRate{}
				t.keys[h.Key] = k
			}
			k.current = true
			if grown[k] == nil {
				grown[k] = &[sources]uint64{}
			}
			if was := k.counts[source]; was > 0 && h.Takes > was {
				grown[k][source] = h.Takes - was
			}
			k.counts[source] = h.Takes
		}
	}
	for key, k := range t.keys {
		if !k.current && k.total() < 0.01 {
			delete(t.keys, key)
			continue
		}
		k.age += float64(past) / float64(smoothTime)
		for i := range k.rates {
			k.rates[i] *= fade
			if g := grown[k]; g != nil {
				k.rates[i] += (1 - fade) * float64(g[i]) / past.Seconds()
			}
		}
	}
}

func (k *keyRate) total() (sum float64) {
	for _, r := range k.rates {
		sum += r
	}
	return sum
}

// List returns up to limit keys, the hottest first.
func (t *HotKeys) List(limit int) []HotKey {
	t.mu.Lock()
	defer t.mu.Unlock()
	keys := make([]HotKey, 0, len(t.keys))
	for key, k := range t.keys {
		share := 1 - math.Exp(-max(k.age, 0.05)) // EWMA bias correction
		if rate := k.total() / share; rate >= 0.005 {
			keys = append(keys, HotKey{key, rate, k.rates[fromLeases] / share, k.rates[fromDenials] / share})
		}
	}
	slices.SortFunc(keys, func(a, b HotKey) int { return cmp.Or(cmp.Compare(b.Rate, a.Rate), cmp.Compare(a.Key, b.Key)) })
	return keys[:min(len(keys), max(limit, 0))]
}
