package store

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
)

func floodKeys(t *testing.T, s *Store, now bucket.Instant, n int, l bucket.Limit) (admitted int) {
	t.Helper()
	for i := range n {
		d, err := s.Take(now, i%4, &bucket.Request{Key: fmt.Sprint("junk ", i), Limit: l, Cost: 1})
		if err != nil {
			t.Fatal(err)
		}
		if d.Allowed {
			admitted++
		}
	}
	return admitted
}

func perHour(n int64) bucket.Limit { return bucket.Limit{Tokens: n, Per: time.Hour, Burst: n} }

func TestKeyFloodEvictsOnlyItsOwnLimit(t *testing.T) {
	s := storeOf(t, Config{Partitions: 4, MaxKeys: 500})
	victim := &bucket.Request{Key: "victim", Limit: perHour(100), Cost: 60}
	if _, err := s.Take(0, 1, victim); err != nil {
		t.Fatal(err)
	}
	floodKeys(t, s, 0, 5000, perHour(1))
	victim.Cost = 0
	if d, err := s.Take(0, 1, victim); err != nil || d.Remaining != 40 {
		t.Errorf("Take of the victim = %+v, %v, want 40 tokens left, as before 5,000 keys were made up", d, err)
	}
	if got := s.Stats(); got.Keys > 500 || got.Evicted < 4500 {
		t.Errorf("Stats = %+v, want at most 500 keys and 4,500 evicted", got)
	}
	if err := s.checkInvariants(); err != nil {
		t.Error(err)
	}
}

func TestKeysBeyondLimitKeysShareOneBucket(t *testing.T) {
	s := storeOf(t, Config{Partitions: 4, MaxKeys: 500, LimitKeys: 100})
	if got := floodKeys(t, s, 0, 600, perHour(1)); got != 101 {
		t.Errorf("%d admitted of 600 keys of one token each, want 101 where 100 have buckets and the others share one", got)
	}
	if got := floodKeys(t, s, 0, 600, perHour(1)); got != 0 {
		t.Errorf("%d admitted the second time, want none", got)
	}
	if got := s.Stats(); got.Keys != 100 || got.Evicted != 0 || got.Shared != 1000 {
		t.Errorf("Stats = %+v, want 100 keys, none evicted, and 1,000 decisions shared", got)
	}
	if d, err := s.Take(0, 1, &bucket.Request{Key: "other", Limit: perHour(2), Cost: 1}); err != nil || !d.Allowed {
		t.Errorf("Take under another limit = %+v, %v, want a bucket of its own", d, err)
	}
	later := bucket.Instant(2 * time.Hour)
	for range 4 {
		s.Sweep(later, 4)
	}
	if got := s.Stats().Keys; got != 0 || len(s.overflow.buckets) != 0 {
		t.Errorf("%d keys and %d shared buckets after all are full, want none", got, len(s.overflow.buckets))
	}
	if got := floodKeys(t, s, later, 50, perHour(1)); got != 50 {
		t.Errorf("%d of 50 admitted when there is room again, want all", got)
	}
	if err := s.checkInvariants(); err != nil {
		t.Error(err)
	}
}

func TestOverflowBucketIsChargedAtomically(t *testing.T) {
	s := storeOf(t, Config{Partitions: 4, LimitKeys: 1})
	items := func(keys ...string) []Item {
		all := make([]Item, len(keys))
		for i, key := range keys {
			all[i] = Item{Partition: i % 4, Request: &bucket.Request{Key: key, Limit: perHour(5), Cost: 2}}
		}
		return all
	}
	take := func(all []Item) (allowed bool) {
		t.Helper()
		if _, err := s.TakeAll(0, all, true); err != nil {
			t.Fatal(err)
		}
		allowed = true
		for i := range all {
			allowed = allowed && all[i].Decision.Allowed
		}
		return allowed
	}
	if !take(items("first", "a", "b")) { // 4 of the 5 tokens that a and b share
		t.Error("first, a and b: denied, want allowed")
	}
	if take(items("c", "d", "e")) {
		t.Error("c, d and e: allowed, want denied: 1 token is left")
	}
	peek := &bucket.Request{Key: "f", Limit: perHour(5)}
	for range 2 {
		if d, err := s.Take(0, 0, peek); err != nil || d.Remaining != 1 {
			t.Errorf("Take of nothing = %+v, %v, want 1 token left", d, err)
		}
	}
	if d, err := s.Take(0, 0, &bucket.Request{Key: "first", Limit: perHour(5), Cost: 3}); err != nil || !d.Allowed {
		t.Errorf("Take of the key that has its own bucket = %+v, %v, want allowed", d, err)
	}
	reserve := &bucket.Request{Key: "g", Limit: perHour(5), Cost: 1, Reserve: time.Minute, ID: "x"}
	if _, err := s.Take(0, 0, reserve); !errors.Is(err, bucket.ErrFull) {
		t.Errorf("a reservation of a key that shares a bucket: %v, want ErrFull", err)
	}
	if _, err := s.Lend(0, 0, &bucket.Request{Key: "h", Limit: bucket.Limit{Tokens: 1000, Per: time.Second, Burst: 5000}, Cost: 10},
		&Lending{Borrower: "b", Serial: 1, For: time.Second}); err != nil {
		t.Error(err)
	}
}

// Concurrent new keys may overshoot LimitKeys.
func TestOverflowBucketConcurrentUse(t *testing.T) {
	const callers, most = 8, 50
	s := storeOf(t, Config{Partitions: 64, LimitKeys: most})
	var all sync.WaitGroup
	var admitted [callers]int
	for c := range callers {
		all.Go(func() {
			for i := range 500 {
				d, err := s.Take(0, i%64, &bucket.Request{Key: fmt.Sprint(c, " ", i), Limit: perHour(1), Cost: 1})
				if err != nil {
					t.Error(err)
				}
				if d.Allowed {
					admitted[c]++
				}
			}
		})
	}
	all.Wait()
	sum := 0
	for _, n := range admitted {
		sum += n
	}
	if got := s.Stats().Keys; got < most || got > most+callers-1 || sum != got+1 {
		t.Errorf("%d keys and %d admitted, want %d keys or up to %d more, and 1 more admitted", got, sum, most, callers-1)
	}
}

func TestEqualLimitsAreIsolatedByName(t *testing.T) {
	long := "#" + strings.Repeat("h", 43)
	for _, c := range []struct {
		name           string
		madeUp, honest string // keys; %d is a number
		apart          bool
	}{
		{"names", "7:visitor4:%04d", "8:customer3:ann", true},
		{"a limit without a key", "7:visitor4:%04d", "5:total", true},
		{"a name that begins another", "3:cat4:%04d", "4:cats3:ann", true},
		{"hashes", "7:visitor43#" + strings.Repeat("x", 39) + "%04d", "8:customer43#" + strings.Repeat("x", 43), true},
		{"an empty ! part", "7:visitor0!4:%04d", "8:customer0!3:ann", true},
		{"addresses and nothing", "7:visitor4@%04d", "8:customer0-", true},
		{"long names", long + "4:%04d", "#" + strings.Repeat("g", 43) + "3:ann", true},
		{"one name", "7:visitor4:%04d", "7:visitor3:ann", false},
		{"no names", "visitor/%04d", "customer/ann", false},
		{"no names, but numbers", "5:%04d-and-more", "6:ann-and-more", false},
		{"a made-up beginning", "%04d/visitor", "customer/ann", false},
		{"Gubernator's names", "gubernator/token/7:visitor%04d", "gubernator/token/8:customerann", true},
		{"one name of Gubernator's", "gubernator/token/7:visitor%04d", "gubernator/token/7:visitorann", false},
		{"descriptors", "rls1:d4:path2:/a4:user4:%04d", "rls1:d4:user3:ann", true},
		{"domains", "rls1:d4:user4:%04d", "rls1:e4:user3:ann", true},
		{"patterns", "rls1:d4:path3*/a*4:user4:%04d", "rls1:d4:path3*/b*4:user3:ann", true},
		{"values of one descriptor", "rls1:d4:user4:%04d4:path2:/a", "rls1:d4:user3:ann4:path2:/b", false},
		{"descriptors with limits of their own", "rls1:d6/MINUTE4:user4:%04d", "rls1:d6/MINUTE4:user3:ann", false},
		{"units", "rls1:d6/MINUTE4:user4:%04d", "rls1:d4/HOUR4:user3:ann", true},
	} {
		s := storeOf(t, Config{Partitions: 4, LimitKeys: 10})
		for i := range 20 {
			if _, err := s.Take(0, i%4, &bucket.Request{Key: fmt.Sprintf(c.madeUp, i), Limit: perHour(2), Cost: 1}); err != nil {
				t.Fatal(err)
			}
		}
		d, err := s.Take(0, 0, &bucket.Request{Key: c.honest, Limit: perHour(2), Cost: 1})
		if err != nil || d.Allowed != c.apart {
			t.Errorf("%s: the first request of %s = %+v, %v, want allowed %t", c.name, c.honest, d, err, c.apart)
		}
		if err := s.checkInvariants(); err != nil {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}

func TestKeyFloodSparesEqualLimitWithOtherName(t *testing.T) {
	s := storeOf(t, Config{Partitions: 4, MaxKeys: 500})
	customer := &bucket.Request{Key: "8:customer3:ann", Limit: perHour(100), Cost: 1}
	if _, err := s.Take(0, 1, customer); err != nil {
		t.Fatal(err)
	}
	for i := range 5000 {
		if _, err := s.Take(0, i%4, &bucket.Request{Key: fmt.Sprintf("7:visitor4:%04d", i), Limit: perHour(100), Cost: 90}); err != nil {
			t.Fatal(err)
		}
	}
	customer.Cost = 0
	if d, err := s.Take(0, 1, customer); err != nil || d.Remaining != 99 {
		t.Errorf("Take of the customer = %+v, %v, want 99 tokens left, as before 5,000 keys were made up", d, err)
	}
	if err := s.checkInvariants(); err != nil {
		t.Error(err)
	}
}

func TestGubernatorNamesAreBounded(t *testing.T) {
	s := storeOf(t, Config{Partitions: 4, LimitKeys: 1})
	admitted := 0
	for i := range 5000 {
		d, err := s.Take(0, i%4, &bucket.Request{Key: fmt.Sprintf("gubernator/leaky/4:%04duser", i), Limit: perHour(1), Cost: 1})
		if err != nil {
			t.Fatal(err)
		}
		if d.Allowed {
			admitted++
		}
	}
	if most := 2 * gubernatorNames; admitted > most || len(s.overflow.buckets) > gubernatorNames {
		t.Errorf("%d admitted and %d shared buckets, want at most %d and %d", admitted, len(s.overflow.buckets), most, gubernatorNames)
	}
}

func TestSharedBucketsAreBounded(t *testing.T) {
	s := storeOf(t, Config{Partitions: 4, LimitKeys: 1})
	var last error
	for i := 0; i < 40*maxOverflowBuckets && last == nil; i++ {
		_, last = s.Take(0, 0, &bucket.Request{Key: fmt.Sprintf("6:%06d1:%d", i/3, i%3), Limit: perHour(1), Cost: 1})
	}
	if !errors.Is(last, bucket.ErrFull) || len(s.overflow.buckets) != maxOverflowBuckets {
		t.Errorf("%d shared buckets, and error %v, want %d and ErrFull", len(s.overflow.buckets), last, maxOverflowBuckets)
	}
	if err := s.checkInvariants(); err != nil {
		t.Error(err)
	}
}
