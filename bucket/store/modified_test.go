package store

import (
	"errors"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
)

// Modified is a dirty flag that reading clears. The table has one entry per kind of write: charges
// and refunds, updates from other stores (Import, Follow, Replace), and marking a partition as
// served (Hold), not served (Freeze) or lost (SetCold).
func TestModifiedReportsEachWriteOnce(t *testing.T) {
	l, by := mustParse(t, "1000/s"), Attempt{Coordinator: 1, Number: 1}
	request := func(key string, cost int64) *bucket.Request { return &bucket.Request{Key: key, Limit: l, Cost: cost} }
	take := func(s *Store, r *bucket.Request) error { _, err := s.Take(0, 0, r); return err }
	state := []State{{Key: "new", Limit: l, Debt: 1}}
	var holds []Hold
	changes := map[string]func(s *Store) error{
		"take":          func(s *Store) error { return take(s, request("k", 1)) },
		"take, new key": func(s *Store) error { return take(s, request("new", 1)) },
		"take, no heir": func(s *Store) error {
			return take(s, &bucket.Request{Key: "k", Limit: l, Cost: 1, Durability: bucket.Ephemeral})
		},
		"deny, convert": func(s *Store) error {
			return take(s, &bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 2}, Cost: 2})
		},
		"give":     func(s *Store) error { _, _, err := s.Credit(0, 0, request("k", 1)); return err },
		"drain":    func(s *Store) error { _, _, err := s.Drain(0, 0, request("k", 1)); return err },
		"charge":   func(s *Store) error { return s.Charge(0, 0, request("k", 1)) },
		"overdraw": func(s *Store) error { return s.Overdraw(0, 0, request("k", 1)) },
		"lend": func(s *Store) error {
			_, err := s.Lend(0, 0, request("k", 10), &Lending{Borrower: "b", Serial: 1, For: time.Second})
			return err
		},
		"settle": func(s *Store) error {
			_, err := s.Settle(0, 0, &bucket.Settlement{Key: "reserved", ID: "r"})
			return err
		},
		"refund":     func(s *Store) error { s.Refund(0, holds); return nil },
		"cancel":     func(s *Store) error { return s.Cancel(0, 0, request("k", 5), by) },
		"reset":      func(s *Store) error { return s.Reset(0, "k") },
		"import":     func(s *Store) error { return s.Import(0, 0, state) },
		"follow":     func(s *Store) error { return s.Follow(0, 0, state) },
		"replace":    func(s *Store) error { return s.Replace(0, 0, state) },
		"import IDs": func(s *Store) error { return s.ImportIDs(0, 1, s.ExportIDs(0, 0)) },
		"import reservations": func(s *Store) error {
			return s.ImportReserved(0, 1, s.ExportReserved(0, 0))
		},
		"cold":   func(s *Store) error { s.SetCold(0, 0, true); return nil },
		"drop":   func(s *Store) error { s.Drop(0); return nil },
		"freeze": func(s *Store) error { s.Freeze(0); return nil },
		"hold":   func(s *Store) error { s.Hold(0); return nil },
		"epoch":  func(s *Store) error { s.SetEpoch(time.Unix(1, 0)); return nil },
	}
	for name, change := range changes {
		s := storeOf(t, Config{Partitions: 2})
		s.Track(true)
		var err error
		holds, err = s.TakeFor(0, []Item{{Request: request("k", 5)}}, by)
		if err := errors.Join(err, take(s, &bucket.Request{Key: "reserved", Limit: l, Cost: 5, ID: "r", Reserve: time.Minute})); err != nil {
			t.Fatal(err)
		}
		s.Modified()
		s.Changes(0, 10, nil)
		s.Export(0, 0)
		s.Sweep(0, 2)
		s.Expire(0)
		if err := errors.Join(take(s, request("k", 0)), take(s, request("new", 0))); err != nil || s.Modified() {
			t.Fatalf("reading fails or counts as a modification: %v", err)
		}
		if err := change(s); err != nil || !s.Modified() || s.Modified() {
			t.Errorf("%s fails or is not reported exactly once: %v", name, err)
		}
	}
}
