package store

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
)

// These tests cover keys with many reservations.

func TestSlotRetryAfterIsFirstExpiry(t *testing.T) {
	s, l, rnd := storeOf(t, Config{Partitions: 1}), bucket.Limit{Burst: 20, Window: bucket.Concurrency}, rand.New(rand.NewPCG(1, 0))
	ends, denials := make([]bucket.Instant, 60), 0
	for now := second; now < 3000*second; now += second {
		slot, ttl := rnd.IntN(len(ends)), time.Duration(1+rnd.IntN(200))*time.Second
		if rnd.IntN(4) == 0 {
			settle(t, s, now, strconv.Itoa(slot), 0)
			ends[slot] = 0
			continue
		}
		id := strconv.Itoa(slot)
		s.ids.forget(0, id, "k")
		d := reserve(t, s, now, l, 1, id, ttl)
		if d.Allowed {
			ends[slot] = max(ends[slot], now+bucket.Instant(ttl))
			continue
		}
		first := slices.Min(slices.DeleteFunc(slices.Clone(ends), func(end bucket.Instant) bool { return end <= now }))
		denials++
		if d.RetryAfter != first.Sub(now) {
			t.Fatalf("at %v: retry after %v, expected %v", now, d.RetryAfter, first.Sub(now))
		}
	}
	if denials < 100 {
		t.Errorf("%d denials, expected at least 100", denials)
	}
}

func TestCaptureIsUnaffectedByLaterChanges(t *testing.T) {
	s, l := storeOf(t, Config{Partitions: 1}), mustParse(t, "quota 1000000 per day")
	for i := range 500 {
		reserve(t, s, 0, l, 10, strconv.Itoa(i), time.Hour)
		if i%10 > 0 {
			settle(t, s, 0, strconv.Itoa(i), 5)
		}
	}
	expected, captured := s.ExportReserved(second, 0), s.CaptureReserved(second, 0)
	if len(captured) != 500 {
		t.Fatalf("%d reservations, expected 500", len(captured))
	}
	compare := func() {
		for i, c := range captured {
			if r := c.Reserved(); r != expected[i] || r.ID != strconv.Itoa(i) ||
				c.StringBytes() != len(r.Key+r.ID+r.Limit.Zone) || r.Settled != (c.open == nil) {
				t.Errorf("%+v exports %+v, expected %+v", c, r, expected[i])
			}
		}
	}
	var reader sync.WaitGroup
	reader.Go(compare)
	for i := range 500 {
		settle(t, s, 1000*second, strconv.Itoa(i), 1)
		reserve(t, s, 1000*second, mustParse(t, "1000/m"), 1, strconv.Itoa(i), time.Hour)
	}
	s.Drop(0)
	reader.Wait()
	compare()
}

// BenchmarkOpenReservations measures one call: it reserves, settles the oldest open call, and replicates both changes.
func BenchmarkOpenReservations(b *testing.B) {
	for _, open := range []int{500, 5000} {
		for _, keys := range []int{1, open} {
			b.Run(fmt.Sprintf("open=%d/keys=%d", open, keys), func(b *testing.B) { benchmarkCalls(b, open, keys) })
		}
	}
}

func benchmarkCalls(b *testing.B, open, keys int) {
	const parts = 16384
	holder, heir, l := storeOf(b, Config{Partitions: parts}), storeOf(b,
		Config{Partitions: parts}), mustParse(b, "quota 1000000000000 per month")
	holder.Track(true)
	must := func(err error) {
		if err != nil {
			b.Fatal(err)
		}
	}
	step := func(now bucket.Instant, call int, settles bool) {
		part, key, id, follow := call%keys, "budget"+strconv.Itoa(call%keys), strconv.Itoa(call), heir.Follow
		var err error
		if settles {
			_, err = holder.Settle(now, part, &bucket.Settlement{Key: key, ID: id, Cost: 50})
		} else {
			_, err = holder.Take(now, part, &bucket.Request{Key: key, Limit: l, Cost: 100, ID: id, Reserve: time.Hour, Durability: bucket.Sync})
		}
		must(err)
		c, _ := holder.takeChange(now, part, key, id, settles)
		if c.Replaces {
			follow = heir.Replace
		}
		must(follow(now, part, []State{c.State}))
		must(heir.ImportIDs(now, part, c.IDs))
		must(heir.FollowReserved(now, part, c.Reserved, false))
		holder.Acknowledge(&c)
	}
	for call := range open {
		step(0, call, false)
	}
	var changes []Change
	for call := 0; b.Loop(); call++ {
		now := bucket.Instant(call) * second / 250
		step(now, call+open, false)
		step(now, call, true)
		if call%5 == 0 { // a tick
			changes = holder.Changes(now, 20_000, changes[:0])
		}
	}
}
