package store

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
)

func movePartition(t *testing.T, now bucket.Instant, part int, from, to *Store) {
	t.Helper()
	from.Freeze(part)
	if err := to.Import(now, part, from.Export(now, part)); err != nil {
		t.Fatal(err)
	}
	if err := to.ImportIDs(now, part, from.ExportIDs(now, part)); err != nil {
		t.Fatal(err)
	}
	if err := to.ImportReserved(now, part, from.ExportReserved(now, part)); err != nil {
		t.Fatal(err)
	}
	from.Drop(part)
	to.Hold(part)
}

// Holds move with their partition, and releasing the last one refunds.
func TestHoldsMove(t *testing.T) {
	for _, id := range []string{"", "id"} {
		stores := [2]*Store{storeOf(t, Config{}), storeOf(t, Config{})}
		const first, parts = 160, 16 // of one shard
		for part := first; part < first+parts; part++ {
			stores[1].Freeze(part)
		}
		l := bucket.Limit{Burst: 100}
		request := func(part, i int) *bucket.Request {
			return &bucket.Request{Key: fmt.Sprint(part), Limit: l, Cost: 1, ID: fmt.Sprint(id, i)[:len(id)+min(len(id), 1)]}
		}
		now := bucket.Instant(time.Second)
		for i := range 9 {
			for part := first; part < first+parts; part++ {
				if _, err := stores[0].TakeFor(now, []Item{{Partition: part, Request: request(part, i)}},
					Attempt{1, uint64(i + 1)}); err != nil {
					t.Fatal(err)
				}
			}
		}
		at := 0
		for i := range 9 {
			for part := first; part < first+parts; part++ {
				movePartition(t, now, part, stores[at], stores[1-at])
			}
			at = 1 - at
			for part := first; part < first+parts; part++ {
				if err := stores[at].Cancel(now, part, request(part, i), Attempt{1, uint64(i + 1)}); err != nil {
					t.Fatal(err)
				}
				if d, err := stores[at].Take(now, part, &bucket.Request{Key: fmt.Sprint(part), Limit: l}); err != nil ||
					d.Remaining != int64(92+i) {
					t.Fatalf("id %q, partition %d after %d of 9 were released: %+v, %v; want %d left", id, part, i+1, d, err, 92+i)
				}
			}
		}
	}
}

func TestHoldsAreResentUntilAcknowledged(t *testing.T) {
	holder, replica := storeOf(t, Config{}), storeOf(t, Config{})
	holder.Track(true)
	now, l := bucket.Instant(time.Second), bucket.Limit{Burst: 100}
	take := func(i int) Attempt {
		by := Attempt{1, uint64(i)}
		r := &bucket.Request{Key: "k", Limit: l, Cost: 1, ID: fmt.Sprint("id ", i), Durability: bucket.Sync}
		if _, err := holder.TakeFor(now, []Item{{Request: r}}, by); err != nil {
			t.Fatal(err)
		}
		return by
	}
	release := func(s *Store, i int, by Attempt) {
		if err := s.Cancel(now, 0, &bucket.Request{Key: "k", Limit: l, Cost: 1, ID: fmt.Sprint("id ", i)}, by); err != nil {
			t.Fatal(err)
		}
	}
	replicate := func(lost bool) {
		for _, c := range holder.Changes(now, 100, nil) {
			if lost {
				continue
			}
			follow := replica.Follow
			if c.Replaces {
				follow = replica.Replace
			}
			if err := follow(now, 0, []State{c.State}); err != nil {
				t.Fatal(err)
			}
			if err := replica.ImportReserved(now, 0, c.Reserved); err != nil {
				t.Fatal(err)
			}
			holder.Acknowledge(&c)
		}
	}
	first := take(1)
	replicate(false)
	second := take(2)
	replicate(true)
	release(holder, 1, first)
	replicate(true)
	take(3)
	replicate(false)
	if left := holder.Changes(now, 100, nil); len(left) != 0 {
		t.Errorf("%+v is sent again although all has arrived", left)
	}
	replica.Hold(0)
	remains := func(want int64) {
		t.Helper()
		if d, err := replica.Take(now, 0, &bucket.Request{Key: "k", Limit: l}); err != nil || d.Remaining != want {
			t.Errorf("%+v, %v; want %d left", d, err, want)
		}
	}
	release(replica, 1, first) // once more
	remains(98)
	release(replica, 2, second)
	remains(99)
}

// A stale message must not restore a released hold, or hide the holds on a recharged ID.
func TestHoldsTolerateReordering(t *testing.T) {
	l := bucket.Limit{Burst: 100}
	now := bucket.Instant(time.Second)
	a, b, c := Attempt{1, 1}, Attempt{1, 2}, Attempt{1, 3}
	request := &bucket.Request{Key: "k", Limit: l, Cost: 1, ID: "id", Durability: bucket.Sync}
	type step struct {
		take, release Attempt
	}
	for name, tt := range map[string]struct {
		steps []step // each step causes one message
		order []int  // order in which the messages arrive
		again Attempt
		want  int64 // tokens left after failover and tt.again's release
	}{
		"all released":             {[]step{{take: a}, {take: b}, {release: a}, {release: b}}, []int{0, 2, 1, 3}, a, 90},
		"one released":             {[]step{{take: a}, {take: b}, {release: a}}, []int{2, 0, 1}, a, 89},
		"the only one released":    {[]step{{take: a}, {release: a}, {take: c}}, []int{1, 0, 2}, a, 89},
		"taken again":              {[]step{{take: a}, {release: a}, {take: c}}, []int{0, 1, 2}, c, 90},
		"taken again and released": {[]step{{take: a}, {release: a}, {take: c}, {release: c}}, []int{0, 1, 3, 2}, c, 90},
	} {
		holder, replica := storeOf(t, Config{}), storeOf(t, Config{})
		holder.Track(true)
		replica.Freeze(0)
		if _, err := holder.Take(now, 0, &bucket.Request{Key: "k", Limit: l, Cost: 10}); err != nil {
			t.Fatal(err)
		}
		var sent []Change
		for _, s := range tt.steps {
			if s.take != (Attempt{}) {
				if _, err := holder.TakeFor(now, []Item{{Request: request}}, s.take); err != nil {
					t.Fatal(err)
				}
			} else if err := holder.Cancel(now, 0, request, s.release); err != nil {
				t.Fatal(err)
			}
			change, ok := holder.Change(now, 0, "k", "id", false)
			if !ok {
				t.Fatalf("%s: %+v has nothing to replicate", name, s)
			}
			at := slices.Index(tt.order, len(sent))
			if !slices.ContainsFunc(tt.order[:at], func(k int) bool { return k > len(sent) }) {
				holder.Acknowledge(&change) // later messages leave out the holds in change
			}
			sent = append(sent, change)
		}
		latest := -1
		for _, k := range tt.order {
			take := replica.Follow
			if k > latest {
				take, latest = replica.Replace, k
			}
			if k == latest { // in an older message, only the holds are new
				if err := take(now, 0, []State{sent[k].State}); err != nil {
					t.Fatal(err)
				}
			}
			if err := replica.ImportReserved(now, 0, sent[k].Reserved); err != nil {
				t.Fatal(err)
			}
		}
		replica.Hold(0)
		if err := replica.Cancel(now, 0, request, tt.again); err != nil {
			t.Fatal(err)
		}
		if d, err := replica.Take(now, 0, &bucket.Request{Key: "k", Limit: l}); err != nil || d.Remaining != tt.want {
			t.Errorf("%s: %d are left, want %d (%v)", name, d.Remaining, tt.want, err)
		}
	}
}

func TestOldHoldSurvivesHandoff(t *testing.T) {
	from, to := storeOf(t, Config{}), storeOf(t, Config{})
	to.Freeze(0)
	r := &bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 100}, Cost: 1}
	first := bucket.Instant(time.Second)
	last := first + bucket.Instant(HoldFor) - 1
	for i, now := range []bucket.Instant{first, last} {
		if _, err := from.TakeFor(now, []Item{{Request: r}}, Attempt{1, uint64(i + 1)}); err != nil {
			t.Fatal(err)
		}
	}
	movePartition(t, last, 0, from, to)
	if err := to.Cancel(last, 0, r, Attempt{1, 1}); err != nil {
		t.Fatal(err)
	}
	if d, err := to.Take(last, 0, &bucket.Request{Key: r.Key, Limit: r.Limit}); err != nil || d.Remaining != 99 {
		t.Errorf("after one of two charges was released: %+v, %v; want 99 left", d, err)
	}
}

// While the time passed to Expire is paused, a hold survives later charges and a handoff to a store
// whose time does not.
func TestHoldExpiresByTimeOfExpire(t *testing.T) {
	for expiredAt, want := range map[bucket.Instant]int64{0: 99, bucket.Instant(HoldFor) + 1: 98} {
		from, to := storeOf(t, Config{}), storeOf(t, Config{})
		to.Freeze(0)
		r, late := &bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 100}, Cost: 1}, bucket.Instant(time.Minute)
		for i, now := range []bucket.Instant{0, late} {
			if _, err := from.TakeFor(now, []Item{{Request: r}}, Attempt{1, uint64(i + 1)}); err != nil {
				t.Fatal(err)
			}
			from.Expire(expiredAt)
		}
		movePartition(t, late, 0, from, to)
		late += bucket.Instant(time.Second)
		to.Expire(late)
		if err := to.Cancel(late, 0, r, Attempt{1, 1}); err != nil {
			t.Fatal(err)
		}
		refundFixture{t, to}.remains(time.Duration(late), r.Limit, want)
	}
}

func TestBusyShardDropsOldKeys(t *testing.T) {
	const every = 250 * time.Millisecond
	s := storeOf(t, Config{})
	for i := range 400 {
		now, r := bucket.Instant(i)*bucket.Instant(every), &bucket.Request{Key: fmt.Sprint(i), Limit: bucket.Limit{Burst: 10}, Cost: 1, Durability: bucket.Sync}
		if _, err := s.Take(now, 0, r); err != nil {
			t.Fatal(err)
		}
		if _, err := s.TakeFor(now, []Item{{Request: &bucket.Request{Key: "busy", Limit: bucket.Limit{Burst: 1000}, Cost: 1}}},
			Attempt{1, uint64(i + 1)}); err != nil {
			t.Fatal(err)
		}
		if _, _, err := s.Credit(now, 0, r); err != nil {
			t.Fatal(err)
		}
		s.Expire(now)
	}
	if got, most := s.refunds.byShard[0].byKey.count, int(HoldFor/every)+2; got == 0 || got > most {
		t.Errorf("the shard has the bookkeeping of %d keys, want 1 to %d", got, most)
	}
}

// Refunds of charges that only one copy had must not undo the other copy's spend, even after a handoff.
func TestRefundsAfterMergeKeepOtherCopysSpend(t *testing.T) {
	r := &bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 100}, Cost: 1, Durability: bucket.Sync}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	newStore := func(spent int64, copies ...*Store) *Store {
		s, err := New(Config{Partitions: 1})
		must(err)
		must(s.Import(0, 0, []State{{Key: r.Key, Limit: r.Limit, Debt: spent}}[:min(spent, 1)]))
		must(s.ImportReserved(0, 0, nil))
		for _, c := range copies {
			must(s.Restore(0, 0, c.Export(0, 0), c.ExportReserved(0, 0)))
		}
		return s
	}
	for spent := int64(5); spent <= 9; spent++ {
		for handoffs := range 3 {
			fenced := newStore(5)
			for i := range uint64(3) {
				_, err := fenced.TakeFor(0, []Item{{Request: r}}, Attempt{1, i + 1})
				must(err)
			}
			holder := newStore(spent, fenced)
			for range handoffs {
				holder = newStore(0, holder)
			}
			for i := range uint64(3) {
				must(holder.Cancel(0, 0, r, Attempt{1, i + 1}))
			}
			if st, _ := holder.State(0, 0, r.Key); st.Debt != spent {
				t.Errorf("after %d handoffs, the debt is %d, want %d", handoffs, st.Debt, spent)
			}
		}
	}
}
