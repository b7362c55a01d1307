package bucket

import (
	"hash/maphash"
	"math/bits"
)

// A table is the hash table of a Store: it maps partitions to shards, and finds records. It uses no other part. Its fields never
// change, and each shard has its own lock.
type table struct {
	seed   maphash.Seed
	parts  int
	width  int // number of bits for a partition's number in its shard
	shards []shard
}

// manyShards is the usual number of shards. There are more shards only if there are more than 16 times as many
// partitions, or if a shard would otherwise have more than shardKeys keys. With more shards, calls wait less often
// for a lock. With fewer, more of the processor's cache is left for buckets.
//
// When a shard of shardKeys keys grows, its checks are blocked for a fifth of a millisecond: see BenchmarkGrow.
const (
	manyShards = 1024
	shardKeys  = 1 << 14
)

// widthFor returns the number of bits for a partition's number in its shard.
func widthFor(partitions, maxKeys int) int {
	few := bits.Len(uint(partitions-1) / manyShards)                 // the width for at most manyShards shards
	many := bits.Len(uint(partitions / (1 + (maxKeys-1)/shardKeys))) // 1 more than the width for at most shardKeys keys in each shard
	return min(maxWidth, few, max(many-1, 0))
}

// hasPartition reports whether the number part is in range.
func (t *table) hasPartition(part int) bool { return uint(part) < uint(t.parts) }

// shardIndex returns the index of the shard of partition part.
func (t *table) shardIndex(part int) int { return part >> t.width }

// shardOf returns the shard of partition part.
func (t *table) shardOf(part int) *shard { return &t.shards[t.shardIndex(part)] }

// numberOf returns the number that partition part has in its shard.
func (t *table) numberOf(part int) uint32 { return uint32(part) & (1<<t.width - 1) }

// partitionOf returns the partition of r, in shard i.
func (t *table) partitionOf(i int, r *record) int { return i<<t.width | int(numberIn(r.tag, t.width)) }

// tagFor returns the tag of key, in partition part, in the index of its shard.
func (t *table) tagFor(part int, key string) uint32 {
	if isClosing(key) {
		return t.requestTag(part, key[closingHead:])
	}
	return t.requestTag(part, stemOrKey(key))
}

// requestTag is tagFor for the key of a request, which may be invalid. It does not lead to parked records.
func (t *table) requestTag(part int, key string) uint32 {
	return tagOf(t.numberOf(part), t.width, maphash.String(t.seed, key))
}

// eachShard calls the function do for each shard, with the shard's lock held.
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

// shardKey returns the shardKey of r. It is valid as long as r.
func (t *table) shardKey(r *record) shardKey { return shardKey{numberIn(r.tag, t.width), r.key()} }

// find returns the record of key in partition part, or nil. The caller has locked the shard.
func (t *table) find(part int, key string) *record {
	return t.shardOf(part).find(t.tagFor(part, key), key)
}

// isFrozen reports whether partition part is not held here. The caller has locked the shard.
func (t *table) isFrozen(part int) bool { return t.shardOf(part).isFrozen(t.numberOf(part)) }

// parkedOf returns the parked records of a key in partition part. The argument tag is the key's tag. The caller has locked
// the shard.
func (t *table) parkedOf(part int, tag uint32, key string) []*record {
	return t.attachedTo(part, tag, key, nil)
}

// attachedTo is parkedOf, and adds those closing records of the key that the function selects. It may be nil.
func (t *table) attachedTo(part int, tag uint32, key string, selects func(closing *record) bool) (parked []*record) {
	sh, stem := t.shardOf(part), stemOf(key)
	if len(sh.index) == 0 {
		return nil
	}
	if len(stem) != len(key) {
		tag = t.tagFor(part, stem)
	}
	for i := startOf(tag, len(sh.index)); sh.index[i].tag != 0; {
		if e := sh.index[i]; e.tag == tag {
			if r := sh.record(e.at); isParked(r.key()) && r.key()[parkedHead:] == stem {
				parked = append(parked, r)
			} else if selects != nil && isClosing(r.key()) && r.key()[closingHead:] == key && selects(r) {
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
