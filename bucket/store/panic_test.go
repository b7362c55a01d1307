package store

import (
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
)

// The test corrupts a key's returnList, so that each call panics under the shard lock.
func TestPanicUnlocksShard(t *testing.T) {
	r := &bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10}, Cost: 1}
	for name, call := range map[string]func(s *Store, holds []Hold){
		"Take":    func(s *Store, _ []Hold) { _, _ = s.Take(0, 0, r) },
		"TakeAll": func(s *Store, _ []Hold) { _, _ = s.TakeAll(0, []Item{{Request: r}}, false) },
		"Refund":  func(s *Store, holds []Hold) { s.Refund(0, holds) },
		"Settle":  func(s *Store, _ []Hold) { _, _ = s.Settle(0, 0, &bucket.Settlement{Key: "k", ID: "r"}) },
		"Expire":  func(s *Store, _ []Hold) { s.Expire(bucket.Instant(time.Hour)) },
		"Changes": func(s *Store, _ []Hold) { s.Changes(0, 10, nil) },
		"Track":   func(s *Store, _ []Hold) { s.Track(false) },
	} {
		s := storeOf(t, Config{Partitions: 1})
		s.Track(true)
		reserve(t, s, 0, r.Limit, 1, "r", time.Minute)
		holds, err := s.TakeAll(0, []Item{{Request: r}}, true)
		if err != nil {
			t.Fatal(err)
		}
		all := s.reservations.byShard[0]
		all.due[0].perKey.returnable.tree, all.due[0].perKey, all.changed[0] = debtTree[*reservation]{}, nil, nil // the planted bug
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("%s does not panic", name)
				}
			}()
			call(s, holds)
		}()
		if !s.table.shards[0].mu.TryLock() {
			t.Errorf("%s leaves the shard locked", name)
		}
	}
}
