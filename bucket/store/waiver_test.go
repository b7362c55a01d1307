package store

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/internal/ideal"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"pgregory.net/rapid"
)

// tiers returns limits that one key alternates between.
func tiers() []bucket.Limit {
	return []bucket.Limit{
		{Tokens: 100, Per: time.Minute, Burst: 100},
		{Tokens: 10, Per: time.Minute, Burst: 5},
		{Tokens: 60, Per: time.Minute, Burst: 20},
		{Tokens: 100, Per: time.Minute, Burst: 30},
		{Tokens: 1, Per: time.Minute, Burst: 100},
	}
}

type tierScenario []struct {
	Tier  int
	Wait  time.Duration
	Cost  int64
	Peek  bool
	Moved bool // the bucket moves to another node first
}

func tierScenarios() *rapid.Generator[tierScenario] {
	return rapid.Custom(func(t *rapid.T) tierScenario {
		some := rapid.SliceOfNDistinct(rapid.IntRange(0, len(tiers())-1), 2, 3, rapid.ID[int]).Draw(t, "tiers")
		s := make(tierScenario, rapid.IntRange(2, 60).Draw(t, "steps"))
		for i := range s {
			s[i].Tier = rapid.SampledFrom(some).Draw(t, "tier")
			s[i].Cost = rapid.OneOf(rapid.Int64Range(1, 5), rapid.Just(tiers()[s[i].Tier].Burst)).Draw(t, "cost")
			s[i].Wait = rapid.OneOf(rapid.Just(time.Duration(0)), rapid.Map(rapid.IntRange(0, 90_000), func(ms int) time.Duration {
				return time.Duration(ms) * time.Millisecond
			})).Draw(t, "wait")
			s[i].Peek = rapid.IntRange(0, 5).Draw(t, "peek") == 0
			s[i].Moved = rapid.IntRange(0, 9).Draw(t, "moved") == 0
		}
		return s
	})
}

// check plays s with the given number of other waivers, calling bug after each step, and returns
// any violated guarantee.
func (s tierScenario) check(others int64, bug func(s *Store, r *record)) error {
	store, err := storeWithWaivers(nil, 0, others)
	if err != nil {
		return err
	}
	largest := bucket.Limit{Per: time.Minute}
	var all, since []ideal.Admission // the second list has the admissions under the present limit
	now, tier := bucket.Instant(time.Hour), 0
	for i, st := range s {
		now += bucket.Instant(st.Wait)
		if st.Moved {
			if store, err = storeWithWaivers(store, now, others); err != nil {
				return err
			}
		}
		l := tiers()[st.Tier]
		r := &bucket.Request{Key: "k", Limit: l, Cost: st.Cost}
		if st.Peek {
			r.Cost = 0
		}
		d, err := store.Take(now, 0, r)
		if err != nil {
			return err
		}
		if most := l.Refill(r.Cost); !d.Allowed && d.RetryAfter > most {
			return fmt.Errorf("step %d: %d of %v may retry in %v, want at most %v", i, r.Cost, l, d.RetryAfter, most)
		}
		if r.Cost > 0 && tier != st.Tier {
			if err := newIdeal(tiers()[tier]).CheckAdmitted(since); err != nil {
				return fmt.Errorf("before step %d, since the limit changed: %w", i, err)
			}
			tier, since = st.Tier, nil
		}
		if d.Allowed && r.Cost > 0 {
			all, since = append(all, ideal.Admission{At: int64(now), Cost: r.Cost}), append(since,
				ideal.Admission{At: int64(now), Cost: r.Cost})
		}
		largest.Tokens, largest.Burst = max(largest.Tokens, l.Tokens), max(largest.Burst, l.Burst)
		if rec := find(store, 0, "k"); rec != nil && bug != nil {
			bug(store, rec)
		}
	}
	if err := newIdeal(largest).CheckAdmitted(all); err != nil {
		return fmt.Errorf("in all: %w", err)
	}
	if got := store.extras.waivers.Load(); got > maxExactWaivers {
		return fmt.Errorf("%d waivers", got)
	}
	return store.checkInvariants()
}

// storeWithWaivers returns a store with that many other waivers, and a copy of from unless it is nil.
func storeWithWaivers(from *Store, now bucket.Instant, others int64) (*Store, error) {
	to, err := New(Config{Partitions: 1})
	if err != nil {
		return nil, err
	}
	to.extras.waivers.Add(others)
	to.extras.keys.Add(others)
	if from == nil {
		return to, nil
	}
	return to, to.Import(now, 0, from.Export(now, 0))
}

// Alternating limits never admit more than the highest rate and largest burst, nor more than the
// current limit since the last change. No wait exceeds the cost's refill time.
func TestAlternatingLimits(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	for name, others := range map[string]int64{"room": 0, "no room": maxExactWaivers, "room for one": maxExactWaivers - 1} {
		t.Run(name, func(t *testing.T) {
			checkMany(t, 10, func(t *rapid.T) {
				s := tierScenarios().Draw(t, "scenario")
				if err := s.check(others, nil); err != nil {
					t.Fatalf("%+v: %v", s, err)
				}
			})
		})
	}
}

func TestAlternatingLimitsFindsBugs(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	for name, bug := range map[string]func(s *Store, r *record){
		"what is waived is forgotten": func(s *Store, r *record) { s.extras.setWaiver(0, r, bucket.Waiver{}) },
		"it is forgotten as soon as the bucket is full": func(s *Store, r *record) {
			if w := s.extras.waiverOf(0, r); w.Units > 0 && r.bucket.Full(bucket.Instant(w.At), s.plans.at(r.plan())) {
				s.extras.setWaiver(0, r, bucket.Waiver{})
			}
		},
		"refill pays it twice": func(s *Store, r *record) {
			w := s.extras.waiverOf(0, r)
			s.extras.setWaiver(0, r, bucket.Waiver{Units: w.Units, At: w.At - int64(10*time.Second)})
		},
		"nothing is waived": func(s *Store, r *record) {
			if w := s.extras.waiverOf(0, r); w.Units > 0 {
				r.bucket.Shift(0, s.plans.at(r.plan()), w.Units)
				s.extras.setWaiver(0, r, bucket.Waiver{})
			}
		},
		"an approximate waiver is forgotten": func(s *Store, r *record) {
			s.extras.waivers.Store(maxExactWaivers)
			r.tag &^= waiverMask
		},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range 5_000 {
				if err := tierScenarios().Example(seed).check(0, bug); err != nil {
					t.Logf("scenario %d: %v", seed, err)
					return
				}
			}
			t.Error("no scenario finds the bug")
		})
	}
}

func TestChangedLimit(t *testing.T) {
	parse := func(text string) bucket.Limit {
		l, err := bucket.ParseLimit(text)
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	type want struct {
		limit string
		retry time.Duration // wait for one token, if none is left
		left  int64         // remaining tokens otherwise
	}
	for name, c := range map[string]struct {
		used  int64
		first string
		then  []want
	}{
		"a lower rate": {
			5000, "10000/d", []want{{limit: "100/d", retry: 864 * time.Second}, {limit: "10000/d", left: 4999}},
		},
		"a smaller burst": {100, "600/m burst 100", []want{{limit: "20/m", retry: 3 * time.Second}}},
		"in steps": {
			5000, "10000/d", []want{
				{limit: "1000/d", retry: 86400 * time.Millisecond},
				{limit: "100/d", retry: 864 * time.Second},
				{limit: "6000/d", left: 999},
			},
		},
		"less than the new burst":       {5, "10000/d", []want{{limit: "100/d", left: 94}, {limit: "10000/d", left: 9993}}},
		"a higher limit":                {100, "100/d", []want{{limit: "10000/d", left: 9899}}},
		"late costs":                    {5000, "100/d", []want{{limit: "50/d", retry: 1728 * time.Second}}},
		"late costs and a higher limit": {5000, "100/d", []want{{limit: "1000/d", retry: 86400 * time.Millisecond}}},
		"a window counts what was used in it": {
			5000, "quota 10000 per day",
			[]want{{limit: "quota 100 per day", retry: 24 * time.Hour}, {limit: "quota 6000 per day", left: 999}},
		},
		"a quota too": {
			5000, "quota 10000", []want{{limit: "quota 100", retry: bucket.Never}, {limit: "quota 5001", left: 0}},
		},
		"from a window to a rate": {
			5000, "quota 10000 per day", []want{{limit: "100/d", retry: 864 * time.Second}, {limit: "quota 10000 per day", left: 4999}},
		},
		"turns that were guaranteed": {
			100, "10/s burst 10 queue 100", []want{{limit: "10/s burst 10", retry: 9100 * time.Millisecond}},
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := storeOf(t, Config{})
			if err := s.Charge(0, 0, &bucket.Request{Key: "k", Limit: parse(c.first), Cost: c.used}); err != nil {
				t.Fatal(err)
			}
			for _, w := range c.then {
				d, err := s.Take(0, 0, &bucket.Request{Key: "k", Limit: parse(w.limit), Cost: 1})
				if err != nil || d.RetryAfter != w.retry || d.Remaining != w.left {
					t.Errorf("%s: %+v, %v; want %d left, and a retry in %v", w.limit, d, err, w.left, w.retry)
				}
			}
		})
	}
}

func TestLateCostsAreWaivedOnce(t *testing.T) {
	s, now := storeOf(t, Config{}), bucket.Instant(0)
	minute := []bucket.Limit{{Tokens: 60, Per: time.Minute, Burst: 60}, {Tokens: 30, Per: time.Minute, Burst: 30}}
	calls := 0
	for range 3600 {
		now += bucket.Instant(time.Second)
		r := &bucket.Request{Key: "k", Limit: minute[calls%2], Cost: 1}
		d, err := s.Take(now, 0, r)
		if err != nil {
			t.Fatal(err)
		}
		if !d.Allowed {
			continue
		}
		r.Cost = 600
		if s.Charge(now, 0, r) != nil {
			t.Fatal("no late cost")
		}
		calls++
	}
	// In an hour, 3,600 tokens are refilled, which pay for six calls. The burst pays for at most one more call, and
	// the cost of one call was waived.
	if calls > 8 {
		t.Errorf("%d calls of 600 tokens in an hour", calls)
	}
}

// A reservation from before the change returns waived tokens first. Otherwise each reservation would add a new burst.
func TestReservationOfAnotherLimit(t *testing.T) {
	s := storeOf(t, Config{})
	large, small := bucket.Limit{Tokens: 1000, Per: day, Burst: 1000}, bucket.Limit{Tokens: 10, Per: day, Burst: 10}
	for i := range 10 {
		if _, err := s.Take(0, 0, &bucket.Request{Key: "k", Limit: large, Cost: 100, ID: fmt.Sprint(i), Reserve: time.Hour}); err != nil {
			t.Fatal(err)
		}
	}
	admitted := 0
	for i := range 10 {
		d, err := s.Take(0, 0, &bucket.Request{Key: "k", Limit: small, Cost: 10})
		if err != nil {
			t.Fatal(err)
		}
		if d.Allowed {
			admitted++
		}
		if said, err := s.Settle(0, 0, &bucket.Settlement{Key: "k", ID: fmt.Sprint(i)}); err != nil || !said.Known {
			t.Fatalf("Settle = %+v, %v", said, err)
		}
	}
	if d, err := s.Take(0, 0, &bucket.Request{Key: "k", Limit: small, Cost: 10}); err != nil || !d.Allowed || admitted > 0 {
		t.Errorf("%d times 10 tokens before all was refunded, then %+v, %v; want none, then allowed", admitted, d, err)
	}
}

func TestWaiverSurvivesHandoff(t *testing.T) {
	large, small := bucket.Limit{Tokens: 10, Per: time.Second, Burst: 1000}, bucket.Limit{Tokens: 10, Per: time.Second, Burst: 100}
	for name, how := range map[string]func(to *Store, now bucket.Instant, all []State) error{
		"Import":  func(to *Store, now bucket.Instant, all []State) error { return to.Import(now, 0, all) },
		"Follow":  func(to *Store, now bucket.Instant, all []State) error { return to.Follow(now, 0, all) },
		"Replace": func(to *Store, now bucket.Instant, all []State) error { return to.Replace(now, 0, all) },
	} {
		t.Run(name, func(t *testing.T) {
			for wait, want := range map[time.Duration]int64{0: 0, 50 * time.Second: 500, 100 * time.Second: 1000} {
				s, to := storeOf(t, Config{Partitions: 1}), storeOf(t, Config{Partitions: 1})
				take := func(s *Store, now bucket.Instant, l bucket.Limit, cost int64) bucket.Decision {
					d, err := s.Take(now, 0, &bucket.Request{Key: "k", Limit: l, Cost: cost})
					if err != nil {
						t.Fatal(err)
					}
					return d
				}
				take(s, 0, large, 1000)
				take(s, 0, small, 1)
				half := bucket.Instant(wait / 2)
				s.Sweep(half, 1)
				all := s.Export(half, 0)
				for range 2 { // it arrives twice
					if err := how(to, half, slices.Clone(all)); err != nil {
						t.Fatal(err)
					}
				}
				to.Sweep(bucket.Instant(wait), 1)
				if d := take(to, bucket.Instant(wait), large, 0); d.Remaining != want {
					t.Errorf("%v after all was taken %d are left, want %d", wait, d.Remaining, want)
				}
				if err := to.checkInvariants(); err != nil {
					t.Error(err)
				}
			}
		})
	}
}

func TestWaiversAreEvicted(t *testing.T) {
	s := storeOf(t, Config{Partitions: 1, MaxKeys: 100})
	large, small := bucket.Limit{Tokens: 1, Per: time.Second, Burst: 1000}, bucket.Limit{Tokens: 1, Per: time.Second, Burst: 10}
	lower := func(key string) bucket.Decision {
		t.Helper()
		for _, r := range []bucket.Request{{Key: key, Limit: large, Cost: 1000}, {Key: key, Limit: small, Cost: 1}} {
			d, err := s.Take(0, 0, &r)
			if err != nil {
				t.Fatal(err)
			}
			if r.Cost == 1 {
				return d
			}
		}
		return bucket.Decision{}
	}
	for i := range 1000 {
		if d := lower(fmt.Sprint("key ", i)); d.RetryAfter != time.Second {
			t.Fatalf("%+v", d)
		}
	}
	if got := s.extras.waivers.Load(); got > 100 || got != s.extras.keys.Load() {
		t.Errorf("%d waivers, %d keys with something lent, want at most 100 of both", got, s.extras.keys.Load())
	}
	s.Drop(0)
	if s.extras.waivers.Load() != 0 || s.extras.keys.Load() != 0 {
		t.Errorf("%d waivers and %d keys with something lent after all was dropped", s.extras.waivers.Load(), s.extras.keys.Load())
	}
}

// Approximate waivers add no wait and need no memory, and their record stays until refill has paid them.
func TestWaiversBeyondTheBound(t *testing.T) {
	large, small := bucket.Limit{Tokens: 1, Per: time.Second, Burst: 1000}, bucket.Limit{Tokens: 1, Per: time.Second, Burst: 10}
	for name, send := range map[string]func(to *Store, all []State) error{
		"lowered here": nil,
		"Import":       func(to *Store, all []State) error { return to.Import(0, 0, all) },
		"Follow":       func(to *Store, all []State) error { return to.Follow(0, 0, all) },
		"Replace":      func(to *Store, all []State) error { return to.Replace(0, 0, all) },
	} {
		t.Run(name, func(t *testing.T) {
			s := storeOf(t, Config{Partitions: 1})
			others := int64(maxExactWaivers)
			if send != nil {
				others = 0
			}
			s.extras.waivers.Add(others)
			take := func(now bucket.Instant, l bucket.Limit, cost int64, id string) bucket.Decision {
				t.Helper()
				r := bucket.Request{Key: "k", Limit: l, Cost: cost, ID: id}
				if id != "" {
					r.Reserve = time.Second
				}
				d, err := s.Take(now, 0, &r)
				if err != nil {
					t.Fatal(err)
				}
				return d
			}
			take(0, large, 1000, "")
			take(0, small, 1, "")
			if send != nil {
				all := s.Export(0, 0)
				s, others = storeOf(t, Config{Partitions: 1}), maxExactWaivers
				s.extras.waivers.Add(others)
				for range 2 { // it arrives twice
					if err := send(s, slices.Clone(all)); err != nil {
						t.Fatal(err)
					}
				}
			}
			if d := take(0, small, 1, ""); d.RetryAfter != time.Second {
				t.Errorf("%+v under the lowered limit, want one token in a second", d)
			}
			now := 10 * bucket.Instant(time.Second)
			if d := take(now, small, 1, "reservation"); !d.Allowed || d.Remaining != 9 {
				t.Errorf("%+v after ten seconds, want all of the small burst", d)
			}
			if _, err := s.Settle(now, 0, &bucket.Settlement{Key: "k", ID: "reservation", Cost: 1}); err != nil {
				t.Fatal(err)
			}
			now += bucket.Instant(time.Minute)
			s.Sweep(now, 1)
			if got := s.extras.waivers.Load() - others; got != 0 || len(s.extras.byShard[0]) != 0 {
				t.Errorf("%d waivers too many, %d keys with leases", got, len(s.extras.byShard[0]))
			}
			if d := take(now, large, 0, ""); d.Remaining < 10 || d.Remaining > 70 {
				t.Errorf("%+v under the large limit again, want what the small burst had, and at most what came since all was taken", d)
			}
			take(now, small, 0, "")
			s.Sweep(now+bucket.Instant(4*time.Hour), 1)
			if s.Stats().Keys != 0 {
				t.Error("the key stays after its waiver was paid")
			}
			if err := s.table.shards[0].checkInvariants(); err != nil {
				t.Error(err)
			}
		})
	}
}
