package store

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"pgregory.net/rapid"
)

// These tests mix settlements with rollbacks (Cancel) of an Attempt. The second store is frozen
// until a handoff.

// The steps are Reserve, Charge, Undo the oldest charge, and Move.
func TestRefundDoesNotAffectOpenReservation(t *testing.T) {
	for _, l := range []bucket.Limit{{Burst: 1000}, {Burst: 1000, Per: time.Hour, Window: bucket.Fixed}, {Tokens: 1, Per: time.Hour, Burst: 1000}} {
		for _, steps := range []string{"RCU", "CRU", "RCMU", "CRMU", "RMCU", "RCUM", "RCUCU", "RCMUCMU", "RCCMUU"} {
			s, other := storeOf(t, Config{Partitions: 1}), storeOf(t, Config{Partitions: 1})
			other.Freeze(0)
			check := func(n uint64) *bucket.Request { return &bucket.Request{Key: "k", Limit: l, Cost: 3, ID: fmt.Sprint(n)} }
			var charged, refunded uint64
			for _, step := range steps {
				var err error
				switch step {
				case 'R':
					reserve(t, s, 0, l, 15, "r", time.Minute)
				case 'C':
					charged++
					_, err = s.TakeFor(0, []Item{{Request: check(charged)}}, Attempt{1, charged})
				case 'U':
					refunded++
					err = s.Cancel(0, 0, check(refunded), Attempt{1, refunded})
				case 'M':
					movePartition(t, 0, 0, s, other)
					s, other = other, s
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			settle(t, s, 0, "r", 0)
			if level(t, s, 0, l) != 1000 {
				t.Errorf("%v, %s: %d are left, want 1000", l, steps, level(t, s, 0, l))
			}
		}
	}
}

// The bucket ends up as if each request had taken its final cost from the start. A rate may have
// fewer tokens, because refunds exclude refill.
func TestSettledAndRefundedExactly(t *testing.T) {
	limits := []bucket.Limit{{Tokens: 100, Per: time.Second, Burst: 50}, {Burst: 200}, {Burst: 60, Per: time.Second, Window: bucket.Fixed}}
	checkMany(t, 5, func(rt *rapid.T) {
		l := rapid.SampledFrom(limits).Draw(rt, "limit")
		s, other := storeOf(t, Config{Partitions: 1}), storeOf(t, Config{Partitions: 1})
		other.Freeze(0)
		type taken struct {
			bucket.Request
			at bucket.Instant
			by Attempt
		}
		var all, open []*taken
		now := bucket.Instant(0)
		end := func(k int) {
			a := open[k]
			open = slices.Delete(open, k, k+1)
			var err error
			if a.Reserve > 0 {
				a.Cost = rapid.Int64Range(0, a.Cost).Draw(rt, "settled")
				_, err = s.Settle(now, 0, &bucket.Settlement{Key: "k", ID: a.ID, Cost: a.Cost})
			} else {
				err, a.Cost = s.Cancel(now, 0, &a.Request, a.by), 0
			}
			if err != nil {
				rt.Fatal(err)
			}
		}
		for n := range rapid.Uint64Range(1, 30).Draw(rt, "steps") {
			now += bucket.Instant(rapid.Int64Range(0, 10).Draw(rt, "pause")) * bucket.Instant(10*time.Millisecond)
			a := &taken{Key: "k", Limit: l, Cost: rapid.Int64Range(1, 30).Draw(rt, "cost"), ID: fmt.Sprint(n), at: now}
			switch rapid.SampledFrom([]string{"take", "reserve", "charge", "end", "move"}).Draw(rt, "step") {
			case "reserve":
				a.Reserve = time.Hour
			case "charge":
				a.by = Attempt{1, n + 1}
			case "end":
				if len(open) > 0 {
					end(rapid.IntRange(0, len(open)-1).Draw(rt, "which"))
				}
				continue
			case "move":
				movePartition(t, now, 0, s, other)
				s, other = other, s
				continue
			}
			items := []Item{{Request: &a.Request}}
			if _, err := s.TakeFor(now, items, a.by); err != nil {
				rt.Fatal(err)
			}
			if !items[0].Decision.Allowed {
				continue
			}
			all = append(all, a)
			if a.Reserve > 0 || a.by != (Attempt{}) {
				open = append(open, a)
			}
		}
		for len(open) > 0 {
			end(0)
		}
		var ideal bucket.Bucket
		plan := planOf(t, l)
		for _, a := range all {
			ideal.Charge(a.at, plan, a.Cost)
		}
		want := ideal.Owed(now, plan)
		if st, _ := s.State(now, 0, "k"); st.Debt < want || st.Debt > want && !plan.Refills() {
			rt.Errorf("the bucket owes %d units, want %d", st.Debt, want)
		}
	})
}
