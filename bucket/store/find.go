package store

import (
	"cmp"
	"context"
	"math"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
)

// This file lists and inspects keys without charging them. It skips frozen partitions, which are
// not served here.
//
// A key may own parked records, which keep its debt under quotas and windows that it has switched
// away from (parked.go). They are listed under that key, their owner.

// A Pattern selects keys that consist of parts. Each part is a length, a separator byte (its mark)
// and a text: see package keyparts.
type Pattern struct {
	// Prefix begins the key. It ends where a part ends.
	Prefix string `json:"prefix"`

	// Texts must each be the text of a part after the prefix, in any order.
	Texts []string `json:"texts,omitempty"`
}

// Matches reports whether p selects key.
func (p *Pattern) Matches(key string) bool {
	parts, ok := strings.CutPrefix(key, p.Prefix)
	for i := 0; ok && i < len(p.Texts); i++ {
		ok = hasPart(parts, p.Texts[i])
	}
	return ok
}

func hasPart(parts, want string) bool {
	for {
		_, text, rest, ok := keyparts.Cut(parts)
		if !ok || text == want {
			return ok
		}
		parts = rest
	}
}

// A Match is a key that has a bucket or slots.
type Match struct {
	Key   string       `json:"key"`
	Limit bucket.Limit `json:"limit"` // the one under which it was last used
	Used  float64      `json:"used"`  // consumed fraction of the limit; above 1 if overdrawn

	Banned bool `json:"banned,omitempty"` // whether the key is banned or blocked
}

func (m *Match) rank() float64 {
	if m.Banned {
		return math.Inf(1)
	}
	return m.Used
}

// Matches are the keys that one Pattern selects.
type Matches struct {
	Count int     `json:"count"`          // of all keys
	Keys  []Match `json:"keys,omitempty"` // banned keys first, and then those with the largest share used
}

// Keep sorts m.Keys, and keeps at most the given number.
func (m *Matches) Keep(most int) {
	slices.SortFunc(m.Keys, func(a, b Match) int { return cmp.Or(cmp.Compare(b.rank(), a.rank()), cmp.Compare(a.Key, b.Key)) })
	m.Keys = m.Keys[:min(len(m.Keys), most)]
}

// Find returns the matches of each pattern, with Keys limited to the count most. It searches locally
// held partitions until ctx ends, and sets their bits in searched, where the lowest bit of the first
// byte is partition 0.
//
// Find reads all keys, locking one shard at a time, and changes nothing.
func (s *Store) Find(ctx context.Context, now bucket.Instant, patterns []Pattern, most int) (_ []Matches, searched []byte) {
	f := finder{s: s, now: now, most: max(most, 1), byFirstPart: map[string][]*selection{}, searched: make([]byte, (s.table.parts+7)/8)}
	selections := make([]selection, len(patterns))
	for i, p := range patterns {
		first := firstPart(p.Prefix)
		selections[i] = selection{Pattern: p, floor: -1}
		f.byFirstPart[first] = append(f.byFirstPart[first], &selections[i])
	}
	for i := 0; i < len(s.table.shards) && ctx.Err() == nil; i++ {
		if f.searchShard(i) > 0 {
			f.trimSelections(selections)
			runtime.Gosched() // yield to checks
		}
	}
	all := make([]Matches, len(selections))
	for i := range selections {
		all[i] = selections[i].found
		all[i].Keep(max(most, 0))
	}
	return all, f.searched
}

// firstPart returns the first part of key with its length and its mark, or "".
func firstPart(key string) string {
	_, _, rest, _ := keyparts.Cut(key)
	return key[:len(key)-len(rest)]
}

// A finder is one call of Find.
type finder struct {
	s           *Store
	now         bucket.Instant
	most        int
	byFirstPart map[string][]*selection
	searched    []byte
}

// A selection collects the matches of one pattern.
type selection struct {
	Pattern
	found Matches
	floor float64 // the rank that a new key must exceed
}

// searchShard returns the shard's record count.
func (f *finder) searchShard(i int) uint32 {
	s, sh := f.s, &f.s.table.shards[i]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for part := i << s.table.width; part < min((i+1)<<s.table.width, s.table.parts); part++ {
		if !sh.isFrozen(s.table.numberOf(part)) {
			f.searched[part/8] |= 1 << (part % 8)
		}
	}
	sh.each(func(r *record) {
		if sh.isFrozen(tagPartition(r.tag, s.table.width)) {
			return
		}
		if rule := kindOf(r.key()).rules().list; rule == listByKey || rule == listByOwner && s.representsOwner(f.now, i, r) {
			if s.extras.hasHistory(i, r) {
				s.extras.refresh(f.now, i, r)
			}
			f.offer(ownerOf(r.key()), s.plans.at(r.plan()), r.bucket, s.extras.isBanned(i, r))
		}
	})
	s.reservations.eachKeyWithSlots(f.now, i, func(key string, plan *bucket.Plan, b bucket.Bucket) { f.offer(key, plan, b, false) })
	return sh.used
}

// offer adds a copy of key to the selections that it matches.
func (f *finder) offer(key string, plan *bucket.Plan, b bucket.Bucket, isBanned bool) {
	for _, one := range f.byFirstPart[firstPart(key)] {
		if !one.Matches(key) {
			continue
		}
		one.found.Count++
		if m := (Match{Used: plan.Share(b.Owed(f.now, plan)), Banned: isBanned}); m.rank() > one.floor {
			m.Key, m.Limit = strings.Clone(key), plan.Limit()
			one.found.Keys = append(one.found.Keys, m)
		}
	}
}

// trimSelections drops the keys that cannot be among the emptiest.
func (f *finder) trimSelections(all []selection) {
	for i := range all {
		if one := &all[i]; len(one.found.Keys) >= 2*f.most {
			one.found.Keep(f.most)
			one.floor = one.found.Keys[f.most-1].rank()
		}
	}
}

// A Level describes a key's bucket under a limit, in tokens or slots.
type Level struct {
	Spent    int64         `json:"spent"`    // includes leased tokens; may exceed the burst
	Reserved int64         `json:"reserved"` // by running requests; not included in Spent
	Left     int64         `json:"left"`
	Full     time.Duration `json:"full_ns"` // time until an idle bucket is full, or Never; 0 for slots

	// Unknown means that part of this period's spend, or a ban, may be missing after a failover:
	// see SetUnknown.
	Unknown bool `json:"unknown,omitempty"`

	// Penalty is the key's ban, and its count of recent bans. During a ban, Left is 0.
	Penalty Penalty `json:"penalty,omitzero"`
}

// Level returns what the next request for key would find under l, whatever its previous limit. It
// changes nothing. It returns ErrMoved if the partition is not held here, ErrKey for an internal
// record, and Take's errors about l.
func (s *Store) Level(now bucket.Instant, part int, key string, l bucket.Limit) (Level, error) {
	if !s.table.hasPartition(part) {
		return Level{}, ErrMoved
	}
	if hasMarker(key) {
		return Level{}, bucket.CheckKey(key)
	}
	if l.Window == bucket.DenyAll {
		return Level{}, l.Validate()
	}
	number, err := s.plans.acquire(l)
	if err != nil {
		return Level{}, err
	}
	defer s.plans.release(number)
	i, sh, plan := s.table.shardIndex(part), s.table.shardOf(part), s.plans.at(number)
	isUnknown := lacksSpend(s, part)
	since, _ := s.Cold(part)
	isUnknown = isUnknown && isStillMissed(now, since, plan)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if sh.isFrozen(s.table.numberOf(part)) {
		return Level{}, ErrMoved
	}
	now = max(now, s.minTime[i])
	k, r := s.reservations.ofKey(now, part, key), s.table.find(part, key)
	switch {
	case plan.HasSlots() && k != nil:
		return Level{Reserved: k.slots, Left: max(l.Burst-k.slots, 0)}, nil
	case plan.HasSlots():
		return Level{Left: l.Burst}, nil
	}
	var b bucket.Bucket
	if r != nil {
		s.extras.refresh(now, i, r)
		b, _ = s.extras.bucketUnder(now, i, r, number)
	}
	reserved := k.returnableTokens(&s.plans)
	if p := s.findParked(now, part, s.table.tagFor(part, key), key, number); p != nil {
		b, reserved = s.resumedBucket(now, part, key, p, b), s.reservations.resumedTokens(now, part, key, p)
	}
	missing, d := int64(plan.TokensUp(b.Owed(now, plan))), s.extras.probe(now, i, r, plan, b, 0)
	reserved = min(reserved, missing)
	return Level{
		Spent: missing - reserved, Reserved: reserved, Left: d.Remaining, Full: d.ResetAfter, Unknown: isUnknown,
		Penalty: s.extras.penaltyOf(i, r).export(now),
	}, nil
}
