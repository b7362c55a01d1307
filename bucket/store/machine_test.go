package store

import (
	"errors"
	"fmt"
	"hash/maphash"
	"maps"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/internal/ideal"
	"pgregory.net/rapid"
)

func machineLimits() []bucket.Limit {
	return []bucket.Limit{
		{Tokens: 10, Per: time.Second, Burst: 20},
		{Tokens: 7, Per: 3 * time.Second, Burst: 5, Queue: 6},
		{Tokens: 1, Per: time.Hour, Burst: 3},
		{Burst: 15},
		{Burst: 8, Window: bucket.Fixed, Per: time.Minute},
		{Burst: 30, Window: bucket.Hour, Zone: "Europe/Berlin"},
	}
}

const machineParts = 3

// machineKeys returns keys, some of which have the same tag and so collide in every table.
func machineKeys(seed maphash.Seed) []string {
	keys := []string{"a", "b", "c", "a longer key", "ü", "\x00"}
	first := make(map[uint32]int)
	for i := 0; len(keys) < 10; i++ {
		tag := tagOf(0, 0, maphash.String(seed, fmt.Sprint("key ", i)))
		if j, ok := first[tag]; ok {
			keys = append(keys, fmt.Sprint("key ", j), fmt.Sprint("key ", i))
		}
		first[tag] = i
	}
	return keys
}

// A machine is a model-based test that drives two stores, which hand partitions back and forth, and
// a reference model.
type machine struct {
	keys    []string
	stores  [2]*Store
	holder  [machineParts]int
	offsets [2]bucket.Instant // offset of each store's clock
	ref     *reference
	now     bucket.Instant
	sweptAt bucket.Instant // the latest time at which full buckets may have been dropped

	holds        []machineHold
	holdModel    holdModel
	copies       []machineCopy
	lastChanges  map[string]*refBucket        // the last Change of each key since its holder took over
	unreplicated map[string]bool              // keys that requests have changed since then without a Change
	admitted     map[string][]ideal.Admission // admissions since the key was last reset or got another limit
	limits       map[string]bucket.Limit
	generations  map[string]int // counts those events
}

type machineHold struct {
	store int
	holds []Hold
}

type machineAdmission struct {
	key        string
	index      int
	generation int
}

type machineCopy struct {
	part   int
	states []State
}

func newMachine(t rapid.TB, seed maphash.Seed, keys []string) *machine {
	ref, err := newReference(machineLimits(), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	m := &machine{
		keys: keys, ref: ref, offsets: [2]bucket.Instant{0, bucket.Instant(5 * time.Hour)},
		admitted: make(map[string][]ideal.Admission), limits: make(map[string]bucket.Limit), generations: make(map[string]int),
		holdModel: newHoldModel(), lastChanges: make(map[string]*refBucket), unreplicated: make(map[string]bool),
	}
	for i := range m.stores {
		s, err := New(Config{Partitions: machineParts, idAge: time.Minute, Epoch: time.Unix(0, -int64(m.offsets[i]))})
		if err != nil {
			t.Fatal(err)
		}
		s.table.seed, s.table.width, s.table.shards = seed, 1, s.table.shards[:2] // two partitions share a shard
		s.tracker.changed = s.tracker.changed[:2]
		s.Track(true)
		m.stores[i] = s
	}
	for part := range machineParts {
		m.stores[1].Freeze(part)
	}
	return m
}

func partOf(key string) int { return len(ownerOf(key)) % machineParts }

// timeAt returns the machine's time on a store's clock. It is never before a time that the store has seen.
func (m *machine) timeAt(store int) bucket.Instant { return m.now + m.offsets[store] }

func (m *machine) request(t *rapid.T) *bucket.Request {
	r := &bucket.Request{
		Key:   rapid.SampledFrom(m.keys).Draw(t, "key"),
		Limit: rapid.SampledFrom(machineLimits()).Draw(t, "limit"),
	}
	if have, ok := m.limits[r.Key]; ok && rapid.IntRange(0, 3).Draw(t, "same") > 0 {
		r.Limit = have
	}
	r.Cost = rapid.Int64Range(0, r.Limit.Burst).Draw(t, "cost")
	r.ID = rapid.SampledFrom([]string{"", "", "", "id 1", "id 2"}).Draw(t, "id")
	r.ColdStart = rapid.SampledFrom([]bucket.ColdStart{bucket.Full, bucket.Empty}).Draw(t, "cold start")
	r.Durability = rapid.SampledFrom([]bucket.Durability{bucket.Async, bucket.Async, bucket.Async, bucket.Async, bucket.Sync, bucket.Ephemeral}).Draw(t, "durability")
	return r
}

// take compares the decisions of the holder and the reference.
func (m *machine) take(t *rapid.T, requests []*bucket.Request, hold bool) {
	store := m.holder[partOf(requests[0].Key)]
	s, now := m.stores[store], m.timeAt(store)
	items, moved := make([]Item, len(requests)), false
	known := len(requests) == 1 && !hold && requests[0].ID == "" && m.usesFastPath(requests[0])
	for i, r := range requests {
		items[i] = Item{Partition: partOf(r.Key), Request: r}
		moved = moved || m.holder[items[i].Partition] != store
		if !known {
			now = max(now, s.minTime[items[i].Partition>>s.table.width])
		}
	}
	m.syncWaivers(now, store, requests...)
	var holds []Hold
	var err error
	if len(requests) == 1 && !hold {
		items[0].Decision, err = s.Take(m.timeAt(store), items[0].Partition, requests[0])
	} else {
		holds, err = s.TakeAll(m.timeAt(store), items, hold)
	}
	got := make([]bucket.Decision, len(items))
	for i := range items {
		got[i] = items[i].Decision
	}
	if moved {
		if !errors.Is(err, ErrMoved) {
			t.Fatalf("%+v: error %v, want ErrMoved", requests, err)
		}
		return
	}
	before := maps.Clone(m.ref.ids)
	want, wantErr := m.ref.takeAll(now-m.offsets[store], requests)
	if err := compareDecisions(got, err, want, wantErr); err != nil {
		t.Fatalf("%+v at %d: %v", requests, m.now, err)
	}
	if err == nil {
		m.recordAdmission(now-m.offsets[store], before, store, requests, want, holds, hold)
		m.markUnreplicated(requests)
	}
}

// syncWaivers copies waivers to the reference.
func (m *machine) syncWaivers(now bucket.Instant, store int, requests ...*bucket.Request) {
	for _, r := range requests {
		s, part := m.stores[store], partOf(r.Key)
		delete(m.ref.waived, r.Key)
		if rec := find(s, part, r.Key); rec != nil {
			s.extras.refresh(now, part>>s.table.width, rec)
			m.ref.waived[r.Key] = s.extras.waiverOf(part>>s.table.width, rec).Units
		}
	}
}

func find(s *Store, part int, key string) *record {
	return s.table.find(part, key)
}

// usesFastPath reports whether r is decided at the caller's time, not clamped to Store.minTime.
func (m *machine) usesFastPath(r *bucket.Request) bool {
	s := m.stores[m.holder[partOf(r.Key)]]
	rec := find(s, partOf(r.Key), r.Key)
	return rec != nil && s.plans.at(rec.plan()).Limit() == r.Limit && !s.mayBeUnknown(r)
}

func (m *machine) recordAdmission(
	now bucket.Instant, ids map[idKey]refIDEntry, store int, requests []*bucket.Request, want []bucket.Decision, holds []Hold, hold bool,
) {
	for _, r := range requests {
		if m.limits[r.Key] != r.Limit && m.ref.buckets[r.Key] != nil && m.ref.buckets[r.Key].limit == r.Limit {
			m.forget(r.Key)
			m.limits[r.Key] = r.Limit
		}
	}
	if slices.ContainsFunc(want, func(d bucket.Decision) bool { return !d.Allowed }) {
		return
	}
	var notes []machineAdmission
	charged := make(map[idKey]bool)
	for i, r := range requests {
		k := idKey{partOf(r.Key), r.ID, r.Key}
		if old, ok := ids[k]; r.Cost == 0 || r.ID != "" && (charged[k] || ok && now.Sub(old.at) <= m.ref.idAge) {
			continue
		}
		charged[k] = true
		last := max(int64(now), m.ref.buckets[r.Key].ideal.Last)
		m.admitted[r.Key] = append(m.admitted[r.Key], ideal.Admission{At: max(last, int64(now)+int64(want[i].Delay)), Cost: r.Cost})
		notes = append(notes, machineAdmission{r.Key, len(m.admitted[r.Key]) - 1, m.generations[r.Key]})
	}
	m.holdModel.recordCheck(requests, holds, hold, notes, charged)
	if len(holds) > 0 {
		m.holds = append(m.holds, machineHold{store: store, holds: holds})
	}
}

func (m *machine) forget(key string) {
	delete(m.admitted, key)
	m.generations[key]++
}
