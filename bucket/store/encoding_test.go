package store

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/bucket"
)

func noErrors(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// storeWithAllKinds returns a Store that has every kind of record at endOfDayOne.
func storeWithAllKinds(t *testing.T) *Store {
	t.Helper()
	const now = endOfDayOne
	s, quota := storeOf(t, Config{Partitions: 1}), bucket.Limit{Burst: 100}
	s.Track(true)
	spendBudget(t, s, 0, dailyBudget(70))
	spendBudget(t, s, now, &bucket.Request{Key: "noria/object/x", Limit: quota, Cost: 5})
	spendBudget(t, s, now, &bucket.Request{Key: "bob", Limit: quota, Cost: 20})
	noErrors(t, s.Branch(now, 0, 2))
	_, _, err := s.Credit(now, 0, &bucket.Request{Key: "bob", Limit: quota, Cost: 6}) // makes the share of branch 2 negative
	noErrors(t, err, s.Branch(now, 0, 3))

	weekly, long := bucket.Limit{Burst: 100, Window: bucket.Week, Zone: "Europe/Berlin"}, strings.Repeat("x", bucket.MaxKey)
	spendBudget(t, s, now, &bucket.Request{Key: "ann", Limit: weekly, Cost: 9, ID: "call", Reserve: time.Minute})
	spendBudget(t, s, now, &bucket.Request{Key: long, Limit: bucket.Limit{Burst: 100, Window: bucket.Fixed, Per: time.Hour}, Cost: 8})
	for _, key := range []string{"ann", long} {
		spendBudget(t, s, now, &bucket.Request{Key: key, Limit: quota, Cost: 1})
	}

	for i, id := range []string{"open", "released", "final"} {
		r := &bucket.Request{Key: "bob", Limit: quota, Cost: 2, ID: id, Durability: bucket.Sync}
		holds, err := s.TakeFor(now, []Item{{Request: r}}, Attempt{Coordinator: 7, Number: uint64(i)})
		noErrors(t, err)
		switch id {
		case "released":
			s.Refund(now, holds)
		case "final":
			spendBudget(t, s, now, r)
		}
	}
	noErrors(t,
		s.Follow(now, 0, []State{
			encodeFork(Fork{Branch: 3, Parent: 2, Others: []Process{{Name: 5, Boot: 6}}, Deadline: 7}), encodeEnded(endedBranches{{8, 9, 3}}),
		}),
		AncestryOf(s, 0).Add(now, Ancestor{Term: 258, Round: 11}),
		s.SetUnknown(now, 0, Loss{Term: 4, Round: 13}),
		s.Follow(now, 0, []State{{Key: "\xfdlater", Limit: quota, Debt: 17}}))
	return s
}

// Released builds read and write these records, so the golden file has no -update flag. A new kind
// only adds lines.
func TestEncodingsStay(t *testing.T) {
	s := storeWithAllKinds(t)
	got := []string{fmt.Sprintf("ids %q %q %.1q\n", CreditID("a"), CreditID(strings.Repeat("a", bucket.MaxID)), NewCostID())}
	for _, st := range s.Export(endOfDayOne, 0) {
		got = append(got, fmt.Sprintf("state %+.50q %q debt=%d left=%v\n", st.Key, st.Limit, st.Debt, st.Left))
	}
	for _, c := range s.Changes(endOfDayOne, 100, nil) {
		for _, r := range c.Reserved {
			got = append(got, fmt.Sprintf("reserved %+q %q round=%#x cost=%d left=%v least=%d debt=%d charged=%d settled=%t undone=%t\n",
				r.Key, r.ID, r.Round, r.Cost, r.Left, r.MaxRefund, r.Debt, r.Charged, r.Settled, r.Canceled))
		}
	}
	slices.Sort(got)
	want, err := os.ReadFile("testdata/encodings.golden")
	noErrors(t, err)
	if diff := cmp.Diff(slices.Collect(strings.Lines(string(want))), got); diff != "" {
		t.Errorf("encodings differ (-want +got):\n%s", diff)
	}
}
