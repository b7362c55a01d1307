package store

import (
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"math"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"pgregory.net/rapid"
)

func (sh *shard) checkInvariants() error {
	var err error
	used, dead := 0, 0
	sh.each(func(r *record) {
		used++
		if got := sh.find(r.entryTag(), r.key()); got != r {
			err = fmt.Errorf("record of %q: find = %v", r.key(), got)
		}
	})
	for i, e := range sh.index {
		if e.tag == 0 {
			dead++
		} else if got := sh.record(e.at).entryTag(); got != e.tag {
			err = fmt.Errorf("entry %d: tag %x, of its record %x", i, e.tag, got)
		}
	}
	switch {
	case err != nil:
		return err
	case used != int(sh.used) || used != len(sh.index)-dead:
		return fmt.Errorf("%d records, %d entries in use, used is %d", used, len(sh.index)-dead, sh.used)
	case used*2 > len(sh.index):
		return fmt.Errorf("%d of %d entries are in use", used, len(sh.index))
	}
	return nil
}

// checkInvariants requires an idle Store.
func (s *Store) checkInvariants() error {
	quotas := int64(0)
	keys, refs, of := 0, make(map[planNumber]int64), make(map[limitID]int64)
	for i := range s.table.shards {
		sh := &s.table.shards[i]
		if err := sh.checkInvariants(); err != nil {
			return fmt.Errorf("shard %d: %w", i, err)
		}
		if err := s.checkChangeList(i); err != nil {
			return fmt.Errorf("shard %d: %w", i, err)
		}
		keys += int(sh.used)
		sh.each(func(r *record) {
			refs[r.plan()] += keyRef
			of[s.capacity.limitIDOf(r.plan(), r.key())]++
			if isQuota(s.plans.at(r.plan()).Limit(), r.key()) {
				quotas++
			}
		})
	}
	if got := s.capacity.quotas.Load(); got != quotas {
		return fmt.Errorf("%d quotas in shards, %d counted", quotas, got)
	}
	for id, want := range of {
		if got := s.capacity.keysOf(id); got < want {
			return fmt.Errorf("%d keys of limit %v are counted, want %d", got, id, want)
		}
	}
	for row := range s.capacity.perLimit {
		sum := 0
		for i := range s.capacity.perLimit[row] {
			sum += int(s.capacity.perLimit[row][i].Load())
		}
		if sum != keys {
			return fmt.Errorf("%d keys in shards, %d in row %d of the sketch", keys, sum, row)
		}
	}
	most := s.capacity.maxKeys + s.capacity.internal.Load()
	if s.capacity.keepQuotas {
		most += max(s.capacity.quotas.Load()-s.capacity.maxQuotas(), 0)
	}
	if got := int(s.capacity.keys.Load()); got != keys || got > int(most) {
		return fmt.Errorf("%d keys in shards, %d counted, %d are the most", keys, got, s.capacity.maxKeys)
	}
	for id := range s.overflow.buckets {
		refs[id.plan]++
	}
	return s.plans.checkInvariants(refs)
}

// checkChangeList verifies that each changed record is listed once, and that all other entries are dead.
func (s *Store) checkChangeList(i int) error {
	sh, times := &s.table.shards[i], make(map[uint32]int)
	if all := s.reservations.byShard[i]; (!s.tracker.mayHaveChanges.Load() || !s.tracker.changedShards.has(i)) &&
		(len(s.tracker.changed[i]) > 0 || all != nil && len(all.changed) > 0) {
		return errors.New("it lists changes that Changes would not look for")
	}
	for _, at := range s.tracker.changed[i] {
		times[at]++
		if times[at] > 1 {
			return fmt.Errorf("offset %d is listed twice", at)
		}
	}
	var err error
	sh.each(func(r *record) {
		if marked := r.bits&changed != 0; marked != (times[sh.offsetOf(r)] == 1) || r.bits&lowered != 0 && !marked {
			err = fmt.Errorf("record of %q: marks %x, listed %d times", r.key(), r.bits&^(maxPlans-1), times[sh.offsetOf(r)])
		}
		delete(times, sh.offsetOf(r))
	})
	for at := range times {
		if sh.record(at).tag != 0 {
			return fmt.Errorf("offset %d is listed and no record", at)
		}
	}
	return err
}

func TestShardMatchesMapModel(t *testing.T) {
	checkMany(t, 5, func(t *rapid.T) {
		type name struct {
			part uint32
			key  string
		}
		var sh shard
		want := make(map[name]planNumber)
		width := rapid.IntRange(0, maxWidth).Draw(t, "width")
		keys := rapid.SampledFrom([]string{"nine byte", "a", "b", "c", "ab", "d", "e", "f", "g", "h", "i", "k", "l", "m", "a longer one"})
		hashes := rapid.SampledFrom([]uint64{0, 1 << 32, 1 << 63, math.MaxUint64})
		few := hashes.Draw(t, "few") // most keys have this hash
		tag := func(n name) uint32 {
			if len(n.key) == 1 && n.key < "f" {
				return tagOf(n.part, width, few)
			}
			return tagOf(n.part, width, uint64(crc32.ChecksumIEEE([]byte(n.key)))<<32)
		}
		draw := func(t *rapid.T) name {
			return name{rapid.SampledFrom([]uint32{0, 1, 1<<width - 1}).Draw(t, "part") & (1<<width - 1), keys.Draw(t, "key")}
		}
		t.Repeat(map[string]func(*rapid.T){
			"add": func(t *rapid.T) {
				n := draw(t)
				if _, ok := want[n]; !ok {
					plan := planNumber(len(want))
					if r := sh.add(tag(n), n.key, plan); r.bucket != (bucket.Bucket{}) {
						t.Fatalf("add(%v) = %+v, want a full bucket", n, r)
					}
					sh.find(tag(n), n.key).bucket = chargedBucket(int64(plan) + 1)
					want[n] = plan
				}
			},
			"remove": func(t *rapid.T) {
				n := draw(t)
				if r := sh.find(tag(n), n.key); r != nil {
					sh.remove(r)
					delete(want, n)
				}
			},
			"rebuild": func(t *rapid.T) {
				gone := draw(t)
				sh.rebuild(rapid.IntRange(0, 100).Draw(t, "size"), func(r *record) bool { return r.key() != gone.key })
				maps.DeleteFunc(want, func(n name, _ planNumber) bool { return n.key == gone.key })
			},
			"": func(t *rapid.T) {
				if err := sh.checkInvariants(); err != nil {
					t.Fatal(err)
				}
				of := make(map[uint32]int)
				for n, plan := range want {
					r := sh.find(tag(n), n.key)
					if r == nil || r.plan() != plan || r.bucket.Debt() != int64(plan)+1 {
						t.Fatalf("find(%v) = %+v, want plan %d", n, r, plan)
					}
					of[n.part]++
				}
				for part := range uint32(1) << width {
					if got := len(sh.recordsOf(part, width)); got != of[part] {
						t.Fatalf("%d records of partition %d, want %d", got, part, of[part])
					}
				}
			},
		})
	})
}

func TestLogIsBounded(t *testing.T) {
	var sh shard
	key := func(i int) (uint32, string) {
		return tagOf(0, 0, uint64(i)*2654435761<<32), fmt.Sprintf("some key number %09d", i)
	}
	const live = 100
	for i := range 100_000 {
		tag, name := key(i)
		sh.add(tag, name, 0)
		if i >= live {
			sh.remove(sh.find(key(i - live)))
		}
	}
	if err := sh.checkInvariants(); err != nil {
		t.Fatal(err)
	}
	if got, want := cap(sh.log), 3*sh.liveWords(); got > want {
		t.Errorf("a log of %d words for %d, want at most %d", got, sh.liveWords(), want)
	}
	if got := len(sh.index); got > 4*live {
		t.Errorf("%d entries for %d keys", got, live)
	}
}

func TestPartitionsInOneShardAreIsolated(t *testing.T) {
	for _, parts := range []int{1, 2, 1000, 1024, 1025, 3000, 16384, 65535, 65536} {
		s := storeOf(t, Config{Partitions: parts})
		if got := len(s.table.shards); got < min(parts, defaultShards/2) || got > max(2*defaultShards-1, parts>>maxWidth+1) {
			t.Errorf("%d partitions have %d shards", parts, got)
		}
		for _, part := range []int{0, 1 % parts, parts / 2, parts - 1} {
			for i := range 5 {
				r := &bucket.Request{Key: fmt.Sprint("key ", i), Limit: bucket.Limit{Burst: 9}, Cost: int64(1 + part%7)}
				if _, err := s.Take(0, part, r); err != nil {
					t.Fatal(err)
				}
			}
		}
		s.Freeze(parts - 1)
		if got := s.Held(0); got != (parts > 1) {
			t.Errorf("of %d partitions, after the last was frozen the first is held: %v", parts, got)
		}
		for _, part := range []int{0, 1 % parts, parts / 2, parts - 1} {
			states := s.Export(0, part)
			if len(states) != 5 || s.Held(part) != (part != parts-1) {
				t.Errorf("of %d partitions, %d has %+v and is held: %v", parts, part, states, s.Held(part))
			}
		}
		s.Drop(parts / 2)
		if parts > 2 && (len(s.Export(0, parts/2)) != 0 || len(s.Export(0, 1)) != 5) {
			t.Errorf("of %d partitions, Drop(%d) left %v and %v", parts, parts/2, s.Export(0, parts/2), s.Export(0, 1))
		}
		if err := s.checkInvariants(); err != nil {
			t.Error(err)
		}
	}
}

func TestIndexSize(t *testing.T) {
	for keys := range 100_000 {
		n := indexSize(keys)
		if n < minIndexSize || n < 2*keys || n > minIndexSize && n > 3*keys+1 {
			t.Fatalf("indexSize(%d) = %d", keys, n)
		}
	}
}

func TestShardCountGrowsWithMaxKeys(t *testing.T) {
	for _, c := range []struct{ keys, parts, most int }{
		{10_000_000, 16384, shardKeys},
		{100_000_000, 16384, shardKeys},
		{100_000_000, 1024, 100_000_000/1024 + 1}, // there are no more shards than partitions
		{1_000_000_000, 65536, 1_000_000_000/65536 + 1},
	} {
		s := storeOf(t, Config{Partitions: c.parts, MaxKeys: c.keys})
		if got := c.keys / len(s.table.shards); got > c.most {
			t.Errorf("%d keys of %d partitions are %d in a shard, want at most %d", c.keys, c.parts, got, c.most)
		}
	}
}

func chargedBucket(units int64) (b bucket.Bucket) {
	p, err := bucket.NewPlan(bucket.Limit{Burst: 1}, time.Time{})
	if err != nil {
		panic(err)
	}
	b.Charge(0, p, units)
	return b
}
