package store

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/noriahq/noria/bucket"
)

func TestIDCacheMatchesListModel(t *testing.T) {
	checkMany(t, 5, func(t *rapid.T) {
		type entry struct {
			k  idKey
			d  bucket.Decision
			at bucket.Instant
		}
		const most, age = 5, time.Minute
		var m idCache
		var now bucket.Instant
		var list []entry // oldest first; a forgotten entry keeps its place, but has no key
		m.init(most, age)
		find := func(k idKey) *entry {
			for i := range list {
				if e := &list[i]; e.k == k && now.Sub(e.at) <= age {
					return e
				}
			}
			return nil
		}
		request := func(t *rapid.T) *bucket.Request {
			return &bucket.Request{
				ID: fmt.Sprint(rapid.IntRange(1, 8).Draw(t, "id")), Key: rapid.SampledFrom([]string{"k", "l"}).Draw(t, "key"), Cost: 1,
			}
		}
		t.Repeat(map[string]func(*rapid.T){
			"wait": func(t *rapid.T) { now += bucket.Instant(rapid.Int64Range(0, int64(age)).Draw(t, "ns")) },
			"remember": func(t *rapid.T) {
				r, d := request(t), bucket.Decision{Allowed: true, Remaining: int64(now)}
				m.remember(now, partOf(r.Key), r, &d)
				k := idKey{partOf(r.Key), r.ID, r.Key}
				if find(k) == nil {
					list = append(list, entry{k, d, now})
				}
				for len(list) > most || len(list) > 0 && now.Sub(list[0].at) > age {
					list = list[1:]
				}
			},
			"forget": func(t *rapid.T) {
				r := request(t)
				m.forget(partOf(r.Key), r.ID, r.Key)
				if e := find(idKey{partOf(r.Key), r.ID, r.Key}); e != nil {
					e.k = idKey{}
				}
			},
			"": func(t *rapid.T) {
				for id := range 9 {
					r := &bucket.Request{ID: fmt.Sprint(id), Key: "k", Cost: 1}
					got, ok := m.lookup(now, partOf(r.Key), r)
					e := find(idKey{partOf(r.Key), r.ID, r.Key})
					if ok && (e == nil || got != e.d) {
						t.Fatalf("lookup(%s) = %+v, want %+v", r.ID, got, e)
					}
					if !ok && e != nil {
						t.Fatalf("lookup(%s): nothing, want %+v", r.ID, *e)
					}
				}
				if r := &m.plain; len(m.seqs) > most || len(r.ring) > most || r.tail-r.head > most {
					t.Fatalf("%d remembered in %d places, want at most %d", len(m.seqs), len(r.ring), most)
				}
			},
		})
	})
}

func TestConcurrentDuplicatesAreChargedOnce(t *testing.T) {
	s := storeOf(t, Config{Partitions: 4})
	l := bucket.Limit{Burst: 1000}
	for round := range 100 {
		key, id := fmt.Sprint("key ", round), fmt.Sprint("id ", round)
		var wg sync.WaitGroup
		decisions := make([]bucket.Decision, 8)
		for i := range decisions {
			wg.Go(func() {
				r := &bucket.Request{Key: key, Limit: l, Cost: 10, ID: id}
				d, err := s.Take(0, round%4, r)
				if err != nil {
					t.Error(err)
				}
				decisions[i] = d
			})
		}
		wg.Wait()
		for _, got := range decisions {
			if want := decisions[0]; got != want || got.Remaining != 990 {
				t.Fatalf("decision %+v, another %+v", got, want)
			}
		}
	}
}

func TestDenialsAreNotCached(t *testing.T) {
	s := storeOf(t, Config{Partitions: 1})
	l := bucket.Limit{Tokens: 1, Per: time.Second, Burst: 1}
	take := func(now time.Duration, id string) bool {
		t.Helper()
		d, err := s.Take(bucket.Instant(now), 0, &bucket.Request{Key: "k", Limit: l, Cost: 1, ID: id})
		if err != nil {
			t.Fatal(err)
		}
		return d.Allowed
	}
	for _, c := range []struct {
		now  time.Duration
		id   string
		want bool
	}{
		{0, "a", true},
		{0, "b", false},
		{0, "a", true},
		{time.Second, "b", true},
		{time.Second, "c", false},
		{time.Second, "a", true},
		{time.Second, "b", true},
		{2*time.Minute + 2*time.Second, "a", true}, // charged again, because the ID was forgotten
		{2*time.Minute + 2*time.Second, "c", false},
	} {
		if got := take(c.now, c.id); got != c.want {
			t.Errorf("at %v under id %s: allowed is %v, want %v", c.now, c.id, got, c.want)
		}
	}
}
