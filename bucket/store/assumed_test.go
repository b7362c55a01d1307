package store

import (
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A cold start assumes spend. When the lost copy returns, only the larger real spend remains, in
// either merge direction.
func TestAssumedSpendIsDropped(t *testing.T) {
	const lostAt, now = bucket.Instant(time.Hour), bucket.Instant(time.Hour + 30*time.Second)
	for name, c := range map[string]struct {
		limit                bucket.Limit
		before, during, want int64 // spend before the loss and after it, and the tokens left in the end
	}{
		"quota":             {bucket.Limit{Burst: 1000}, 10, 0, 990},
		"window":            {bucket.Limit{Burst: 1000, Window: bucket.Fixed, Per: day}, 10, 0, 990},
		"sliding window":    {bucket.Limit{Burst: 1000, Window: bucket.Sliding, Per: time.Hour}, 10, 0, 990},
		"rate":              {bucket.Limit{Tokens: 1, Per: time.Second, Burst: 1000}, 100, 20, 930},
		"rate, spent later": {bucket.Limit{Tokens: 1, Per: time.Second, Burst: 1000}, 0, 20, 980},
	} {
		take := func(s *Store, at bucket.Instant, cost int64) bucket.Decision {
			d, err := s.Take(at, 0, &bucket.Request{Key: "k", Limit: c.limit, Cost: cost, ColdStart: bucket.Empty})
			if err != nil {
				t.Fatal(err)
			}
			return d
		}
		for _, isColdTarget := range []bool{false, true} {
			lost, cold := storeOf(t, Config{}), storeOf(t, Config{})
			take(lost, lostAt, c.before)
			cold.SetCold(0, lostAt, true)
			take(cold, now, c.during)
			take(cold, now, 500)
			level := take(cold, now, 0).Remaining
			cold.DropAssumed(now, 0)
			if take(cold, now, 0).Remaining != level {
				t.Errorf("%s: the cold partition got tokens back", name)
			}
			from, to := cold, lost
			if isColdTarget {
				from, to = lost, cold
			}
			states := from.Export(now, 0)
			for range 2 {
				if err := to.Import(now, 0, states); err != nil {
					t.Fatal(err)
				}
				to.SetCold(0, 0, false)
				to.DropAssumed(now, 0)
				if got := take(to, now, 0).Remaining; got != c.want {
					t.Errorf("%s, merged into the cold copy %v: %d tokens are left, expected %d", name, isColdTarget, got, c.want)
				}
			}
		}
	}
}

func TestRealSpendIsNotAssumed(t *testing.T) {
	s := storeOf(t, Config{})
	s.SetCold(0, 0, true)
	take := func(key string, start bucket.ColdStart) bool {
		d, err := s.Take(1, 0, &bucket.Request{Key: key, Limit: bucket.Limit{Burst: 10}, Cost: 10, ColdStart: start})
		return err == nil && d.Allowed
	}
	if !take("full", bucket.Full) || take("reset", bucket.Empty) || s.Reset(0, "reset") != nil || !take("reset", bucket.Empty) {
		t.Fatal("the keys could not be spent")
	}
	s.SetCold(0, 0, false)
	s.DropAssumed(1, 0)
	if take("full", bucket.Full) || take("reset", bucket.Empty) {
		t.Error("spent tokens have come back")
	}
}

// Ancestors travel with their partition. A merge keeps the later round of each term, and Add the
// newest terms.
func TestAncestry(t *testing.T) {
	a, b := storeOf(t, Config{}), storeOf(t, Config{})
	add := func(s *Store, all ...Ancestor) {
		for _, one := range all {
			if err := AncestryOf(s, 0).Add(0, one); err != nil {
				t.Fatal(err)
			}
		}
	}
	add(a, Ancestor{1, 9}, Ancestor{2, 7}, Ancestor{3, 0})
	add(b, Ancestor{2, 5}, Ancestor{4, 1})
	if err := b.Import(0, 0, a.Export(0, 0)); err != nil {
		t.Fatal(err)
	}
	add(b, Ancestor{5, 2})
	if got, want := AncestryOf(b, 0).All(), []Ancestor{{5, 2}, {4, 1}, {3, 0}, {2, 7}}; !slices.Equal(got, want) || b.Stats().Keys != 0 {
		t.Errorf("got %v and %d keys, expected %v and none", got, b.Stats().Keys, want)
	}
}

func TestSweepFreesAssumedDebt(t *testing.T) {
	s := storeOf(t, Config{Partitions: 1})
	s.SetCold(0, 0, true)
	_, err := s.Take(0, 0, &bucket.Request{Key: "k", Limit: bucket.MustParseLimit("10/s"), Cost: 1, ColdStart: bucket.Empty})
	if st, _ := s.State(0, 0, "k"); err != nil || st.Assumed == 0 {
		t.Fatalf("state %+v, error %v, want an assumed debt", st, err)
	}
	if swept := s.Sweep(bucket.Instant(day), 1); swept != 1 || len(s.extras.assumed.byShard[0]) > 0 {
		t.Errorf("%d buckets were swept, and %d assumed debts remain; want 1 and 0", swept, len(s.extras.assumed.byShard[0]))
	}
}
