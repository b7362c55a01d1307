package store

import (
	"strconv"
	"testing"

	"github.com/noriahq/noria/bucket"
)

// Gateway records must not share a bucket, or each would read the sum of all.
func TestBookkeepingIsNotShared(t *testing.T) {
	s, err := New(Config{Partitions: 1, LimitKeys: 2})
	if err != nil {
		t.Fatal(err)
	}
	for i := range 10 {
		d, err := s.Take(0, 0, &bucket.Request{Key: "noria/object/" + strconv.Itoa(i), Limit: bucket.MustParseLimit("quota 100"), Cost: 1})
		if err != nil || d.Remaining != 99 {
			t.Fatalf("record %d: %+v, error %v, want a bucket of its own", i, d, err)
		}
	}
}

func TestBookkeepingIsNeverHot(t *testing.T) {
	s := storeOf(t, Config{Partitions: 1})
	for range 2 * sampleEvery {
		spendBudget(t, s, 0, &bucket.Request{Key: "noria/object/x", Limit: bucket.Limit{Burst: 1000}, Cost: 1})
	}
	if hot := s.Top(1); len(hot) > 0 {
		t.Errorf("hot keys: %+v, want none", hot)
	}
}
