package store

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

func TestRequestIDsSurviveHandoff(t *testing.T) {
	from, to := storeOf(t, Config{Partitions: 2}), storeOf(t, Config{Partitions: 2})
	take := func(s *Store, now time.Duration, part int, id string) bucket.Decision {
		t.Helper()
		d, err := s.Take(bucket.Instant(now), part, &bucket.Request{Key: fmt.Sprint("k", part), Limit: bucket.Limit{Burst: 9}, Cost: 1, ID: id})
		if err != nil {
			t.Fatal(err)
		}
		return d
	}
	take(from, 0, 0, "old")
	first, other := take(from, time.Minute, 0, "id"), take(from, time.Minute, 1, "id")
	from.Freeze(0)
	now := time.Minute + 90*time.Second
	ids, states := from.ExportIDs(bucket.Instant(now), 0), from.Export(bucket.Instant(now), 0)
	want := []ChargedID{{Key: "k0", ID: "id", Decision: first, Age: 90 * time.Second}}
	if !slices.Equal(ids, want) {
		t.Errorf("ExportIDs = %+v, want %+v", ids, want)
	}
	from.Drop(0)
	if got := from.ExportIDs(bucket.Instant(now), 0); len(got) != 0 {
		t.Errorf("after Drop: %+v", got)
	}
	if got := take(from, now, 1, "id"); got != other {
		t.Errorf("in the other partition: %+v, want %+v", got, other)
	}
	if err := errors.Join(to.ImportIDs(0, 0, ids), to.ImportIDs(0, 0, ids), to.Import(0, 0, states)); err != nil {
		t.Fatal(err)
	}
	if got := take(to, 30*time.Second, 0, "id"); got != first {
		t.Errorf("at the next holder: %+v, want %+v", got, first)
	}
	if got := take(to, 30*time.Second+1, 0, "id"); got.Remaining != 6 {
		t.Errorf("too old: %+v, want 6 remaining", got)
	}
}

// The holder has refunded the charge, so a retry at the next holder must pay.
func TestImportedGoneIDIsChargedAgain(t *testing.T) {
	s, l := storeOf(t, Config{Partitions: 1}), bucket.Limit{Burst: 9}
	ids := []ChargedID{{Key: "k", ID: "id", Decision: bucket.Decision{Allowed: true}}, {Key: "k", ID: "id", Refunded: true}}
	if err := s.ImportIDs(0, 0, ids); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Take(0, 0, &bucket.Request{Key: "k", Limit: l, Cost: 2, ID: "id"}); err != nil {
		t.Fatal(err)
	}
	if got := level(t, s, 0, l); got != 7 {
		t.Errorf("%d are left, want 7", got)
	}
}

func TestCostIDsDoNotDisplaceRequestIDs(t *testing.T) {
	testtier.SkipUnderRace(t)
	const most = 64
	from, to := storeOf(t, Config{Partitions: 1, maxIDs: most}), storeOf(t, Config{Partitions: 1, maxIDs: most})
	l := bucket.Limit{Burst: 1 << 20}
	for i := range most {
		if _, err := from.Take(0, 0, &bucket.Request{Key: "k", Limit: l, Cost: 1, ID: fmt.Sprint(i)}); err != nil {
			t.Fatal(err)
		}
	}
	var costs []string
	for i := range 100 * most {
		r := &bucket.Request{Key: "k", Limit: l, Cost: 1, ID: NewCostID()}
		if i%2 == 0 {
			overdraw(t, from, 0, l, r.Cost, r.ID)
		} else if _, err := from.Take(0, 0, r); err != nil {
			t.Fatal(err)
		}
		costs = append(costs, r.ID)
	}
	if err := errors.Join(to.ImportIDs(0, 0, from.ExportIDs(0, 0)), to.Import(0, 0, from.Export(0, 0))); err != nil {
		t.Fatal(err)
	}
	for name, s := range map[string]*Store{"here": from, "at the next holder": to} {
		before := level(t, s, 0, l)
		for i := range most {
			overdraw(t, s, 0, l, 1, fmt.Sprint(i))
		}
		for _, id := range costs[len(costs)-most/costIDShare:] {
			overdraw(t, s, 0, l, 1, id)
		}
		if got := level(t, s, 0, l); got != before {
			t.Errorf("%s: %d charged twice", name, before-got)
		}
		overdraw(t, s, 0, l, 1, costs[0])
		if got := level(t, s, 0, l); got != before-1 {
			t.Errorf("%s: the first of %d costs is remembered, want a bound", name, len(costs))
		}
	}
}

func TestImportIDsValidatesAndKeepsNewest(t *testing.T) {
	s := storeOf(t, Config{Partitions: 1, maxIDs: 3})
	yes := bucket.Decision{Allowed: true}
	for _, c := range []struct {
		name string
		part int
		id   ChargedID
		want error
	}{
		{"no id", 0, ChargedID{Key: "k", Decision: yes}, bucket.ErrID},
		{"a long id", 0, ChargedID{Key: "k", ID: strings.Repeat("x", bucket.MaxID+1), Decision: yes}, bucket.ErrID},
		{"not UTF-8", 0, ChargedID{Key: "k", ID: "\xff", Decision: yes}, bucket.ErrID},
		{"denied", 0, ChargedID{Key: "k", ID: "id"}, bucket.ErrID},
		{"no key", 0, ChargedID{ID: "id", Decision: yes}, bucket.ErrKey},
		{"no such partition", 1, ChargedID{Key: "k", ID: "id", Decision: yes}, ErrMoved},
		{"too old", 0, ChargedID{Key: "k", ID: "id", Decision: yes, Age: time.Hour}, nil},
	} {
		if err := s.ImportIDs(0, c.part, []ChargedID{c.id}); !errors.Is(err, c.want) {
			t.Errorf("%s: error %v, want %v", c.name, err, c.want)
		}
	}
	if got := s.ExportIDs(0, 0); len(got) != 0 {
		t.Errorf("remembered: %+v", got)
	}
	var ids []ChargedID
	for i := range 5 {
		ids = append(ids, ChargedID{Key: "k", ID: fmt.Sprint(i), Decision: yes, Age: -time.Second})
	}
	if err := s.ImportIDs(0, 0, ids); err != nil {
		t.Fatal(err)
	}
	got := s.ExportIDs(0, 0)
	if len(got) != 3 || got[0].ID != "2" || got[2].ID != "4" || got[0].Age != 0 {
		t.Errorf("ExportIDs = %+v, want the last 3", got)
	}
}
