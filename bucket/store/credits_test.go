package store

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/noriahq/noria/bucket"
)

// A refundHistory applies random operations to a store, and keeps them for an ideal bucket.
type refundHistory struct {
	t            *rapid.T
	limit        bucket.Limit
	store, spare *Store
	now          bucket.Instant
	all          []*historyEntry
	open         []*historyEntry // can be rolled back or settled
	hasQueued    bool
}

// A historyEntry is a take at its turn, or a Credit if Cost is negative.
type historyEntry struct {
	bucket.Request
	at    bucket.Instant
	by    Attempt
	holds []Hold
}

func (h *refundHistory) must(err error) {
	if err != nil {
		h.t.Fatal(err)
	}
}

func (h *refundHistory) take(r bucket.Request, by Attempt) {
	e, items := &historyEntry{Request: r, by: by}, []Item{{Request: &r}}
	var err error
	if by == (Attempt{}) {
		items[0].Decision, err = h.store.Take(h.now, 0, &r)
	} else {
		e.holds, err = h.store.TakeFor(h.now, items, by)
	}
	h.must(err)
	if d := items[0].Decision; d.Allowed {
		e.at, h.hasQueued = h.now+bucket.Instant(d.Delay), h.hasQueued || d.Delay > 0
		h.all = append(h.all, e)
		if by != (Attempt{}) || r.Reserve > 0 {
			h.open = append(h.open, e)
		}
	}
}

// undo rolls back an open charge, or settles a reservation for less.
func (h *refundHistory) undo() {
	k := rapid.IntRange(0, len(h.open)-1).Draw(h.t, "which")
	e := h.open[k]
	h.open = slices.Delete(h.open, k, k+1)
	if e.by == (Attempt{}) {
		e.Cost = rapid.Int64Range(0, e.Cost).Draw(h.t, "final cost")
		_, err := h.store.Settle(h.now, 0, &bucket.Settlement{Key: e.Key, ID: e.ID, Cost: e.Cost})
		h.must(err)
		return
	}
	h.store.Refund(h.now, e.holds)
	h.must(h.store.Cancel(h.now, 0, &e.Request, e.by))
	e.Cost = 0
}

func (h *refundHistory) step(t *testing.T, n int) {
	h.now += bucket.Instant(rapid.Int64Range(0, 10).Draw(h.t, "pause")) * bucket.Instant(7*time.Millisecond)
	r := bucket.Request{
		Key: rapid.SampledFrom([]string{"a", "a", "b"}).Draw(h.t, "key"), Limit: h.limit, Cost: rapid.Int64Range(1, 20).Draw(h.t, "cost"),
	}
	if rapid.Bool().Draw(h.t, "has an ID") {
		r.ID = fmt.Sprint(n)
	}
	isReserved := slices.ContainsFunc(h.open, func(e *historyEntry) bool { return e.Reserve > 0 })
	steps := []string{"take", "charge", "undo", "charge", "undo", "reserve", "give", "sweep", "handoff", "flood"}
	switch step := rapid.SampledFrom(steps).Draw(h.t, "step"); {
	case step == "charge":
		h.take(r, Attempt{1, uint64(n + 1)})
	case step == "undo" && len(h.open) > 0:
		h.undo()
	case step == "reserve" && h.limit.Queue == 0:
		r.ID, r.Reserve = fmt.Sprint(n), time.Minute
		h.take(r, rapid.SampledFrom([]Attempt{{}, {1, uint64(n + 1)}}).Draw(h.t, "attempt"))
	case step == "give" && !isReserved && h.limit.Queue == 0: // Credit spares reserved tokens and turns
		_, _, err := h.store.Credit(h.now, 0, &r)
		h.must(err)
		r.Cost = -r.Cost
		h.all = append(h.all, &historyEntry{Request: r, at: h.now})
	case step == "sweep":
		h.store.Sweep(h.now, 1)
	case step == "handoff":
		movePartition(t, h.now, 0, h.store, h.spare)
		h.store, h.spare = h.spare, h.store
	case step == "flood": // at the rate of the refill
		for range 600 * h.limit.Tokens / 10_000 {
			h.take(bucket.Request{Key: r.Key, Limit: h.limit, Cost: 1}, Attempt{})
			h.now += bucket.Instant(h.limit.Refill(1))
		}
	default:
		h.take(r, Attempt{})
	}
}

// Rollbacks and settlements leave each bucket as if the refunded tokens had never been taken,
// whatever happened meanwhile. Once a request has been queued, they may return less.
func TestRefundsMatchIdealBucket(t *testing.T) {
	checkMany(t, 5, func(rt *rapid.T) {
		l := bucket.Limit{Tokens: rapid.SampledFrom([]int64{7, 100, 300, 10_000}).Draw(rt, "rate"), Per: time.Second, Burst: 100}
		if rapid.Bool().Draw(rt, "has a queue") {
			l.Burst, l.Queue = 20, 100
		}
		h := refundHistory{t: rt, limit: l, store: storeOf(t, Config{Partitions: 1}), spare: storeOf(t, Config{Partitions: 1})}
		h.spare.Freeze(0)
		for n := range rapid.IntRange(1, 60).Draw(rt, "steps") {
			h.step(t, n)
		}
		for len(h.open) > 0 {
			h.undo()
		}
		plan := planOf(t, l)
		for _, key := range []string{"a", "b"} {
			var ideal bucket.Bucket
			for _, e := range h.all {
				if e.Key == key {
					ideal.Charge(e.at, plan, e.Cost)
					ideal.Credit(e.at, plan, plan.Units(max(-e.Cost, 0)))
				}
			}
			got, want := h.store.timeToFull(h.now, key, l), ideal.Take(h.now, plan, 0).ResetAfter
			if got < want || got > want && !h.hasQueued {
				rt.Errorf("%s is full after %v, want %v", key, got, want)
			}
		}
	})
}

// Other requests use the refill for 2 s, so the charge is still owed. They need no memory.
func TestRefundIsExactAfterManyTakes(t *testing.T) {
	const takes = 100_000
	h, l := refundFixture{t, storeOf(t, Config{Partitions: 1})}, bucket.Limit{Tokens: takes / 2, Per: time.Second, Burst: 1000}
	holds, now, r := h.take(0, l, 500), time.Duration(0), &bucket.Request{Key: "k", Limit: l, Cost: 1}
	allocs := testing.AllocsPerRun(1, func() { // runs twice
		for range takes / 2 {
			if d, err := h.s.Take(bucket.Instant(now), 0, r); err != nil || !d.Allowed {
				t.Fatal(d, err)
			}
			now += 2 * time.Second / takes
		}
	})
	if allocs > 100 {
		t.Errorf("%d takes made %v allocations", takes/2, allocs)
	}
	h.s.Refund(bucket.Instant(now), holds)
	h.remains(now, l, 1000)
}

// A key that always has charges needs memory only for those that are still refundable.
func TestHotKeyDropsExpiredCharges(t *testing.T) {
	const every = 10 * time.Millisecond
	s, r := storeOf(t, Config{Partitions: 1}), &bucket.Request{Key: "k", Limit: bucket.Limit{Tokens: 1, Per: time.Second, Burst: 1e6}, Cost: 1}
	for i := range 20_000 {
		now := bucket.Instant(i) * bucket.Instant(every)
		holds, err := s.TakeFor(now, []Item{{Request: r}}, Attempt{1, uint64(i + 1)})
		if err != nil {
			t.Fatal(err)
		}
		if i%2 == 0 {
			s.Refund(now, holds)
		}
	}
	if k, most := s.refunds.findCharges(0, "k"), 8*int(HoldFor/every); len(k.rates.tree)+len(k.unlisted) > most {
		t.Errorf("the key has %d nodes and %d unlisted charges, want at most %d", len(k.rates.tree), len(k.unlisted), most)
	}
}

// The bucket is full after 5 s, and the charge has then been refilled. Takes from other keys must
// not hide that.
func TestOtherKeysDoNotEnlargeRefund(t *testing.T) {
	l, large := bucket.Limit{Tokens: 1, Per: time.Second, Burst: 10}, bucket.Limit{Tokens: 1, Per: time.Second, Burst: 10_000}
	for _, others := range []int{1, 1000} {
		h := refundFixture{t, storeOf(t, Config{Partitions: 1})}
		holds := h.take(0, l, 5)
		for range others {
			if d, err := h.s.Take(0, 0, &bucket.Request{Key: "other", Limit: large, Cost: 2}); err != nil || !d.Allowed {
				t.Fatal(d, err)
			}
		}
		h.take(6*time.Second, l, 10)
		h.s.Refund(bucket.Instant(6*time.Second), holds)
		h.remains(6*time.Second, l, 0)
	}
}

// The first refund lowers the debt under the second charge, which refill then starts to replace.
func TestRefundCountsRefundOfEarlierCharge(t *testing.T) {
	h := refundFixture{t, storeOf(t, Config{Partitions: 1})}
	l := bucket.Limit{Tokens: 1, Per: time.Second, Burst: 100}
	first, second := h.take(0, l, 10), h.take(0, l, 10)
	h.s.Refund(0, first)
	third := h.take(0, l, 10)
	h.s.Refund(0, second)
	if d, err := h.s.Take(bucket.Instant(4*time.Second), 0, &bucket.Request{Key: "k", Limit: l, Cost: 20}); err != nil || !d.Allowed {
		t.Fatal(d, err)
	}
	h.s.Refund(bucket.Instant(4*time.Second), third)
	h.remains(4*time.Second, l, 80)
}

// A replica cannot see a refund in a debt that later takes have raised again. Without the first
// charge, refill had replaced half of the second one.
func TestReplicaCountsHiddenRefund(t *testing.T) {
	l := bucket.Limit{Tokens: 1, Per: time.Second, Burst: 100}
	holder, replica := storeOf(t, Config{Partitions: 1}), refundFixture{t, storeOf(t, Config{Partitions: 1})}
	r := &bucket.Request{Key: "k", Limit: l, Cost: 10, Durability: bucket.Sync}
	now := bucket.Instant(0)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	replicate := func() {
		change, _ := holder.Change(now, 0, "k", "", false)
		must(replica.s.Replace(now, 0, []State{change.State}))
		must(replica.s.FollowReserved(now, 0, change.Reserved, false))
	}
	holder.Track(true)
	first, err := holder.TakeFor(now, []Item{{Request: r}}, Attempt{1, 1})
	must(err)
	_, err = holder.TakeFor(now, []Item{{Request: r}}, Attempt{1, 2})
	must(err)
	replicate()
	now = bucket.Instant(5 * time.Second)
	holder.Refund(now, first)
	_, err = holder.Take(now, 0, r)
	must(err)
	replicate()
	must(replica.s.Cancel(now, 0, r, Attempt{1, 2}))
	replica.remains(5*time.Second, l, 90)
}

// The bucket was full and swept, and its key has had a quota since.
func TestNoRefundAfterSweepAndLimitChange(t *testing.T) {
	h, l := refundFixture{t, storeOf(t, Config{Partitions: 1})}, bucket.Limit{Tokens: 1, Per: time.Second, Burst: 10}
	holds, now := h.take(0, l, 5), 6*time.Second
	h.s.Sweep(bucket.Instant(now), 1)
	h.take(now, bucket.Limit{Burst: 10}, 1)
	h.take(now, l, 8)
	before := h.s.timeToFull(bucket.Instant(now), "k", l)
	h.s.Refund(bucket.Instant(now), holds)
	if after := h.s.timeToFull(bucket.Instant(now), "k", l); after != before {
		t.Errorf("the bucket is full after %v, want %v", after, before)
	}
}

// Charges that both copies of a rate have are refunded in full after a merge, and leave nothing behind.
func TestRateRefundsAfterMerge(t *testing.T) {
	h, other := refundFixture{t, storeOf(t, Config{Partitions: 1})}, storeOf(t, Config{Partitions: 1})
	l := bucket.Limit{Tokens: 1, Per: time.Second, Burst: 100}
	first, second := h.take(0, l, 10), h.take(0, l, 20)
	for _, stores := range [][2]*Store{{h.s, other}, {other, h.s}} {
		from, to := stores[0], stores[1]
		if err := to.Restore(0, 0, from.Export(0, 0), from.ExportReserved(0, 0)); err != nil {
			t.Fatal(err)
		}
	}
	h.take(0, l, 5)
	h.s.Refund(0, second)
	h.s.Refund(0, first)
	h.remains(0, l, 95)
	k := h.s.refunds.findCharges(0, "k")
	h.s.Expire(bucket.Instant(time.Hour))
	if !k.rates.isEmpty() {
		t.Errorf("%d expired charges are still listed", k.rates.tree.root().count)
	}
}
