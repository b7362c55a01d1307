package store

import (
	"fmt"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
)

func slotRequest(t *testing.T, id string, ttl time.Duration) *bucket.Request {
	t.Helper()
	return &bucket.Request{Key: "k", Limit: mustParse(t, "concurrency 1"), Cost: 1, ID: id, Reserve: ttl, Durability: bucket.Sync}
}

func isAdmitted(t *testing.T, s *Store, now bucket.Instant, r *bucket.Request, by Attempt) bool {
	t.Helper()
	items := []Item{{Request: r}}
	if _, err := s.TakeFor(now, items, by); err != nil {
		t.Fatal(err)
	}
	return items[0].Decision.Allowed
}

// An attempt outlasts its slot, and a retry with its ID gets the slot. The attempt's rollback comes last.
func TestLateRollbackKeepsSlotOfRetry(t *testing.T) {
	const second = bucket.Instant(time.Second)
	config := Config{Partitions: 1, MaxReservations: 2}
	evict := func(t *testing.T, s *Store, now bucket.Instant) {
		t.Helper()
		for i := range 3 {
			id := fmt.Sprint("other", i)
			reserve(t, s, now, mustParse(t, "concurrency 1"), 1, id, time.Minute)
			settle(t, s, now, id, 0)
		}
	}
	for name, meanwhile := range map[string]func(t *testing.T, s *Store) (*Store, bucket.Instant){
		"nothing": func(_ *testing.T, s *Store) (*Store, bucket.Instant) { return s, second },
		"handoff": func(t *testing.T, s *Store) (*Store, bucket.Instant) {
			to := storeOf(t, config)
			movePartition(t, second, 0, s, to)
			return to, second
		},
		"failover": func(t *testing.T, s *Store) (*Store, bucket.Instant) {
			heir := storeOf(t, config)
			if err := heir.FollowReserved(0, 0, s.ExportReserved(0, 0), false); err != nil {
				t.Fatal(err)
			}
			return heir, second
		},
		"reset": func(t *testing.T, s *Store) (*Store, bucket.Instant) {
			if err := s.Reset(0, "k"); err != nil {
				t.Fatal(err)
			}
			return s, second
		},
		"eviction": func(t *testing.T, s *Store) (*Store, bucket.Instant) {
			evict(t, s, second)
			return s, second
		},
		"final retry and eviction": func(t *testing.T, s *Store) (*Store, bucket.Instant) {
			isAdmitted(t, s, second, slotRequest(t, "ann", time.Millisecond), Attempt{})
			evict(t, s, 2*second)
			return s, 2 * second
		},
		"no quorum": func(_ *testing.T, s *Store) (*Store, bucket.Instant) {
			s.Expire(0) // holds do not expire
			return s, 2 * bucket.Instant(endedRetention)
		},
	} {
		for _, retry := range []Attempt{{}, {Coordinator: 1, Number: 2}} {
			t.Run(fmt.Sprint(name, retry), func(t *testing.T) {
				s, first := storeOf(t, config), Attempt{Coordinator: 1, Number: 1}
				r := slotRequest(t, "ann", 200*time.Millisecond)
				items := []Item{{Request: r}}
				holds, err := s.TakeFor(0, items, first)
				if err != nil {
					t.Fatal(err)
				}
				holder, now := meanwhile(t, s)
				if !isAdmitted(t, holder, now, slotRequest(t, "ann", time.Minute), retry) {
					t.Fatal("the retry is denied")
				}
				s.Refund(now, holds)
				if err := holder.Cancel(now, 0, r, first); err != nil {
					t.Fatal(err)
				}
				if isAdmitted(t, holder, now, slotRequest(t, "bob", time.Minute), Attempt{}) {
					t.Error("a second caller has the slot")
				}
			})
		}
	}
}

// A replica's slots expire a little later than the holder's, or before a renewal arrives.
func TestReplicaFollowsSlotAcrossExpiry(t *testing.T) {
	const ms = bucket.Instant(time.Millisecond)
	config := Config{Partitions: 1}
	follow := func(heir *Store, now bucket.Instant, all []Reserved) {
		t.Helper()
		if err := heir.FollowReserved(now, 0, all, false); err != nil {
			t.Fatal(err)
		}
	}
	isTaken := func(s *Store, now bucket.Instant) bool {
		return !isAdmitted(t, s, now, slotRequest(t, "bob", time.Minute), Attempt{})
	}

	holder, heir := storeOf(t, config), storeOf(t, config)
	isAdmitted(t, holder, 0, slotRequest(t, "ann", time.Minute), Attempt{})
	settle(t, holder, 0, "ann", 0)
	isAdmitted(t, holder, 0, slotRequest(t, "ann", 100*time.Millisecond), Attempt{})
	follow(heir, 50*ms, holder.ExportReserved(0, 0))
	isAdmitted(t, holder, 110*ms, slotRequest(t, "ann", time.Minute), Attempt{})
	follow(heir, 120*ms, holder.ExportReserved(110*ms, 0))
	if !isTaken(heir, 200*ms) {
		t.Error("the replica lacks a slot that was taken again just after it expired")
	}

	holder, heir = storeOf(t, config), storeOf(t, config)
	isAdmitted(t, holder, 0, slotRequest(t, "ann", 100*time.Millisecond), Attempt{})
	follow(heir, 0, holder.ExportReserved(0, 0))
	lapsed := heir.ExportReserved(110*ms, 0)
	isAdmitted(t, holder, 90*ms, slotRequest(t, "ann", time.Minute), Attempt{})
	follow(heir, 120*ms, holder.ExportReserved(90*ms, 0))
	follow(holder, 120*ms, lapsed)
	if !isTaken(heir, 200*ms) || !isTaken(holder, 200*ms) {
		t.Error("a copy that expired has ended a renewed slot")
	}
}

// A holder that has forgotten a released slot counts its ID's rounds from 1 again.
func TestReplicaFollowsSlotWithForgottenID(t *testing.T) {
	const lag = 50 * bucket.Instant(time.Millisecond)
	for name, tt := range map[string]struct {
		at       bucket.Instant
		others   int // released slots, which evict the first at the holder
		isLatest bool
		isTaken  bool
	}{
		"past retention":  {at: bucket.Instant(endedRetention), isTaken: true},
		"evicted":         {at: second, others: 3, isLatest: true, isTaken: true},
		"delayed message": {at: second},
	} {
		holder, heir := storeOf(t, Config{Partitions: 1, MaxReservations: 2}), storeOf(t, Config{Partitions: 1})
		ann := slotRequest(t, "ann", time.Hour)
		isAdmitted(t, holder, 0, ann, Attempt{})
		message := holder.ExportReserved(0, 0)
		settle(t, holder, 0, "ann", 0)
		noErrors(t, heir.FollowReserved(lag, 0, holder.ExportReserved(0, 0), true))
		for i := range tt.others {
			reserve(t, holder, 0, ann.Limit, 1, fmt.Sprint(i), time.Minute)
			settle(t, holder, 0, fmt.Sprint(i), 0)
		}
		if tt.isTaken {
			isAdmitted(t, holder, tt.at, ann, Attempt{})
			message = holder.ExportReserved(tt.at, 0)
		}
		noErrors(t, heir.FollowReserved(tt.at, 0, message, tt.isLatest))
		if got := !isAdmitted(t, heir, tt.at+second, slotRequest(t, "bob", time.Minute), Attempt{}); got != tt.isTaken {
			t.Errorf("%s: the slot is taken at the replica: %t, want %t", name, got, tt.isTaken)
		}
	}
}
