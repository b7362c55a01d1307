package store

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A failover runs sync calls through a holder, its replica and its successor, all in partition 0.
// Its model is the calls: a key has spent what they were told.
type failover struct {
	*testing.T
	rng      *rand.Rand
	calls    []*failoverCall
	attempts uint64
}

type failoverCall struct {
	bucket.Request
	unconfirmed Attempt // its rollback has yet to reach the successor
	isAdmitted  bool
	isSettled   bool
}

func (f *failover) must(errs ...error) {
	f.Helper()
	if err := errors.Join(errs...); err != nil {
		f.Fatal(err)
	}
}

func failoverRequests() []bucket.Request {
	quota := bucket.Limit{Burst: 1000}
	return []bucket.Request{
		{Key: "quota", Limit: quota, Cost: 2},
		{Key: "rate", Limit: bucket.Limit{Tokens: 1, Per: time.Hour, Burst: 1000}, Cost: 2},
		{Key: "reserved", Limit: quota, Cost: 3, Reserve: time.Hour},
		{Key: "slots", Limit: bucket.Limit{Window: bucket.Concurrency, Burst: 1000}, Cost: 1, Reserve: time.Hour},
	}
}

func (f *failover) newCall() *failoverCall {
	all := failoverRequests()
	c := &failoverCall{Request: all[f.rng.IntN(len(all))]}
	c.ID, c.Durability = fmt.Sprint(len(f.calls)), bucket.Sync
	f.calls = append(f.calls, c)
	return c
}

func (f *failover) try(s *Store, c *failoverCall) Attempt {
	f.attempts++
	by, items := Attempt{Coordinator: 1, Number: f.attempts}, []Item{{Request: &c.Request}}
	_, err := s.TakeFor(0, items, by)
	if f.must(err); !items[0].Decision.Allowed {
		f.Fatalf("call %s for %s is denied", c.ID, c.Key)
	}
	return by
}

func (f *failover) replicate(from, to *Store, c *failoverCall) {
	change, _ := from.Change(0, 0, c.Key, c.ID, false)
	f.must(to.Replace(0, 0, []State{change.State}), to.ImportIDs(0, 0, change.IDs), to.FollowReserved(0, 0, change.Reserved, false))
}

// serve runs the holder's last moments. The replica gets the first calls, but not always their responses.
func (f *failover) serve(holder, replica *Store) {
	for range f.rng.IntN(6) {
		c := f.newCall()
		by := f.try(holder, c)
		f.replicate(holder, replica, c)
		if c.isAdmitted = f.rng.IntN(2) == 0; !c.isAdmitted {
			c.unconfirmed = by
		}
	}
	for range f.rng.IntN(6) {
		c := f.newCall()
		if c.unconfirmed = f.try(holder, c); f.rng.IntN(2) == 0 {
			f.must(holder.Cancel(0, 0, &c.Request, c.unconfirmed))
		}
	}
}

// resume adds calls, and rolls back, retries, repeats and settles some.
func (f *failover) resume(s *Store) {
	for range f.rng.IntN(3) {
		f.newCall()
	}
	for _, c := range f.calls {
		if c.unconfirmed != (Attempt{}) {
			f.must(s.Cancel(0, 0, &c.Request, c.unconfirmed))
			c.unconfirmed = Attempt{}
		}
		if !c.isSettled && f.rng.IntN(2) == 0 {
			f.try(s, c)
			c.isAdmitted = true
		}
		if c.isAdmitted && c.Reserve > 0 && f.rng.IntN(2) == 0 {
			settled, err := s.Settle(0, 0, &bucket.Settlement{Key: c.Key, ID: c.ID, Cost: 1})
			if f.must(err); !settled.Known {
				f.Fatalf("call %s for %s has lost its reservation", c.ID, c.Key)
			}
			c.isSettled = true
		}
	}
}

func (f *failover) merge(from, to *Store, except []string) {
	states := slices.DeleteFunc(from.Export(0, 0), func(st State) bool { return slices.Contains(except, st.Key) })
	reserved := slices.DeleteFunc(from.ExportReserved(0, 0), func(r Reserved) bool { return slices.Contains(except, r.Key) })
	ids := slices.DeleteFunc(from.ExportIDs(0, 0), func(r ChargedID) bool { return slices.Contains(except, r.Key) })
	f.must(to.Restore(0, 0, states, reserved), to.ImportIDs(0, 0, ids))
}

func (f *failover) verify(s *Store) {
	for _, r := range failoverRequests() {
		want := r.Limit.Burst
		for _, c := range f.calls {
			switch {
			case c.Key != r.Key || !c.isAdmitted:
			case !c.isSettled:
				want -= c.Cost
			case r.Limit.Window != bucket.Concurrency:
				want--
			}
		}
		d, err := s.Take(0, 0, &bucket.Request{Key: r.Key, Limit: r.Limit})
		if f.must(err); d.Remaining != want {
			f.Fatalf("%s has %d tokens, expected %d", r.Key, d.Remaining, want)
		}
	}
}

func syncKeysOf(s *Store, part int) (keys []string) {
	for _, r := range s.ExportIDs(0, part) {
		if r.Refunded {
			keys = append(keys, r.Key)
		}
	}
	return keys
}

// Each admitted call is charged once, and no other is, if a merge leaves out the deposed holder's sync keys.
func TestRetriesCountOnceAfterFailover(t *testing.T) {
	newStore := func() *Store { return storeOf(t, Config{Partitions: 1}) }
	for seed := range uint64(300) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			f, deposed, successor := &failover{T: t, rng: rand.New(rand.NewPCG(seed, 1))}, newStore(), newStore()
			deposed.Track(true)
			f.serve(deposed, successor)
			deposed.FreezeChanged(0)
			f.resume(successor)
			if f.rng.IntN(2) == 0 { // a third node passes the copy on
				third := newStore()
				third.Freeze(0)
				f.merge(deposed, third, nil)
				deposed = third
			}
			merged := successor
			if f.rng.IntN(2) == 0 { // the deposed copy is there first
				merged = newStore()
			}
			f.merge(deposed, merged, syncKeysOf(deposed, 0))
			if merged != successor {
				f.merge(successor, merged, nil)
			}
			f.verify(merged)
			f.resume(merged)
			f.verify(merged)
		})
	}
}

// FreezeChanged lists the keys whose requests need confirmation, also if a former holder has admitted them.
func TestSyncKeys(t *testing.T) {
	const parts = 1 << 12 // so that some share a shard
	s, quota, slots := storeOf(t, Config{Partitions: parts}), bucket.Limit{Burst: 9}, bucket.Limit{Window: bucket.Concurrency, Burst: 9}
	take := func(part int, r bucket.Request) {
		r.Cost = 1
		if _, err := s.Take(0, part, &r); err != nil {
			t.Fatal(err)
		}
	}
	expect := func(when string, want ...string) {
		if got := syncKeysOf(s, 0); !slices.Equal(got, want) {
			t.Errorf("%s: the sync keys are %q, expected %q", when, got, want)
		}
	}
	take(0, bucket.Request{Key: "id", ID: "1", Limit: quota, Durability: bucket.Sync})
	take(0, bucket.Request{Key: "cost", ID: NewCostID(), Limit: quota, Durability: bucket.Sync})
	take(0, bucket.Request{Key: "slot", ID: "1", Limit: slots, Reserve: time.Hour, Durability: bucket.Sync})
	take(0, bucket.Request{Key: "async", ID: "1", Limit: quota, Reserve: time.Hour})
	take(0, bucket.Request{Key: "fails open", ID: "1", Limit: quota, Reserve: time.Hour, Durability: bucket.Sync, OnLost: bucket.Allow})
	take(1, bucket.Request{Key: "elsewhere", ID: "1", Limit: slots, Reserve: time.Hour, Durability: bucket.Sync})
	s.Freeze(0)
	expect("after Freeze")
	s.FreezeChanged(0)
	expect("after FreezeChanged", "cost", "id", "slot")
	states, ids, reserved := s.Export(0, 0), s.ExportIDs(0, 0), s.ExportReserved(0, 0)
	s.Hold(0)
	_ = s.ImportIDs(0, 0, ids)
	expect("in a held partition")
	s.FreezeChanged(0)
	s.Drop(0)
	expect("after Drop")
	if err := errors.Join(s.Restore(0, 0, states, reserved), s.ImportIDs(0, 0, ids)); err != nil {
		t.Fatal(err)
	}
	s.Hold(0)
	expect("at the next holder")
	s.FreezeChanged(0)
	expect("once that has stopped", "cost", "id", "slot")
	s.Drop(0)
	_ = s.ImportIDs(0, 0, slices.DeleteFunc(ids, func(r ChargedID) bool { return r.Refunded }))
	s.FreezeChanged(0)
	expect("with imported IDs")
	if s.FreezeChanged(parts) {
		t.Error("a nonexistent partition had changes")
	}
}

// A refilled bucket has nothing to replicate. Neither has an expired slot, although its hold remains.
func TestIdleKeysHaveNoChange(t *testing.T) {
	s := storeOf(t, Config{Partitions: 1})
	slot := bucket.Request{Key: "slot", ID: "1", Limit: bucket.Limit{Window: bucket.Concurrency, Burst: 1}, Cost: 1, Reserve: time.Second, Durability: bucket.Sync}
	rate := bucket.Request{Key: "rate", Limit: bucket.Limit{Tokens: 1, Per: time.Second, Burst: 1}, Cost: 1}
	if _, err := s.TakeAll(0, []Item{{Request: &slot}, {Request: &rate}}, true); err != nil {
		t.Fatal(err)
	}
	const later = bucket.Instant(2 * time.Second)
	s.Expire(later)
	for _, r := range []bucket.Request{slot, rate} {
		if c, ok := s.Change(later, 0, r.Key, r.ID, false); ok {
			t.Errorf("%s has the change %+v", r.Key, c)
		}
	}
}
