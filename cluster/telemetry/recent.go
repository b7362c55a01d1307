package telemetry

import (
	"hash/maphash"
	"sync"
)

// recentShards is the number of locks of a recent.
const recentShards = 128

// A recent is a bounded map that keeps the values that were updated last. Its keys are hashes from hashOf. The zero value is
// empty, and the methods are safe for concurrent use.
type recent[V any] struct {
	once   sync.Once
	seed   maphash.Seed
	shards [recentShards]recentShard[V]
}

// A recentShard has two generations of values. When the young one is full, it replaces the old one.
type recentShard[V any] struct {
	mu         sync.Mutex
	young, old map[uint64]V // no key is in both; guarded by mu
}

// hashOf returns the key of r that stands for k. The seed is secret, so nobody can choose a k that collides with another.
func hashOf[V any, K comparable](r *recent[V], k K) uint64 {
	r.once.Do(func() { r.seed = maphash.MakeSeed() })
	return maphash.Comparable(r.seed, k)
}

// update replaces the value of key, or the zero value, by the result of change. A generation of a shard has at most perShard values.
func (r *recent[V]) update(key uint64, perShard int, change func(V) V) {
	sh := &r.shards[key%recentShards]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	v, isYoung := sh.young[key]
	if !isYoung {
		v = sh.old[key]
		delete(sh.old, key)
		if sh.young == nil || len(sh.young) >= perShard {
			sh.young, sh.old = map[uint64]V{}, sh.young
		}
	}
	sh.young[key] = change(v)
}

// get returns the value of key.
func (r *recent[V]) get(key uint64) (v V, ok bool) {
	sh := &r.shards[key%recentShards]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if v, ok = sh.young[key]; !ok {
		v, ok = sh.old[key]
	}
	return v, ok
}

// each calls visit with every value, while the value's shard is locked.
func (r *recent[V]) each(visit func(V)) {
	for i := range r.shards {
		r.shards[i].each(visit)
	}
}

func (sh *recentShard[V]) each(visit func(V)) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for _, generation := range [...]map[uint64]V{sh.young, sh.old} {
		for _, v := range generation {
			visit(v)
		}
	}
}
