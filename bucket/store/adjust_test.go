package store

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

func give(t *testing.T, s *Store, now bucket.Instant, part int, r bucket.Request) (int64, bucket.Decision) {
	t.Helper()
	given, d, err := s.Credit(now, part, &r)
	if err != nil {
		t.Fatalf("Give(%+v): %v", r, err)
	}
	return given, d
}

func TestGiveRefundsUpToBurst(t *testing.T) {
	const now = bucket.Instant(time.Second)
	for _, c := range []struct {
		limit                string
		take, charge, give   int64
		wantGiven, wantLevel int64
	}{
		{"10/s burst 100", 30, 0, 10, 10, 80},
		{"10/s burst 100", 30, 0, 31, 30, 100},
		{"10/s burst 100", 0, 0, 5, 0, 100},
		{"10/s burst 100", 0, 150, 60, 60, 10}, // the bucket was overdrawn
		{"10/s burst 100", 1, 0, bucket.MaxQuota, 1, 100},
		{"10/s burst 100", 30, 0, 0, 0, 70},
		{"quota 100", 100, 0, 1, 1, 1},
		{"quota 100", 10, 0, 50, 10, 100},
		{"quota 100 per month in Europe/Berlin", 60, 0, 50, 50, 90},
		{"window 100 per 1m", 60, 0, 100, 60, 100},
		{"10/s burst 100 queue 50", 60, 0, 50, 50, 90},
		{"10/s burst 100 queue 50", 100, 0, 50, 50, 50},
		{"10/s burst 100 queue 50", 100, 20, 50, 0, 0}, // requests wait for their turn
		{"7/3s burst 40", 20, 0, 7, 7, 27},
	} {
		s := storeOf(t, Config{Partitions: 4})
		r := bucket.Request{Key: "k", Limit: mustParse(t, c.limit), Cost: c.take}
		if d, err := s.Take(now, 1, &r); err != nil || !d.Allowed {
			t.Fatal(d, err)
		}
		r.Cost = c.charge
		if err := s.Charge(now, 1, &r); err != nil {
			t.Fatal(err)
		}
		r.Cost = c.give
		given, d := give(t, s, now, 1, r)
		if given != c.wantGiven || d.Remaining != c.wantLevel || !d.Allowed {
			t.Errorf("%s, %d taken, %d charged, %d refunded: %d came back, %+v; want %d and %d left",
				c.limit, c.take, c.charge, c.give, given, d,
				c.wantGiven, c.wantLevel)
		}
		r.Cost = 0
		if d, err := s.Take(now, 1, &r); err != nil || d.Remaining != c.wantLevel {
			t.Errorf("%s: %+v, %v afterwards, want %d left", c.limit, d, err, c.wantLevel)
		}
	}
}

func TestGiveIgnoresEndedWindow(t *testing.T) {
	s := storeOf(t, Config{Partitions: 1})
	r := bucket.Request{Key: "k", Limit: mustParse(t, "window 10 per 1s"), Cost: 8}
	if _, err := s.Take(0, 0, &r); err != nil {
		t.Fatal(err)
	}
	if given, d := give(t, s, bucket.Instant(1500*time.Millisecond), 0, r); given != 0 || d.Remaining != 10 {
		t.Errorf("refunded a window late: %d, %+v, want 0 and 10 left", given, d)
	}
}

func TestGiveIsIdempotentAcrossFailover(t *testing.T) {
	for _, id := range []string{"order 7", fmt.Sprintf("%064d", 7)} {
		s, replica := storeOf(t, Config{Partitions: 4}), storeOf(t, Config{Partitions: 4})
		s.Track(true)
		r := bucket.Request{Key: "k", Limit: mustParse(t, "quota 100"), Cost: 30, ID: id}
		for range 2 {
			if d, err := s.Take(0, 1, &r); err != nil || d.Remaining != 70 {
				t.Fatal(d, err)
			}
		}
		r.Cost = 20
		if given, d := give(t, s, 0, 1, r); given != 20 || d.Remaining != 90 {
			t.Errorf("the first time: %d, %+v", given, d)
		}
		if given, d := give(t, s, 0, 1, r); given != 0 || d.Remaining != 90 {
			t.Errorf("the second time: %d, %+v, want 0 and as the first", given, d)
		}
		for _, c := range s.Changes(0, 10, nil) {
			if err := errors.Join(replica.Replace(0, 1, []State{c.State}), replica.ImportIDs(0, 1, c.IDs)); err != nil {
				t.Fatal(err)
			}
		}
		if given, _ := give(t, replica, 0, 1, r); given != 0 {
			t.Errorf("after failover %d came back once more", given)
		}
		r.Cost = 30
		if d, err := replica.Take(0, 1, &r); err != nil || d.Remaining != 70 {
			t.Errorf("the take again after failover: %+v, %v, want the first decision", d, err)
		}
		r.Cost, r.ID = 0, ""
		if d, err := replica.Take(0, 1, &r); err != nil || d.Remaining != 90 {
			t.Errorf("%+v, %v, want 90 left", d, err)
		}
	}
}

func TestGiveToFullBucketConsumesID(t *testing.T) {
	s := storeOf(t, Config{Partitions: 1})
	r := bucket.Request{Key: "k", Limit: mustParse(t, "quota 10"), Cost: 3, ID: "x"}
	give(t, s, 0, 0, r)
	if _, err := s.Take(0, 0, &bucket.Request{Key: "k", Limit: r.Limit, Cost: 5}); err != nil {
		t.Fatal(err)
	}
	if given, _ := give(t, s, 0, 0, r); given != 0 {
		t.Errorf("%d came back the second time", given)
	}
}

func TestGivenTokensAreNotRefundedTwice(t *testing.T) {
	s := storeOf(t, Config{Partitions: 1})
	r := bucket.Request{Key: "k", Limit: mustParse(t, "quota 10"), Cost: 5}
	holds, err := s.TakeAll(0, []Item{{Request: &r}}, true)
	if err != nil {
		t.Fatal(err)
	}
	give(t, s, 0, 0, r)
	if d, err := s.Take(0, 0, &r); err != nil || d.Remaining != 5 {
		t.Fatal(d, err)
	}
	s.Refund(0, holds)
	if d, err := s.Take(0, 0, &bucket.Request{Key: "k", Limit: r.Limit}); err != nil || d.Remaining != 5 {
		t.Errorf("after the refund of what was refunded: %+v, %v, want 5 left", d, err)
	}
	s = storeOf(t, Config{Partitions: 1})
	reserve(t, s, 0, r.Limit, 5, "x", time.Minute)
	give(t, s, 0, 0, r)
	if d, err := s.Take(0, 0, &r); err != nil || d.Remaining != 5 {
		t.Fatal(d, err)
	}
	if said, err := s.Settle(0, 0, &bucket.Settlement{Key: "k", ID: "x"}); err != nil || !said.Known {
		t.Fatal(said, err)
	}
	if d, err := s.Take(0, 0, &bucket.Request{Key: "k", Limit: r.Limit}); err != nil || d.Remaining != 5 {
		t.Errorf("after the settlement of what was refunded: %+v, %v, want 5 left", d, err)
	}
}

func TestGiveErrors(t *testing.T) {
	s := storeOf(t, Config{Partitions: 2})
	l := mustParse(t, "10/s")
	for name, c := range map[string]struct {
		part int
		r    bucket.Request
		want error
	}{
		"no such partition": {2, bucket.Request{Key: "k", Limit: l, Cost: 1}, ErrMoved},
		"no key":            {0, bucket.Request{Limit: l, Cost: 1}, bucket.ErrKey},
		"negative":          {0, bucket.Request{Key: "k", Limit: l, Cost: -1}, bucket.ErrCost},
		"much":              {0, bucket.Request{Key: "k", Limit: l, Cost: bucket.MaxQuota + 1}, bucket.ErrCost},
		"slots":             {0, bucket.Request{Key: "k", Limit: mustParse(t, "concurrency 5"), Cost: 1}, bucket.ErrLimit},
		"no limit":          {0, bucket.Request{Key: "k", Cost: 1}, bucket.ErrLimit},
		"reserves":          {0, bucket.Request{Key: "k", Limit: l, Cost: 1, ID: "x", Reserve: time.Second}, bucket.ErrReserve},
		"id":                {0, bucket.Request{Key: "k", Limit: l, Cost: 1, ID: fmt.Sprintf("%065d", 1)}, bucket.ErrID},
	} {
		if _, _, err := s.Credit(0, c.part, &c.r); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
	}
	s.Freeze(1)
	if _, _, err := s.Credit(0, 1, &bucket.Request{Key: "k", Limit: l, Cost: 1}); !errors.Is(err, ErrMoved) {
		t.Errorf("in a frozen partition: %v, want ErrMoved", err)
	}
}

// A giveFunc is Store.Credit, or a variant with a planted bug.
type giveFunc func(s *Store, now bucket.Instant, r *bucket.Request) error

func correctGive(s *Store, now bucket.Instant, r *bucket.Request) error {
	_, _, err := s.Credit(now, 1, r)
	return err
}

func giveIgnoringLeases(s *Store, now bucket.Instant, r *bucket.Request) error {
	st, ok := s.State(now, 1, r.Key)
	if !ok {
		return nil
	}
	plan, err := bucket.NewPlan(r.Limit, time.Unix(0, 0))
	if err != nil {
		return err
	}
	st.Debt, st.Lent = max(st.Debt-plan.Units(r.Cost), 0), 0
	return s.Replace(now, 1, []State{st})
}

func giveIgnoringID(s *Store, now bucket.Instant, r *bucket.Request) error {
	again := *r
	again.ID = ""
	return correctGive(s, now, &again)
}

// With repeated IDs, the bucket and its borrowers admit no more than an ideal bucket refunded once.
func TestGiveNeverOveradmits(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	run := func(do giveFunc) string {
		for seed := range uint64(60) {
			for _, l := range []string{"1000/s burst 500", "300/s burst 100", "70000/m burst 10000"} {
				p := newLeaseTest(t, seed, l)
				var said []bucket.Request
				for i := range 600 {
					p.step(false)
					if p.rng.IntN(6) > 0 {
						continue
					}
					r := p.r
					r.Cost, r.ID = 1+p.rng.Int64N(r.Limit.Burst/2), fmt.Sprint(i)
					if len(said) > 0 && p.rng.IntN(3) == 0 {
						r = said[p.rng.IntN(len(said))]
					} else {
						p.ideal.Credit(p.now, p.plan, p.plan.Units(r.Cost))
						said = append(said, r)
					}
					if err := do(p.s, p.now, &r); err != nil {
						t.Fatal(err)
					}
				}
				if p.violation != "" {
					return fmt.Sprintf("seed %d, %s: %s", seed, l, p.violation)
				}
			}
		}
		return ""
	}
	if wrong := run(correctGive); wrong != "" {
		t.Error(wrong)
	}
	for name, bug := range map[string]giveFunc{"leases are ignored": giveIgnoringLeases, "it gives twice": giveIgnoringID} {
		if wrong := run(bug); wrong == "" {
			t.Errorf("undetected bug: %s", name)
		}
	}
}

func TestDrain(t *testing.T) {
	const now = bucket.Instant(time.Second)
	for _, c := range []struct {
		limit              string
		take, drain        int64
		wantTaken, wantNow int64
		allowed            bool
		retry              time.Duration
	}{
		{"10/s burst 100", 0, 30, 30, 70, true, 0},
		{"10/s burst 100", 90, 30, 10, 0, false, 3 * time.Second},
		{"10/s burst 100", 100, 30, 0, 0, false, 3 * time.Second},
		{"10/s burst 100", 40, 200, 60, 0, false, bucket.Never},
		{"10/s burst 100", 40, 0, 0, 60, true, 0},
		{"quota 100", 99, 2, 1, 0, false, bucket.Never},
		{"window 100 per 10s", 60, 50, 40, 0, false, 9 * time.Second},
		{"10/s burst 10 queue 5", 8, 4, 4, 0, true, 0}, // two of them wait for their turn
		{"10/s burst 10 queue 5", 8, 20, 2, 0, false, bucket.Never},
	} {
		s := storeOf(t, Config{Partitions: 4})
		r := bucket.Request{Key: "k", Limit: mustParse(t, c.limit), Cost: c.take}
		if d, err := s.Take(now, 1, &r); err != nil || !d.Allowed {
			t.Fatal(d, err)
		}
		r.Cost = c.drain
		taken, d, err := s.Drain(now, 1, &r)
		if err != nil || taken != c.wantTaken || d.Allowed != c.allowed || d.Remaining != c.wantNow || d.RetryAfter != c.retry {
			t.Errorf("%s, %d taken, %d drained: %d, %+v, %v; want %d, %d left, %v, after %v",
				c.limit, c.take, c.drain, taken, d, err, c.wantTaken,
				c.wantNow, c.allowed, c.retry)
		}
		r.Cost = 0
		if d, err := s.Take(now, 1, &r); err != nil || d.Remaining != c.wantNow {
			t.Errorf("%s: %+v, %v afterwards, want %d left", c.limit, d, err, c.wantNow)
		}
	}
	s := storeOf(t, Config{Partitions: 1})
	if _, _, err := s.Drain(now, 0, &bucket.Request{Key: "k", Limit: mustParse(t, "concurrency 5"), Cost: 1}); !errors.Is(err, bucket.ErrLimit) {
		t.Errorf("slots: %v, want ErrLimit", err)
	}
}

func TestDrainIsIdempotentByID(t *testing.T) {
	s := storeOf(t, Config{Partitions: 1})
	r := bucket.Request{Key: "k", Limit: mustParse(t, "quota 10"), Cost: 4, ID: "x"}
	for range 2 {
		if _, d, err := s.Drain(0, 0, &r); err != nil || !d.Allowed || d.Remaining != 6 {
			t.Fatal(d, err)
		}
	}
	if d, err := s.Take(0, 0, &r); err != nil || d.Remaining != 6 {
		t.Errorf("the same as a Take: %+v, %v", d, err)
	}
}
