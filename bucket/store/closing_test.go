package store

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/noriahq/noria/bucket"
)

const (
	budgetKey   = "4$team3:red"
	endOfDayOne = bucket.Instant(day)
)

func dailyBudget(cost int64) *bucket.Request {
	return &bucket.Request{Key: budgetKey, Limit: bucket.Limit{Window: bucket.Day, Burst: 1e6}, Cost: cost}
}

func previousOf(t *testing.T, s *Store, now bucket.Instant) (all []Closing) {
	t.Helper()
	s.scanPrevious(t.Context(), now, "4", func(c Closing) { all = append(all, c) })
	return all
}

func spendBudget(t *testing.T, s *Store, now bucket.Instant, r *bucket.Request) {
	t.Helper()
	if d, err := s.Take(now, 0, r); err != nil || !d.Allowed {
		t.Fatalf("take %+v: %+v, %v", r, d, err)
	}
}

// A budget's closing record is kept whatever call comes first in the new period, even in a full
// store.
func TestClosingLastsOnePeriod(t *testing.T) {
	for name, touch := range map[string]func(*Store){
		"nothing": func(*Store) {},
		"take":    func(s *Store) { spendBudget(t, s, endOfDayOne, dailyBudget(1)) },
		"charge":  func(s *Store) { _ = s.Charge(endOfDayOne, 0, dailyBudget(1)) },
		"give":    func(s *Store) { _, _, _ = s.Credit(endOfDayOne, 0, dailyBudget(5)) },
		"sweep":   func(s *Store) { s.Sweep(endOfDayOne, 1) },
		"reset":   func(s *Store) { s.State(endOfDayOne, 0, budgetKey); _ = s.Reset(0, budgetKey) },
		"a rate": func(s *Store) {
			spendBudget(t, s, endOfDayOne, &bucket.Request{Key: budgetKey, Limit: mustParse(t, "1/s"), Cost: 1})
		},
		"eviction": func(s *Store) {
			spendBudget(t, s, endOfDayOne, &bucket.Request{Key: "k", Limit: bucket.Limit{Window: bucket.Day, Burst: 1}, Cost: 1})
		},
	} {
		s := storeOf(t, Config{Partitions: 1, MaxKeys: 1})
		spendBudget(t, s, 0, dailyBudget(70))
		touch(s)
		start := time.Unix(0, 0).UTC()
		want := []Closing{{Key: budgetKey, Limit: dailyBudget(0).Limit, start: start, End: start.Add(day), Spent: 70}}
		if got := previousOf(t, s, 2*endOfDayOne-1); !slices.Equal(got, want) {
			t.Errorf("after %s: %+v, expected %+v", name, got, want)
		}
		s.Sweep(3*endOfDayOne, 1)
		if s.Len(0) != 0 || s.capacity.keys.Load() != 0 {
			t.Errorf("after %s: %d records remain, and %d are counted", name, s.Len(0), s.capacity.keys.Load())
		}
	}
}

// A merge just after midnight refunds the period in which the reservation was made.
func TestMergedRefundLowersClosedPeriod(t *testing.T) {
	for _, settledAt := range []bucket.Instant{endOfDayOne - second, endOfDayOne} {
		for isSettled := range 2 { // which of the two copies imports
			copies := []*Store{storeOf(t, Config{Partitions: 1}), storeOf(t, Config{Partitions: 1})}
			r := dailyBudget(70)
			r.ID, r.Reserve = "r", time.Hour
			for _, s := range copies {
				spendBudget(t, s, endOfDayOne-second, r)
			}
			_, err := copies[isSettled].Settle(settledAt, 0, &bucket.Settlement{Key: budgetKey, ID: r.ID, Cost: 30})
			err = errors.Join(err, copies[0].Restore(endOfDayOne, 0, copies[1].Export(endOfDayOne, 0), copies[1].ExportReserved(endOfDayOne, 0)))
			if got := previousOf(t, copies[0], endOfDayOne); err != nil || len(got) != 1 || got[0].Spent != 30 {
				t.Errorf("copy %d settles at %v: the previous period is %+v, %v, want a spend of 30", isSettled, settledAt, got, err)
			}
		}
	}
}

// The closing record's own settlement suffices if the other copy has reserved the ID again.
func TestMergedRefundLowersClosedPeriodAfterIDReuse(t *testing.T) {
	open, settled := storeOf(t, Config{Partitions: 1}), storeOf(t, Config{Partitions: 1})
	r := dailyBudget(70)
	r.ID, r.Reserve = "r", time.Hour
	spendBudget(t, open, endOfDayOne-second, r)
	spendBudget(t, settled, endOfDayOne-second, r)
	_, err := settled.Settle(endOfDayOne, 0, &bucket.Settlement{Key: budgetKey, ID: r.ID, Cost: 30})
	reserved := open.ExportReserved(endOfDayOne, 0)
	reserved[slices.IndexFunc(reserved, func(r Reserved) bool { return r.Key == budgetKey })].Round++
	err = errors.Join(err, settled.Restore(endOfDayOne, 0, open.Export(endOfDayOne, 0), reserved))
	if got := previousOf(t, settled, endOfDayOne); err != nil || len(got) != 1 || got[0].Spent != 30 {
		t.Errorf("the previous period is %+v, %v, want a spend of 30", got, err)
	}
}

func TestOnlyCalendarBudgetsAreClosed(t *testing.T) {
	s := storeOf(t, Config{Partitions: 1})
	for key, l := range map[string]string{
		"4:team3:red": "quota 9 per day", "4$team1:a": "window 9 per 24h", "4$team1:b": "9/s",
		"4$team" + strings.Repeat("x", 489): "quota 9 per day",
	} {
		spendBudget(t, s, 0, &bucket.Request{Key: key, Limit: mustParse(t, l), Cost: 1})
	}
	s.Sweep(endOfDayOne, 1)
	if s.Len(0) != 0 || s.closer.due[0] != nil {
		t.Errorf("%d records remain, deadlines are %v", s.Len(0), s.closer.due[0])
	}
}

// A key that an override has moved to another period is listed once, with its month.
func TestFormerBudgetIsClosed(t *testing.T) {
	s, month := storeOf(t, Config{Partitions: 1}), mustParse(t, "quota 100 per month")
	spendBudget(t, s, 0, &bucket.Request{Key: budgetKey, Limit: month, Cost: 70})
	spendBudget(t, s, 29*endOfDayOne, dailyBudget(1))
	spendBudget(t, s, 30*endOfDayOne, dailyBudget(2))
	if got := previousOf(t, s, 31*endOfDayOne); len(got) != 1 || got[0].Limit != month || got[0].Spent != 70 {
		t.Errorf("got %+v, expected 70 of %v", got, month)
	}
}

func TestClockStepClosesPeriod(t *testing.T) {
	s := storeOf(t, Config{Partitions: 1})
	spendBudget(t, s, 0, dailyBudget(70))
	s.SetEpoch(time.Unix(0, 0).Add(day))
	spendBudget(t, s, 1, dailyBudget(1))
	if got := previousOf(t, s, 1); len(got) != 1 || got[0].Spent != 70 {
		t.Errorf("got %+v, expected 70 spent", got)
	}
}

func TestResentOldReservationKeepsNewerRefunds(t *testing.T) {
	for _, key := range []string{budgetKey, "tokens"} {
		s, r := storeOf(t, Config{Partitions: 1}), dailyBudget(100)
		r.Key, r.ID, r.Reserve = key, "old", time.Hour
		spendBudget(t, s, endOfDayOne-1, r)
		r.ID = "new"
		spendBudget(t, s, endOfDayOne, r)
		followErr := s.FollowReserved(endOfDayOne, 0, s.ExportReserved(endOfDayOne, 0)[:1], false)
		_, err := s.Settle(endOfDayOne, 0, &bucket.Settlement{Key: key, ID: "new", Cost: 5})
		if st, _ := s.State(endOfDayOne, 0, key); st.Debt != 5 || followErr != nil || err != nil {
			t.Errorf("%s has spent %d, expected 5; %v, %v", key, st.Debt, followErr, err)
		}
	}
}

// The last period matches a plain bill after handoffs that take time, and in a replica whose clock is early or late.
func TestClosingMatchesBill(t *testing.T) {
	const second = bucket.Instant(time.Second)
	checkMany(t, 3, func(rt *rapid.T) {
		check := func(errs ...error) {
			if err := errors.Join(errs...); err != nil {
				rt.Fatal(err)
			}
		}
		config := Config{Partitions: 1, Epoch: time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)}
		s, replica := storeOf(t, config), storeOf(t, config)
		s.Track(true)
		now, skew := endOfDayOne-3*second, bucket.Instant(rapid.IntRange(-2, 2).Draw(rt, "skew"))*second
		replicate := func() {
			for _, c := range s.Changes(now, 100, nil) {
				apply := replica.Follow
				if c.Replaces {
					apply = replica.Replace
				}
				check(apply(now+skew, 0, []State{c.State}), replica.FollowReserved(now+skew, 0, c.Reserved, false))
				s.Acknowledge(&c)
			}
		}
		var open []string
		bill, isEarly := int64(0), map[string]bool{}
		settle := func() {
			cost := rapid.Int64Range(0, 100).Draw(rt, "cost")
			_, err := s.Settle(now, 0, &bucket.Settlement{Key: budgetKey, ID: open[0], Cost: cost})
			check(err)
			if isEarly[open[0]] {
				bill += cost
			}
			open = open[1:]
		}
		for n, step := range rapid.SliceOfN(rapid.SampledFrom([]string{"reserve", "settle", "wait", "hand off"}), 5, 30).Draw(rt, "steps") {
			switch {
			case step == "reserve":
				r := dailyBudget(100)
				r.ID, r.Reserve = fmt.Sprint(n), time.Hour
				spendBudget(t, s, now, r)
				open, isEarly[r.ID] = append(open, r.ID), now < endOfDayOne
			case step == "settle" && len(open) > 0:
				settle()
			case step == "hand off":
				states, reserved := s.Export(now, 0), s.ExportReserved(now, 0)
				s.Drop(0)
				now += second
				check(s.Restore(now, 0, states, reserved))
			default:
				now += second
			}
			replicate()
		}
		now += 10 * second
		s.Sweep(now, 1)
		replicate()
		if rapid.Bool().Draw(rt, "failover") {
			s = replica
		}
		for {
			reserved := 100 * int64(len(slices.DeleteFunc(slices.Clone(open), func(id string) bool { return !isEarly[id] })))
			if got := append(previousOf(t, s, now), Closing{})[0]; got.Spent != bill || got.Reserved != reserved {
				rt.Fatalf("spent %d and reserved %d, expected %d and %d", got.Spent, got.Reserved, bill, reserved)
			}
			if len(open) == 0 {
				return
			}
			settle()
		}
	})
}
