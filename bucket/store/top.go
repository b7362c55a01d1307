package store

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
)

// Hot is a key with many recent requests.
type Hot struct {
	Key string

	// Takes is an estimate of its number of requests. Recent requests have more weight.
	Takes uint64
}

// sampleEvery is the sampling interval in takes. At 64, counting averages 2 ns per take.
const sampleEvery = 64

// sample returns the current take's weight, usually 0.
func (sh *shard) sample() uint64 {
	sh.takes++
	switch {
	case sh.takes == 1:
		return 1
	case sh.takes%sampleEvery == 0:
		return sampleEvery
	}
	return 0
}

const topSize = 128

// A Top finds the hottest keys in constant memory, using Space-Saving (Metwally, Agrawal, El
// Abbadi, ICDT 2005) with random admission (Ben Basat, Chen, Einziger, Friedman, ANCS 2017), so
// one-off keys rarely displace others. It is safe for concurrent use.
type Top struct {
	mu      sync.Mutex
	indexes map[string]int // index into hot; guarded by mu
	hot     []Hot          // in no order; guarded by mu
	least   int            // index of the key with the least count; guarded by mu
	total   uint64         // since the last halving; guarded by mu
}

// topHalf is the number of takes after which all counts are halved, so that old requests lose weight.
const topHalf = 1 << 22

// NewTop returns an empty Top.
func NewTop() *Top {
	return &Top{indexes: make(map[string]int, topSize), hot: make([]Hot, 0, topSize)}
}

// Add counts weight takes of key, without retaining the string. Under contention it drops the
// sample instead of waiting.
func (t *Top) Add(key string, weight uint64) {
	if !t.mu.TryLock() {
		return
	}
	defer t.mu.Unlock()
	t.total += weight
	if t.total >= topHalf {
		t.halve()
	}
	i, ok := t.indexes[key]
	switch {
	case ok:
		t.hot[i].Takes += weight
		if i == t.least {
			t.findLeast()
		}
	case len(t.hot) < topSize:
		t.hot = append(t.hot, Hot{})
		t.replace(len(t.hot)-1, key, weight)
	case rand.Uint64N(t.hot[t.least].Takes+weight) < weight:
		t.replace(t.least, key, weight)
	}
}

func (t *Top) replace(i int, key string, weight uint64) {
	delete(t.indexes, t.hot[i].Key)
	key = strings.Clone(key)
	t.hot[i] = Hot{Key: key, Takes: t.hot[i].Takes + weight}
	t.indexes[key] = i
	t.findLeast()
}

func (t *Top) findLeast() {
	t.least = 0
	for i := range t.hot {
		if t.hot[i].Takes < t.hot[t.least].Takes {
			t.least = i
		}
	}
}

func (t *Top) halve() {
	t.total = 0
	for i := range t.hot {
		t.hot[i].Takes /= 2
	}
}

// List returns up to n keys, the one with the most requests first.
func (t *Top) List(n int) []Hot {
	t.mu.Lock()
	hot := slices.Clone(t.hot)
	t.mu.Unlock()
	slices.SortFunc(hot, func(a, b Hot) int {
		return cmp.Or(cmp.Compare(b.Takes, a.Takes), cmp.Compare(a.Key, b.Key))
	})
	return hot[:min(max(n, 0), len(hot))]
}
