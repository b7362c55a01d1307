package bucket

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/noriahq/noria/bucket/limit"
)

// Refunds leave each bucket as if the refunded checks had never been made, however long they waited
// and whatever was taken meanwhile. Two keys share the shard.
func TestRefundIsExactAfterLaterTakes(t *testing.T) {
	checkMany(t, 5, func(rt *rapid.T) {
		l := Limit{Tokens: rapid.SampledFrom([]int64{7, 100, 300}).Draw(rt, "rate"), Per: time.Second, Burst: 100}
		s := storeOf(t, StoreConfig{Partitions: 1})
		type take struct {
			Request
			at    Instant
			holds []Hold
		}
		var all, open []*take
		now := Instant(0)
		refund := func(k int) {
			s.Refund(now, open[k].holds)
			open[k].Cost = 0
			open = slices.Delete(open, k, k+1)
		}
		for n := range rapid.IntRange(1, 60).Draw(rt, "steps") {
			now += Instant(rapid.Int64Range(0, 10).Draw(rt, "pause")) * Instant(7*time.Millisecond)
			a := &take{at: now, Request: Request{
				Key: rapid.SampledFrom([]string{"a", "a", "b"}).Draw(rt, "key"), Limit: l, Cost: rapid.Int64Range(1, 20).Draw(rt, "cost"),
			}}
			if rapid.Bool().Draw(rt, "has an ID") {
				a.ID = fmt.Sprint(n)
			}
			items := []Item{{Request: &a.Request}}
			var err error
			switch step := rapid.SampledFrom([]string{"take", "charge", "refund"}).Draw(rt, "step"); {
			case step == "take":
				items[0].Decision, err = s.Take(now, 0, &a.Request)
			case step == "charge":
				a.holds, err = s.TakeAll(now, items, true)
			case len(open) > 0:
				refund(rapid.IntRange(0, len(open)-1).Draw(rt, "which"))
			}
			if err != nil {
				rt.Fatal(err)
			}
			if items[0].Decision.Allowed {
				all = append(all, a)
			}
			if len(a.holds) > 0 {
				open = append(open, a)
			}
		}
		for len(open) > 0 {
			refund(rapid.IntRange(0, len(open)-1).Draw(rt, "which"))
		}
		for _, key := range []string{"a", "b"} {
			var ideal limit.Bucket
			plan := planOf(t, l)
			for _, a := range all {
				if a.Key == key {
					ideal.Charge(a.at, plan, a.Cost)
				}
			}
			if st, _ := s.State(now, 0, key); st.Debt != ideal.Owed(now, plan) {
				rt.Errorf("%s owes %d units, want %d", key, st.Debt, ideal.Owed(now, plan))
			}
		}
	})
}

// The bucket is full after 5 s, and the charge has then been refilled. Takes from other keys must
// not hide that, even if they overwrite the log.
func TestOtherKeysDoNotEnlargeRefund(t *testing.T) {
	l, large := Limit{Tokens: 1, Per: time.Second, Burst: 10}, Limit{Tokens: 1, Per: time.Second, Burst: 10_000}
	for _, others := range []int{1, maxLoggedTakes, 3 * maxLoggedTakes} {
		h := refundFixture{t, storeOf(t, StoreConfig{Partitions: 1})}
		holds := h.take(0, l, 5)
		for range others {
			if d, err := h.s.Take(0, 0, &Request{Key: "other", Limit: large, Cost: 2}); err != nil || !d.Allowed {
				t.Fatal(d, err)
			}
		}
		h.take(6*time.Second, l, 10)
		h.s.Refund(Instant(6*time.Second), holds)
		h.remains(6*time.Second, l, 0)
		if n := len(h.s.refunds.byShard[0].takes.entries); n > maxLoggedTakes {
			t.Errorf("the log has %d entries", n)
		}
	}
}

// The first refund lowers the debt under the second charge, which refill then starts to replace.
func TestRefundCountsRefundOfEarlierCharge(t *testing.T) {
	h := refundFixture{t, storeOf(t, StoreConfig{Partitions: 1})}
	l := Limit{Tokens: 1, Per: time.Second, Burst: 100}
	first, second := h.take(0, l, 10), h.take(0, l, 10)
	h.s.Refund(0, first)
	third := h.take(0, l, 10)
	h.s.Refund(0, second)
	if d, err := h.s.Take(Instant(4*time.Second), 0, &Request{Key: "k", Limit: l, Cost: 20}); err != nil || !d.Allowed {
		t.Fatal(d, err)
	}
	h.s.Refund(Instant(4*time.Second), third)
	h.remains(4*time.Second, l, 80)
}
