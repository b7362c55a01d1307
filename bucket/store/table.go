package store

import (
	"hash/maphash"
	"math/bits"
)

// A table is a Store's sharded hash table. Its fields are immutable, and each shard has its own lock.
type table struct {
	seed   maphash.Seed
	parts  int
	width  int // number of bits for a partition's number in its shard
	shards []shard
}

// defaultShards is exceeded only to stay within 16 partitions and shardKeys keys per shard. More
// shards reduce lock contention, but use more CPU cache. Growing a shard of shardKeys keys blocks
// it for 0.2 ms: see BenchmarkGrow.
const (
	defaultShards = 1024
	shardKeys     = 1 << 14
)

func widthFor(partitions, maxKeys int) int {
	few := bits.Len(uint(partitions-1) / defaultShards)              // the width for at most defaultShards shards
	many := bits.Len(uint(partitions / (1 + (maxKeys-1)/shardKeys))) // 1 more than the width for at most shardKeys keys in each shard
	return min(maxWidth, few, max(many-1, 0))
}

func (t *table) hasPartition(part int) bool { return uint(part) < uint(t.parts) }

func (t *table) shardIndex(part int) int { return part >> t.width }

func (t *table) shardOf(part int) *shard { return &t.shards[t.shardIndex(part)] }

// numberOf returns a partition's number within its shard.
func (t *table) numberOf(part int) uint32 { return uint32(part) & (1<<t.width - 1) }

func (t *table) partitionOf(i int, r *record) int {
	return i<<t.width | int(tagPartition(r.tag, t.width))
}

// tagFor returns key's index tag: see tagOf. A record with a key's debt under a former limit
// (parked) or in the last period (closing) has the tag of that key, its owner.
func (t *table) tagFor(part int, key string) uint32 { return t.requestTag(part, ownerOf(key)) }

// requestTag is tagFor for a request's key, which has no owner.
func (t *table) requestTag(part int, key string) uint32 {
	return tagOf(t.numberOf(part), t.width, maphash.String(t.seed, key))
}

// eachShard calls do under each shard's lock.
func (t *table) eachShard(do func(i int, sh *shard)) {
	for i := range t.shards {
		func() {
			sh := &t.shards[i]
			sh.mu.Lock()
			defer sh.mu.Unlock()
			do(i, sh)
		}()
	}
}

// A shardKey is a key and the number of its partition in the shard.
type shardKey struct {
	number uint32
	key    string
}

// shardKey is valid as long as r.
func (t *table) shardKey(r *record) shardKey { return shardKey{tagPartition(r.tag, t.width), r.key()} }

// find and the methods below require the shard lock.
func (t *table) find(part int, key string) *record {
	return t.shardOf(part).find(t.tagFor(part, key), key)
}

func (t *table) isFrozen(part int) bool { return t.shardOf(part).isFrozen(t.numberOf(part)) }

func (t *table) parkedOf(part int, tag uint32, key string) []*record {
	return t.attachedTo(part, tag, key, nil)
}

// attachedTo returns key's parked records (see parked.go). If selects is not nil, it adds the
// closing records (see closing.go) that selects accepts.
func (t *table) attachedTo(part int, tag uint32, key string, selects func(closing *record) bool) (parked []*record) {
	sh, stem := t.shardOf(part), stemOf(key)
	if len(sh.index) == 0 {
		return nil
	}
	if len(stem) != len(key) {
		tag = t.tagFor(part, stem)
	}
	for i := probeStart(tag, len(sh.index)); sh.index[i].tag != 0; {
		if e := sh.index[i]; e.tag == tag {
			if r := sh.record(e.at); hasOwner(r.key()) && withoutPeriod(r.key()) == stem {
				parked = append(parked, r)
			} else if selects != nil && kindOf(r.key()) == kindClosing && ownerOf(r.key()) == key && selects(r) {
				parked = append(parked, r)
			}
		}
		i++
		if i == len(sh.index) {
			i = 0
		}
	}
	return parked
}
