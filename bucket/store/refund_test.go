package store

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/noriahq/noria/bucket"
)

// A refundFixture is a store with one key. take returns holds, the handles for a refund.
type refundFixture struct {
	*testing.T
	s *Store
}

func (h refundFixture) take(now time.Duration, l bucket.Limit, cost int64) []Hold {
	h.Helper()
	items := []Item{{Request: &bucket.Request{Key: "k", Limit: l, Cost: cost}}}
	holds, err := h.s.TakeAll(bucket.Instant(now), items, true)
	if err != nil || !items[0].Decision.Allowed {
		h.Fatalf("Take of %d at %v = %+v, %v", cost, now, items[0].Decision, err)
	}
	return holds
}

func (h refundFixture) remains(now time.Duration, l bucket.Limit, want int64) {
	h.Helper()
	if d, err := h.s.Take(bucket.Instant(now), 0, &bucket.Request{Key: "k", Limit: l}); err != nil || d.Remaining != want {
		h.Errorf("at %v %d remain, want %d (%v)", now, d.Remaining, want, err)
	}
}

func TestRefundExcludesEarlierRefundsAndRefill(t *testing.T) {
	h := refundFixture{t, storeOf(t, Config{Partitions: 1})}
	l := bucket.Limit{Tokens: 1, Per: time.Second, Burst: 10}
	first := h.take(0, l, 9)
	second := h.take(0, l, 1)
	h.s.Refund(0, first)
	h.remains(0, l, 9)
	h.take(time.Second, l, 10) // the bucket was full for a moment
	h.s.Refund(bucket.Instant(time.Second), second)
	h.remains(time.Second, l, 0)
}

func TestNoRefundAfterLimitChange(t *testing.T) {
	h := refundFixture{t, storeOf(t, Config{Partitions: 1})}
	slow, fast := bucket.Limit{Tokens: 1, Per: time.Hour, Burst: 10}, bucket.Limit{Tokens: 1000, Per: time.Second, Burst: 10}
	h.take(0, slow, 9)
	hold := h.take(0, slow, 1)
	h.take(0, fast, 0)
	if d, err := h.s.Take(0, 0, &bucket.Request{Key: "k", Limit: fast, Cost: 1}); err != nil || d.Allowed {
		t.Fatalf("Take = %+v, %v; want a denial", d, err)
	}
	h.take(time.Second, slow, 10) // the bucket was full under the other limit
	h.s.Refund(bucket.Instant(time.Second), hold)
	h.remains(time.Second, slow, 0)
}

func TestNoRefundAfterReset(t *testing.T) {
	h := refundFixture{t, storeOf(t, Config{Partitions: 1})}
	l := bucket.Limit{Burst: 10}
	hold := h.take(0, l, 10)
	if err := h.s.Reset(0, "k"); err != nil {
		t.Fatal(err)
	}
	h.take(0, l, 10)
	h.s.Refund(0, hold)
	h.remains(0, l, 0)
}

func TestQuotaRefundsInAnyOrder(t *testing.T) {
	h := refundFixture{t, storeOf(t, Config{Partitions: 1})}
	l := bucket.Limit{Burst: 10}
	first, second, third := h.take(0, l, 2), h.take(0, l, 3), h.take(0, l, 5)
	h.s.Refund(0, third)
	h.s.Refund(0, first)
	h.remains(0, l, 7)
	h.s.Refund(bucket.Instant(year), second)
	h.remains(0, l, 10)
}

func TestDuplicateIDInOneCheckIsChargedOnce(t *testing.T) {
	h := refundFixture{t, storeOf(t, Config{Partitions: 1})}
	l := bucket.Limit{Burst: 10}
	r := bucket.Request{Key: "k", Limit: l, Cost: 3, ID: "id"}
	again, peek := r, r
	peek.Cost = 0
	items := []Item{{Request: &peek}, {Request: &r}, {Request: &again}}
	holds, err := h.s.TakeAll(0, items, true)
	if err != nil || len(holds) != 1 {
		t.Fatalf("TakeAll = %v, %v; want one hold", holds, err)
	}
	if got, want := items[2].Decision, items[1].Decision; got != want || got.Remaining != 7 {
		t.Errorf("decisions %+v and %+v, want one with 7 remaining", want, got)
	}
	h.remains(0, l, 7)
	h.s.Refund(0, holds)
	h.remains(0, l, 10)
}

func TestCreditOverflowNeverEnlargesRefund(t *testing.T) {
	for _, r := range []credits{
		{refundedInOneCopy: 1 << 63, forgotten: 1 << 63},
		{refundedInOneCopy: math.MaxUint64, forgotten: math.MaxUint64},
		{refundedInOneCopy: bucket.MaxDebt, forgotten: bucket.MaxDebt},
	} {
		if got := r.since(credits{}, true); got != bucket.MaxDebt {
			t.Errorf("%+v since nothing = %d, want %d", r, got, int64(bucket.MaxDebt))
		}
	}
	if got := (credits{refundedInOneCopy: 2, forgotten: 1}).since(credits{refundedInOneCopy: math.MaxUint64}, true); got != 4 {
		t.Errorf("4 tokens since a count wrapped = %d", got)
	}
}

// In any release order and across handoffs, refunded attempts cost at most the refill while they
// were open, and never create tokens.
func TestOverlappingRefunds(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		l := bucket.Limit{Tokens: rapid.SampledFrom([]int64{1, 7, 1000}).Draw(rt, "tokens"), Per: time.Hour, Burst: 1000}
		stores, without := [2]*Store{storeOf(t, Config{}), storeOf(t, Config{})}, storeOf(t, Config{})
		stores[1].Freeze(0)
		if rapid.Bool().Draw(rt, "refills fast") {
			l.Per = time.Second
		}
		l.Queue = rapid.Int64Range(0, 1).Draw(rt, "queue")
		const began = bucket.Instant(time.Second)
		now, open, made := began, []Attempt(nil), uint64(0)
		refund := map[Attempt]func(){}
		hasIDs := rapid.Bool().Draw(rt, "request IDs")
		request := func(cost int64, by Attempt) *bucket.Request {
			r := &bucket.Request{Key: "k", Limit: l, Cost: cost}
			if hasIDs && by != (Attempt{}) {
				r.ID = fmt.Sprint(by.Number)
			}
			return r
		}
		take := func(s *Store, cost int64, by Attempt) {
			items := []Item{{Request: request(cost, by)}}
			holds, err := s.TakeFor(now, items, by)
			if err != nil || !items[0].Decision.Allowed {
				rt.Fatalf("a take of %d: %+v, %v", cost, items[0].Decision, err)
			}
			refund[by] = func() { s.Refund(now, holds) }
		}
		release := func(i int) {
			refund[open[i]]()
			if err := stores[0].Cancel(now, 0, request(0, open[i]), open[i]); err != nil {
				rt.Fatal(err)
			}
			open = slices.Delete(open, i, i+1)
		}
		for range rapid.IntRange(1, 40).Draw(rt, "steps") {
			now += bucket.Instant(rapid.SampledFrom([]time.Duration{
				0, time.Microsecond, 3 * time.Millisecond, 200 * time.Millisecond,
			}).Draw(rt, "pause"))
			cost := rapid.Int64Range(1, 20).Draw(rt, "cost")
			switch step := rapid.IntRange(-1, 5).Draw(rt, "step"); {
			case step < 0 && l.Queue == 0: // a limit with a queue has no reservations
				made++
				reserveAndSettle(rt, stores[0], now, l, fmt.Sprint("reserved ", made), cost)
				take(without, cost, Attempt{})
			case step <= 0:
				take(stores[0], cost, Attempt{})
				take(without, cost, Attempt{})
			case step == 1:
				movePartition(t, now, 0, stores[0], stores[1])
				stores[0], stores[1] = stores[1], stores[0]
			case step < 4 || len(open) == 0:
				made++
				open = append(open, Attempt{1, made})
				take(stores[0], cost, open[len(open)-1])
			default:
				release(rapid.IntRange(0, len(open)-1).Draw(rt, "attempt"))
			}
		}
		for len(open) > 0 {
			if len(open)%2 == 0 { // so that the holds are imported ones
				movePartition(t, now, 0, stores[0], stores[1])
				stores[0], stores[1] = stores[1], stores[0]
			}
			release(rapid.IntRange(0, len(open)-1).Draw(rt, "attempt"))
		}
		got, want := stores[0].timeToFull(now, "k", l), without.timeToFull(now, "k", l)
		if refill := now.Sub(began) + time.Millisecond; got < want || got > want+refill {
			rt.Fatalf("the bucket is full after %v, and without the attempts after %v", got, want)
		}
	})
}

func reserveAndSettle(t *rapid.T, s *Store, now bucket.Instant, l bucket.Limit, id string, cost int64) {
	if d, err := s.Take(now, 0, &bucket.Request{Key: "k", Limit: l, Cost: cost + 30, ID: id, Reserve: time.Minute}); err != nil || !d.Allowed {
		t.Fatal(d, err)
	}
	if _, err := s.Settle(now, 0, &bucket.Settlement{Key: "k", ID: id, Cost: cost}); err != nil {
		t.Fatal(err)
	}
}

func (s *Store) timeToFull(now bucket.Instant, key string, l bucket.Limit) time.Duration {
	d, _ := s.Take(now, 0, &bucket.Request{Key: key, Limit: l}) // an error shows as a wrong time
	return d.ResetAfter
}

// Settling a later reservation does not reduce a charge's refund. After settling an earlier one,
// the refund is only what refill has left.
func TestRefundAfterSettlement(t *testing.T) {
	l := bucket.Limit{Tokens: 1, Per: time.Second, Burst: 100}
	reserve := func(h refundFixture) {
		if d, err := h.s.Take(0, 0, &bucket.Request{Key: "k", Limit: l, Cost: 50, ID: "r", Reserve: time.Minute}); err != nil || !d.Allowed {
			t.Fatal(d, err)
		}
	}
	settle := func(h refundFixture, cost int64) {
		if _, err := h.s.Settle(0, 0, &bucket.Settlement{Key: "k", ID: "r", Cost: cost}); err != nil {
			t.Fatal(err)
		}
	}
	for _, cost := range []int64{0, 10} {
		h := refundFixture{t, storeOf(t, Config{Partitions: 1})}
		holds := h.take(0, l, 4)
		reserve(h)
		settle(h, cost)
		h.s.Refund(0, holds)
		h.remains(0, l, 100-cost)
	}
	h := refundFixture{t, storeOf(t, Config{Partitions: 1})}
	reserve(h)
	holds := h.take(0, l, 4)
	settle(h, 0)
	h.take(3*time.Second, l, 20)
	h.s.Refund(bucket.Instant(3*time.Second), holds)
	h.remains(3*time.Second, l, 80)
}
