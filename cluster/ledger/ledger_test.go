package ledger

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// The ledger is the replicated map of overrides and API keys. An Amendment is an atomic batch of
// entries and audit records (the history). Final is a permanent tombstone, and a Span is the digest
// of a key range.

const day = 24 * time.Hour

func start() time.Time { return time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC) }

func all(m *Map) []Entry { return slices.Collect(m.View().From("")) }

// amend prepares and merges a.
func amend(t testing.TB, m *Map, now time.Time, a Amendment) []Entry {
	t.Helper()
	entries, _, err := m.View().Prepare(a, "a", now)
	if err != nil {
		t.Fatal(err)
	}
	m.Merge(entries...)
	return entries
}

func of(entries ...Entry) Amendment { return Amendment{Entries: entries} }

// regrouped merges changes shuffled, duplicated, randomly batched and through intermediate Maps.
func regrouped(r *rand.Rand, changes []Entry, largestGroup int) *Map {
	changes = slices.Clone(changes)
	for range len(changes) / 3 {
		changes = append(changes, changes[r.IntN(len(changes))])
	}
	r.Shuffle(len(changes), func(i, j int) { changes[i], changes[j] = changes[j], changes[i] })
	var copies [3]Map
	for len(changes) > 0 {
		size := 1 + r.IntN(min(len(changes), largestGroup))
		copies[r.IntN(3)].Merge(changes[:size]...)
		changes = changes[size:]
		if r.IntN(4) == 0 {
			copies[r.IntN(3)].Merge(all(&copies[r.IntN(3)])...)
		}
	}
	copies[1].Merge(all(&copies[2])...)
	copies[0].Merge(all(&copies[1])...)
	return &copies[0]
}

// Merge is commutative, associative and idempotent. Final wins, then the latest timestamp.
func TestMergeLaws(t *testing.T) {
	entry := rapid.Custom(func(t *rapid.T) Entry {
		return Entry{
			Key: rapid.StringMatching("[ab]{0,3}").Draw(t, "key"), Value: rapid.StringMatching("[xy]?").Draw(t, "value"),
			State: State(rapid.IntRange(0, 2).Draw(t, "state")), Stamp: rapid.Int64Range(0, 3).Draw(t, "stamp"),
			Until: rapid.Int64Range(0, 1).Draw(t, "until"),
		}
	})
	rapid.Check(t, func(t *rapid.T) {
		changes := rapid.SliceOfN(entry, 1, 60).Draw(t, "changes")
		var want Map
		want.Merge(changes...)
		got := regrouped(rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0)), changes, 5)
		if diff := cmp.Diff(all(&want), all(got)); diff != "" || got.View().Span("", "") != want.View().Span("", "") {
			t.Fatalf("the maps or their digests differ (-want +got):\n%s", diff)
		}
		for _, e := range changes {
			won, ok := got.View().Get(e.Key)
			if !ok || !slices.Contains(changes, won) || e.State == Final && won.State != Final ||
				won.State != Final && won.Stamp < e.Stamp {
				t.Fatalf("%+v has won over %+v", won, e)
			}
		}
		if v := got.View(); got.Merge(changes...) != nil || got.View() != v {
			t.Fatal("merging the changes again has changed the view")
		}
	})
}

func TestHistoryKeepsTheNewest(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	var origin Map
	var changes []Entry
	const made = maxRecords + 1000
	for batch := range made / 500 {
		a := of(Entry{Key: "a"}, Entry{Key: "z"})
		for i := range 500 {
			a.Records = append(a.Records, Record{Why: strconv.Itoa(batch*500 + i)})
		}
		changes = append(changes, amend(t, &origin, start().Add(-time.Duration(batch)*time.Hour), a)...) // the clock runs backwards
	}
	got := regrouped(rand.New(rand.NewPCG(1, 2)), changes, 3000)
	if !slices.Equal(all(got), all(&origin)) || got.View().Len() != 2 {
		t.Fatalf("the copies differ, or have %d entries instead of 2", got.View().Len())
	}
	next := made
	for r := range got.View().History() {
		next--
		if r.Why != strconv.Itoa(next) {
			t.Fatalf("got record %s, want %d", r.Why, next)
		}
	}
	if made-next != maxRecords {
		t.Errorf("the history has %d records, want %d", made-next, maxRecords)
	}
}

func TestRecordRoundTripTruncatesAtRune(t *testing.T) {
	var m Map
	r := Record{
		Who: "eve", Why: strings.Repeat("ü", maxText), Action: "set", Limit: "tokens", For: "identity.id=<b>\n",
		Before: "1/s", After: "2/s",
	}
	amend(t, &m, start(), Amendment{Records: []Record{r}})
	r.At, r.Node, r.Why = start(), "a", strings.Repeat("ü", 498)+"…"
	if diff := cmp.Diff([]Record{r}, slices.Collect(m.View().History())); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestViewMatchesSortedList(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	r := rand.New(rand.NewPCG(3, 4))
	key := func() string { return strconv.Itoa(r.IntN(12_000)) }
	var v, old View
	var oldList []Entry
	model := map[string]Entry{}
	for round := range 12 {
		edits := map[string]edit{}
		for range r.IntN(6000) {
			e := Entry{Key: key(), Value: key(), Stamp: r.Int64(), Until: -r.Int64()}
			edits[e.Key], model[e.Key] = (edit{Entry: e}), e
			if r.IntN(12) < round {
				edits[e.Key] = edit{Entry: e, drops: true}
				delete(model, e.Key)
			}
		}
		v = v.edited(slices.SortedFunc(maps.Values(edits), func(a, b edit) int { return strings.Compare(a.Key, b.Key) }))
		list := slices.SortedFunc(maps.Values(model), func(a, b Entry) int { return strings.Compare(a.Key, b.Key) })
		if !slices.Equal(slices.Collect(v.From("")), list) || v.Len() != len(list) || !slices.Equal(slices.Collect(old.From("")), oldList) {
			t.Fatalf("round %d: a view differs from its list", round)
		}
		for range 10 {
			checkRange(t, v, list, key(), key())
		}
		old, oldList = v, list
	}
}

// checkRange compares v with list over [from, to).
func checkRange(t *testing.T, v View, list []Entry, from, to string) {
	t.Helper()
	where := func(keeps func(key string) bool) []Entry {
		return slices.DeleteFunc(slices.Clone(list), func(e Entry) bool { return !keeps(e.Key) })
	}
	if e, ok := v.Get(from); ok != slices.ContainsFunc(list, func(o Entry) bool { return o.Key == from }) ||
		ok && (e.Key != from || !slices.Contains(list, e)) {
		t.Fatalf("Get(%q) = %+v, %t", from, e, ok)
	}
	prefix := from[:(len(from)+1)/2]
	if !slices.Equal(slices.Collect(v.Scan(prefix)), where(func(k string) bool { return strings.HasPrefix(k, prefix) })) {
		t.Fatalf("Scan(%q) differs from the list", prefix)
	}
	var between Map
	between.Merge(where(func(k string) bool { return from <= k && k < to })...)
	want, sum := between.View().Span("", ""), Span{}
	for _, s := range v.Split(from, to, 8) {
		sum.Count, sum.Digest = sum.Count+s.Count, sum.Digest+s.Digest
		if s.Count > want.Count/8+1 {
			t.Fatalf("a part of %d entries has %d", want.Count, s.Count)
		}
	}
	if sum != want {
		t.Fatalf("the spans from %q to %q add up to %+v, want %+v", from, to, sum, want)
	}
}

// Removed and expired entries last 30 days, Final ones forever. A collected tombstone still deletes.
func TestCollect(t *testing.T) {
	var m, away Map
	away.Merge(amend(t, &m, start(), of(Entry{Key: "removed"}, Entry{Key: "revoked"}))...)
	removals := amend(t, &m, start(), of(Entry{Key: "removed", State: Removed}, Entry{Key: "revoked", State: Final},
		Entry{Key: "ends", Until: start().Add(10 * day).UnixNano()}, Entry{Key: "stays"}))
	for _, step := range []struct {
		days int
		want string
	}{
		{30, "ends removed revoked stays"},
		{31, "ends revoked stays"},
		{40, "ends revoked stays"},
		{41, "revoked stays"},
		{10_000, "revoked stays"},
	} {
		m.Collect(start().AddDate(0, 0, step.days))
		m.Merge(removals...)
		if got := keysOf(&m); got != step.want {
			t.Errorf("after %d days the map has %q, want %q", step.days, got, step.want)
		}
	}
	away.Collect(start().Add(100 * day))
	away.Merge(removals...)
	if !slices.Equal(all(&away), all(&m)) {
		t.Errorf("a copy that got the removals late has %q", keysOf(&away))
	}
}

func keysOf(m *Map) string {
	var keys []string
	for e := range m.View().From("") {
		keys = append(keys, e.Key)
	}
	return strings.Join(keys, " ")
}

// largeMap has 100,000 overrides, whose keys it returns, and 100,000 API keys.
func largeMap() (m *Map, keys []string) {
	m = new(Map)
	r := rand.New(rand.NewPCG(5, 6))
	for range 10 {
		var entries []Entry
		for range 10_000 {
			id := strconv.FormatUint(1<<63|r.Uint64(), 16)
			keys = append(keys, "otokens/1"+id)
			entries = append(entries, Entry{Key: keys[len(keys)-1], Value: strings.Repeat("v", 50)},
				Entry{Key: "k" + id + id, Value: strings.Repeat("v", 40)}, Entry{Key: "n" + id + id[:8]})
		}
		m.Merge(entries...)
	}
	return m, keys
}

func TestMemoryUseAndAllocations(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	live := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	before := live()
	m, keys := largeMap()
	key := []byte(keys[0])
	size := live() - before
	t.Logf("%d entries take %d bytes", m.View().Len(), size)
	if size > 35e6 {
		t.Errorf("the ledger takes %d bytes, want at most 35 MB", size)
	}
	found := 0
	allocations := testing.AllocsPerRun(9, func() {
		if _, ok := m.View().Get(string(key)); ok {
			found++
		}
		for range m.View().Scan(string(key)) {
			found++
		}
		for range m.View().From(string(key)) {
			found++
			break
		}
	})
	if allocations > 0 || found != 30 {
		t.Errorf("reads allocate %v times and find %d entries, want 0 and 30", allocations, found)
	}
}

func BenchmarkGet(b *testing.B) {
	m, keys := largeMap()
	for i := 0; b.Loop(); i++ {
		m.View().Get(keys[i%len(keys)])
	}
}

func BenchmarkMergeOne(b *testing.B) {
	m, keys := largeMap()
	for i := 0; b.Loop(); i++ {
		m.Merge(Entry{Key: keys[i%len(keys)], Value: fmt.Sprint(i), Stamp: int64(i + 1)})
	}
}
