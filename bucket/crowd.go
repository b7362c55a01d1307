package bucket

import (
	"fmt"
	"hash/maphash"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/noriahq/noria/bucket/limit"
)

// crowds are buckets that several keys share. A new key gets no bucket of its own if its limit has
// StoreConfig.LimitKeys keys already.
//
// Shared buckets belong to no partition. Each node has shared buckets of its own, and loses them when it exits.
type crowds struct {
	mu      sync.Mutex
	buckets map[family]*limit.Bucket // at most maxCrowds; each holds a reference to its plan; guarded by mu

	shared atomic.Uint64 // counts decisions by these buckets
}

// maxCrowds is the maximum number of shared buckets. More are needed only if callers make up names of limits.
const maxCrowds = 1 << 13

// isCrowded reports whether the key of item i, which has no bucket, must share one. It counts the earlier items of the
// group that will get a bucket, but not the keys of concurrent calls.
func (g *group) isCrowded(i int) bool {
	most := g.s.limitKeys
	if most == 0 || g.checked == 0 {
		return false
	}
	item := &g.items[i]
	if g.s.plans.at(item.plan).HasSlots() || IsBookkeeping(item.Request.Key) {
		return false
	}
	its := g.family(i)
	keys := g.s.keysOf(its)
	if keys+int64(len(g.work)) < most {
		return false
	}
	for w := range g.work {
		if o := &g.work[w]; o.record == nil && !o.shared && g.family(o.item) == its {
			keys++
		}
	}
	return keys >= most
}

// family returns the family of item i's key.
func (g *group) family(i int) family { return g.s.familyOf(g.items[i].plan, g.items[i].Request.Key) }

// shareBucket returns the index in g.work of the bucket that item i shares with other keys. It adds the entry if there
// is none.
func (g *group) shareBucket(i int) (int, error) {
	item := &g.items[i]
	if item.Request.Reserve > 0 {
		return 0, fmt.Errorf("%w: limit %q has %d keys; additional keys share a bucket and cannot reserve", ErrFull, item.Request.Limit, g.s.limitKeys)
	}
	its := g.family(i)
	for w := range g.work {
		if g.work[w].shared && g.family(g.work[w].item) == its {
			return w, nil
		}
	}
	g.lockCrowds()
	w := work{item: i, shared: true}
	if b := g.s.crowds.buckets[its]; b != nil {
		w.before = *b
	} else if len(g.s.crowds.buckets) >= maxCrowds {
		return 0, fmt.Errorf("%w: %d limits have more than %d keys", ErrFull, maxCrowds, g.s.limitKeys)
	}
	w.bucket = w.before
	g.work = append(g.work, w)
	return len(g.work) - 1, nil
}

// lockCrowds locks the shared buckets until unlockShards. It must be called after all shards are locked.
func (g *group) lockCrowds() {
	if !g.sharing {
		g.s.crowds.mu.Lock()
		g.sharing = true
	}
}

// writeShared stores the shared bucket of w, if an item asked for tokens.
func (g *group) writeShared(w *work) {
	cs, its := &g.s.crowds, g.family(w.item)
	cs.shared.Add(1)
	b := cs.buckets[its]
	if b == nil {
		if w.bucket == (limit.Bucket{}) {
			return
		}
		if cs.buckets == nil {
			cs.buckets = map[family]*limit.Bucket{}
		}
		b = new(limit.Bucket)
		cs.buckets[its] = b
		g.s.plans.retain(its.plan)
	}
	*b = w.bucket
}

// sweepCrowds drops shared buckets that are full.
func (s *Store) sweepCrowds(now Instant) {
	cs := &s.crowds
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for its, b := range cs.buckets {
		if b.Full(now, s.plans.at(its.plan)) {
			delete(cs.buckets, its)
			s.plans.release(its.plan)
		}
	}
}

// A family is the set of keys of one limit: they have the same plan, and begin with the same name. Limits with equal
// rates and bursts have the same plan, so only the names distinguish their keys.
type family struct {
	plan planNumber
	cell [familyRows]uint16 // cells of this family in families
}

const (
	familyRows  = 2
	familyCells = 1 << 13
)

// families counts the keys of each family, in a fixed amount of memory (a count-min sketch). Each row counts each key
// in one cell, and the result is the smallest cell of the family. It is too high only if the family shares both cells
// with others. For two families, that has a chance of one in 67 million.
type families [familyRows][familyCells]atomic.Int64

func (ks *families) add(k family, keys int64) {
	for row := range ks {
		ks[row][k.cell[row]].Add(keys)
	}
}

func (ks *families) count(k family) int64 {
	least := ks[0][k.cell[0]].Load()
	for row := 1; row < familyRows; row++ {
		least = min(least, ks[row][k.cell[row]].Load())
	}
	return least
}

// keysOf returns the number of keys of a family. It is exact if no other family has the same plan, even if there are
// so many plans that all cells are shared.
func (s *Store) keysOf(its family) int64 { return min(s.families.count(its), s.plans.keys(its.plan)) }

// familyOf returns the family of key under the plan with that number.
func (s *Store) familyOf(plan planNumber, key string) family {
	h := s.hashName(stemOrKey(key)) ^ uint64(plan)*0x9E3779B97F4A7C15
	return family{plan, [familyRows]uint16{uint16(h >> 51), uint16(h >> 38 % familyCells)}}
}

// countKey counts a record of key under the plan with that number, and takes a reference to the plan.
func (s *Store) countKey(plan planNumber, key string) {
	s.plans.refs(plan).Add(keyRef)
	s.families.add(s.familyOf(plan, key), 1)
	s.countQuota(plan, key, 1)
}

// uncountKey undoes countKey.
func (s *Store) uncountKey(plan planNumber, key string) {
	s.families.add(s.familyOf(plan, key), -1)
	s.countQuota(plan, key, -1)
	s.plans.releaseRefs(plan, keyRef)
}

// The keys of transport/rls and transport/gubernator begin with these names.
const (
	envoyKeys      = "rls"
	gubernatorKeys = "gubernator/"
)

// gubernatorNames is the number of groups into which the limit names from Gubernator clients are hashed. Without
// groups, clients could make up any number of names.
const gubernatorNames = 256

// hashName returns a hash of the name of key's limit. Keys that are built by transport/middleware.Key and
// bucket/policy consist of parts, and the first part is the name. Other keys have no name, and the hash is 0.
func (s *Store) hashName(key string) uint64 {
	if isInternal(key) { // a share has the limit of its quota, and must not count among the keys without a name
		return maphash.Comparable(s.seed, internalMark)
	}
	if rest, ok := strings.CutPrefix(key, gubernatorKeys); ok {
		_, rest, _ = strings.Cut(rest, "/") // after the algorithm
		name, _, _ := cutPart(rest)
		return maphash.Comparable(s.seed, hashGroup(name))
	}
	if rest, ok := strings.CutPrefix(key, envoyKeys); ok {
		return s.hashDescriptor(rest)
	}
	name, mark, rest := cutPart(key)
	if mark != ':' && mark != '#' {
		return 0
	}
	for rest != "" {
		if _, mark, rest = cutPart(rest); mark == 0 {
			return 0
		}
	}
	return maphash.String(s.seed, name)
}

// hashGroup returns the group of a name from a Gubernator client: its FNV-1a hash, reduced to gubernatorNames. The
// result is the same in every process.
func hashGroup(name string) uint32 {
	h := uint32(2166136261)
	for i := range len(name) {
		h = (h ^ uint32(name[i])) * 16777619
	}
	return (h ^ h>>16) % gubernatorNames
}

// hashDescriptor returns a hash of those parts of an Envoy descriptor that come from configurations: the domain, the
// keys, and values that stand for all matches of a pattern. Clients may choose the other values.
func (s *Store) hashDescriptor(parts string) (h uint64) {
	domain, mark, rest := cutPart(parts)
	h = maphash.String(s.seed, domain)
	for isValue := false; mark != 0; {
		var part string
		part, mark, rest = cutPart(rest)
		if !isValue || mark == '*' {
			h = h*31 + maphash.String(s.seed, part)
		}
		isValue = !isValue && mark != '/' // a slash begins a unit, which has no value
	}
	return h
}

// cutPart returns the first part of key, the part's mark, and the rest of key. A part is either a length, a mark and
// that many bytes, or # and a hash. The mark is 0 if key does not begin with a part.
func cutPart(key string) (part string, mark byte, rest string) {
	const hash = 43 // bytes of a SHA-256 in base64
	if len(key) > hash && key[0] == '#' {
		return key[:1+hash], '#', key[1+hash:]
	}
	length, digits := 0, 0
	for ; digits < len(key) && digits < 3 && '0' <= key[digits] && key[digits] <= '9'; digits++ {
		length = 10*length + int(key[digits]-'0')
	}
	end := digits + 1 + length
	if digits == 0 || end > len(key) || strings.IndexByte(":#@-!/*", key[digits]) < 0 {
		return "", 0, key
	}
	return key[:end], key[digits], key[end:]
}
