package telemetry

import (
	"cmp"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A HotKey is a key with many checks.
type HotKey struct {
	Key string `json:"key"`

	// Rate is the approximate number of checks per second that this node has recently decided for the key. If the node holds the
	// key, the sketch of bucket.Store counts them. If leases or cached denials answer them, a sample of 1 in 64 is counted.
	Rate float64 `json:"rate"`

	// Leased is the part of Rate that leases allowed, and Denied the part that cached denials denied.
	Leased float64 `json:"leased,omitempty"`
	Denied float64 `json:"denied,omitempty"`
}

const (
	// SampleEvery is how many checks one sample stands for. The callers of AddLeased and AddDenied count the checks, and call
	// only once for SampleEvery checks.
	SampleEvery = 64

	// maxHotKeys is the largest number of keys with a rate, which is the number of keys in three sketches.
	maxHotKeys = 3 * 128

	// smoothTime is the time over which rates are smoothed.
	smoothTime = 10 * time.Second

	// hotTick is how often the rates are updated.
	hotTick = time.Second
)

// The sources of checks that HotKeys counts.
const (
	fromStore = iota
	fromLeases
	fromDenials
	sources
)

// HotKeys finds the keys with the most checks. It has three sketches of bounded size: one for this node's decisions as the holder,
// one for leases, and one for cached denials. The last two sample by counters that exist anyway, so only one check in 64 pays for
// them. The methods are safe for concurrent use.
//
// If a key replaces another one in a sketch, it may start with the other key's count. But the growth of a count is exact, so
// rates are computed from the growth.
type HotKeys struct {
	leased, denied *bucket.Top

	mu      sync.Mutex
	updated bucket.Instant      // guarded by mu
	keys    map[string]*keyRate // guarded by mu
}

// keyRate is the rate of checks of one key.
type keyRate struct {
	counts  [sources]uint64  // the key's counts in the sketches; 0 if a sketch does not have the key
	rates   [sources]float64 // smoothed rates, which are too low while age is small
	age     float64          // how long the key has had a rate, in units of smoothTime
	current bool             // a sketch has the key
}

// NewHotKeys returns an empty HotKeys.
func NewHotKeys() *HotKeys {
	return &HotKeys{leased: bucket.NewTop(), denied: bucket.NewTop(), keys: map[string]*keyRate{}}
}

// AddLeased counts SampleEvery checks of key that leases allowed.
func (t *HotKeys) AddLeased(key string) { t.leased.Add(key, SampleEvery) }

// AddDenied counts SampleEvery checks of key that cached denials denied.
func (t *HotKeys) AddDenied(key string) { t.denied.Add(key, SampleEvery) }

// Update computes the rates from the growth of the counts, once a second. The argument held is the store of the keys that this
// node holds.
func (t *HotKeys) Update(now bucket.Instant, held *bucket.Store) {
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
	for source, list := range [sources][]bucket.Hot{held.Top(maxHotKeys), t.leased.List(maxHotKeys), t.denied.List(maxHotKeys)} {
		for _, h := range list {
			k := t.keys[h.Key]
			if k == nil {
				if len(t.keys) >= maxHotKeys || bucket.IsBookkeeping(h.Key) {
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
		share := 1 - math.Exp(-max(k.age, 0.05)) // the part of a steady rate that a smoothed rate has reached at this age
		if rate := k.total() / share; rate >= 0.005 {
			keys = append(keys, HotKey{key, rate, k.rates[fromLeases] / share, k.rates[fromDenials] / share})
		}
	}
	slices.SortFunc(keys, func(a, b HotKey) int { return cmp.Or(cmp.Compare(b.Rate, a.Rate), cmp.Compare(a.Key, b.Key)) })
	return keys[:min(len(keys), max(limit, 0))]
}
