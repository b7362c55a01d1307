package store

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"pgregory.net/rapid"
)

// Once all is settled, a bucket is exactly as if each request had taken its final cost from the start.
func TestSettledExactly(t *testing.T) {
	limits := []bucket.Limit{
		{Tokens: 10, Per: time.Second, Burst: 50},
		{Burst: 200},
		{Tokens: 3, Per: 7, Burst: 90},
		{Burst: 60, Per: time.Minute, Window: bucket.Fixed},
	}
	rapid.Check(t, func(t *rapid.T) {
		l := rapid.SampledFrom(limits).Draw(t, "limit")
		s, err := New(Config{Partitions: 1})
		if err != nil {
			t.Fatal(err)
		}
		type taken struct {
			at   bucket.Instant
			cost int64
			id   string
		}
		var all []taken
		var open []int
		now := bucket.Instant(0)
		end := func(k int, least int64) {
			i := open[k]
			open = append(open[:k], open[k+1:]...)
			cost := rapid.Int64Range(min(least, all[i].cost), all[i].cost).Draw(t, "settled")
			if got, err := s.Settle(now, 0, &bucket.Settlement{Key: "k", ID: all[i].id, Cost: cost}); err != nil || !got.Known {
				t.Fatalf("settle: %+v, %v", got, err)
			}
			all[i].cost = cost
		}
		for range rapid.IntRange(1, 40).Draw(t, "steps") {
			now += bucket.Instant(rapid.Int64Range(0, int64(l.Refill(l.Burst))/8+1).Draw(t, "pause"))
			switch k := rapid.IntRange(0, 3).Draw(t, "step"); {
			case k == 0 && len(open) > 0:
				end(rapid.IntRange(0, len(open)-1).Draw(t, "which"), 0)
			case k < 3:
				r := bucket.Request{
					Key: "k", Limit: l, Cost: rapid.Int64Range(1, 30).Draw(t, "cost"), ID: fmt.Sprint(len(all)), Reserve: time.Hour,
				}
				if l.Per > 0 && rapid.Bool().Draw(t, "expires") {
					r.Reserve = 1
				}
				if d, err := s.Take(now, 0, &r); err != nil {
					t.Fatal(err)
				} else if d.Allowed {
					open = append(open, len(all))
					all = append(all, taken{now, r.Cost, r.ID})
				}
			default:
				r := bucket.Request{Key: "k", Limit: l, Cost: rapid.Int64Range(1, 30).Draw(t, "cost")}
				if d, err := s.Take(now, 0, &r); err != nil {
					t.Fatal(err)
				} else if d.Allowed {
					all = append(all, taken{at: now, cost: r.Cost})
				}
			}
		}
		for len(open) > 0 {
			end(0, 0)
		}
		plan, err := bucket.NewPlan(l, time.Unix(0, 0))
		if err != nil {
			t.Fatal(err)
		}
		var ideal bucket.Bucket
		for _, a := range all {
			if d := ideal.Take(a.at, plan, a.cost); !d.Allowed {
				t.Fatalf("%+v was admitted, and has no room in a bucket without what was refunded", a)
			}
		}
		want := ideal.Owed(now, plan)
		st, _ := s.State(now, 0, "k")
		if st.Debt != want {
			t.Errorf("the bucket owes %d units, want %d", st.Debt, want)
		}
	})
}

func TestSettlementRefundsAfterLimitChange(t *testing.T) {
	quota, more, hourly := bucket.Limit{Burst: 100}, bucket.Limit{Burst: 200}, bucket.Limit{Tokens: 1, Per: time.Hour, Burst: 90}
	window, odd := bucket.Limit{Burst: 80, Per: time.Hour, Window: bucket.Fixed}, bucket.Limit{Tokens: 7, Per: 3 * time.Hour, Burst: 90}
	for _, tt := range []struct {
		from, to bucket.Limit
		left     int64 // tokens after a settlement for 10 and another request for 5
	}{
		{quota, more, 185},
		{more, quota, 85},
		{quota, hourly, 75},
		{hourly, quota, 85},
		{quota, window, 65},
		{window, more, 185},
		{hourly, odd, 75},
		{odd, hourly, 75},
		{odd, quota, 85},
	} {
		holder, replica := storeOf(t, Config{Partitions: 1}), storeOf(t, Config{Partitions: 1})
		holder.Track(true)
		replica.Freeze(0)
		replicate := func() {
			for _, c := range holder.Changes(second, 100, nil) {
				if err := replica.Replace(second, 0, []State{c.State}); err != nil {
					t.Fatal(err)
				}
				if err := replica.ImportReserved(second, 0, c.Reserved); err != nil {
					t.Fatal(err)
				}
			}
		}
		reserve(t, holder, second, tt.from, 40, "id", time.Minute)
		replicate()
		if _, err := holder.Take(second, 0, &bucket.Request{Key: "k", Limit: tt.to, Cost: 5}); err != nil {
			t.Fatal(err)
		}
		replicate()
		replica.Hold(0)
		for name, s := range map[string]*Store{"holder": holder, "replica": replica} {
			if got := settle(t, s, second, "id", 10); !got.Known || got.Charged != 10 {
				t.Errorf("%s, %v, then %v: %+v", name, tt.from, tt.to, got)
			}
			if got := level(t, s, second, tt.to); got != tt.left {
				t.Errorf("%s, %v, then %v: %d are left, want %d", name, tt.from, tt.to, got, tt.left)
			}
		}
	}
}

func TestDenialReportsRefundableTokens(t *testing.T) {
	day := bucket.Limit{Burst: 100, Window: bucket.Day}
	minute := bucket.Limit{Tokens: 100, Per: time.Minute, Burst: 100}
	slots := bucket.Limit{Burst: 4, Window: bucket.Concurrency}
	for _, tt := range []struct {
		name     string
		limit    bucket.Limit
		spent    int64   // spent for good
		reserved []int64 // reserved and not settled
		cost     int64
		want     int64
		may      bool
	}{
		{"a quota that is reserved", bucket.Limit{Burst: 100}, 0, []int64{40, 40}, 40, 20, true},
		{"a day's that is reserved", day, 0, []int64{40, 40}, 40, 20, true},
		{"a rate that is reserved", minute, 0, []int64{40, 40}, 40, 20, true},
		{"spent, with no reservation", day, 100, nil, 10, 0, false},
		{"spent but for a small reservation", day, 90, []int64{10}, 20, 10, false},
		{"half spent, half reserved", day, 50, []int64{50}, 50, 50, true},
		{"more than both can give", day, 50, []int64{40}, 60, 40, false},
		{"slots", slots, 0, []int64{1, 1, 1, 1}, 1, 1, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := storeOf(t, Config{Partitions: 1})
			if tt.spent > 0 {
				if d, err := s.Take(0, 0, &bucket.Request{Key: "k", Limit: tt.limit, Cost: tt.spent}); err != nil || !d.Allowed {
					t.Fatalf("spend %d: %+v, %v", tt.spent, d, err)
				}
			}
			for i, cost := range tt.reserved {
				if d := reserve(t, s, 0, tt.limit, cost, strconv.Itoa(i), time.Minute); !d.Allowed || d.Reserved != 0 {
					t.Fatalf("reserve %d: %+v", cost, d)
				}
			}
			d := reserve(t, s, 0, tt.limit, tt.cost, "more", time.Minute)
			if d.Allowed || d.Reserved != tt.want || d.MayReturn(tt.cost) != tt.may {
				t.Errorf("%+v, want rejected with Reserved %d, and that it may return: %v", d, tt.want, tt.may)
			}
			for i := range tt.reserved {
				settle(t, s, 0, strconv.Itoa(i), 0)
			}
			if d := reserve(t, s, 0, tt.limit, tt.cost, "more", time.Minute); d.Allowed != tt.may {
				t.Errorf("once all is refunded: %+v, want allowed: %v", d, tt.may)
			}
		})
	}
}

func TestSettledOrExpiredTokensAreNotReportedRefundable(t *testing.T) {
	s := storeOf(t, Config{Partitions: 1})
	quota := bucket.Limit{Burst: 100}
	reserve(t, s, 0, quota, 50, "settled", time.Second)
	reserve(t, s, 0, quota, 50, "over", time.Second)
	settle(t, s, 0, "settled", 50)
	if d := reserve(t, s, 0, quota, 50, "a", time.Second); !d.MayReturn(50) {
		t.Errorf("with an active reservation: %+v", d)
	}
	if d := reserve(t, s, second, quota, 50, "b", time.Second); d.Reserved != 0 || d.MayReturn(50) {
		t.Errorf("after its expiry: %+v", d)
	}
}

// A settlement's refund is replicated unless its reservation is ephemeral.
func TestRefundIsReplicatedLikeItsReservation(t *testing.T) {
	for _, l := range []bucket.Limit{{Burst: 100}, {Burst: 100, Per: time.Hour, Window: bucket.Sliding}} {
		for durability, want := range map[bucket.Durability]int{bucket.Sync: 1, bucket.Ephemeral: 0} {
			s := storeOf(t, Config{Partitions: 1})
			s.Track(true)
			if _, err := s.Take(0, 0, &bucket.Request{Key: "k", Limit: l, Cost: 10, ID: "r", Reserve: time.Hour, Durability: durability}); err != nil {
				t.Fatal(err)
			}
			s.Changes(0, 10, nil)
			settle(t, s, 0, "r", 4)
			if got := s.Changes(0, 10, nil); len(got) != want {
				t.Errorf("%v, %v: got %+v, want %d changes", l, durability, got, want)
			}
		}
	}
}
