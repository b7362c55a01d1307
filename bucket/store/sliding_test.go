package store_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
)

// A timedKey is one key of a Store, with a clock.
type timedKey struct {
	t     rapid.TB
	store *store.Store
	now   bucket.Instant
	key   string
	limit bucket.Limit
	ids   int

	rejected int // calls of OnQuotaRejected
}

func newTimedKey(t rapid.TB, limit string) *timedKey {
	k := &timedKey{t: t, key: "ann", limit: bucket.MustParseLimit(limit)}
	k.store = k.newStore(0)
	return k
}

func (k *timedKey) must(err error) {
	k.t.Helper()
	if err != nil {
		k.t.Fatal(err)
	}
}

func (k *timedKey) newStore(maxKeys int) *store.Store {
	s, err := store.New(store.Config{Partitions: 1, MaxKeys: maxKeys, OnQuotaRejected: func(bucket.Limit) { k.rejected++ }})
	k.must(err)
	s.Track(true)
	return s
}

func (k *timedKey) wait(d time.Duration) { k.now += bucket.Instant(d) }

func (k *timedKey) request(cost int64) *bucket.Request {
	return &bucket.Request{Key: k.key, Limit: k.limit, Cost: cost, Durability: bucket.Sync}
}

func (k *timedKey) take(cost int64) bucket.Decision {
	k.t.Helper()
	d, err := k.store.Take(k.now, 0, k.request(cost))
	k.must(err)
	return d
}

func (k *timedKey) reserve(cost int64) (id string, d bucket.Decision) {
	k.ids++
	r := k.request(cost)
	r.ID, r.Reserve = fmt.Sprint("id", k.ids), time.Hour
	d, err := k.store.Take(k.now, 0, r)
	k.must(err)
	return r.ID, d
}

func (k *timedKey) settle(id string, cost int64, outcome bucket.Outcome) {
	k.t.Helper()
	settled, err := k.store.Settle(k.now, 0, &bucket.Settlement{Key: k.key, ID: id, Cost: cost, Outcome: outcome})
	if err != nil || !settled.Known {
		k.t.Fatalf("settle %s: %+v, %v", id, settled, err)
	}
}

func (k *timedKey) level() store.Level {
	level, err := k.store.Level(k.now, 0, k.key, k.limit)
	k.must(err)
	return level
}

func (k *timedKey) expectLeft(want int64) {
	k.t.Helper()
	if d := k.take(0); d.Remaining != want {
		k.t.Fatalf("at %v: %+v, expected %d remaining", time.Duration(k.now), d, want)
	}
}

func (k *timedKey) copyTo(to, from *store.Store) *store.Store {
	k.must(to.Restore(k.now, 0, from.Export(k.now, 0), from.ExportReserved(k.now, 0)))
	return to
}

// replicate sends the changes to a replica. If inOrder is false, the replica may not replace its state.
func (k *timedKey) replicate(to *store.Store, inOrder bool) {
	for _, c := range k.store.Changes(k.now, 1000, nil) {
		apply := to.Follow
		if c.Replaces && inOrder {
			apply = to.Replace
		}
		k.must(apply(k.now, 0, []store.State{c.State}))
		k.must(to.FollowReserved(k.now, 0, c.Reserved, false))
		k.store.Acknowledge(&c)
	}
}

type loggedEvent struct {
	at     bucket.Instant
	tokens int64
	late   time.Duration // how much later than exactly its tokens may return
	mayEnd bool          // it has left the exact window
	id     string        // of its open reservation
	by     store.Attempt // that holds it
}

// An eventLog compares a Store with a plain list of its admissions.
type eventLog struct {
	*timedKey
	events  []*loggedEvent
	replica *store.Store
	stale   *store.Store // an outdated copy, or nil
}

// owed returns the fewest and the most tokens that the window may have at a time.
func (m *eventLog) owed(at bucket.Instant) (least, most int64) {
	for _, e := range m.events {
		if at.Sub(e.at) < m.limit.Per && !e.mayEnd {
			least += e.tokens
		}
		if at.Sub(e.at) < m.limit.Per+e.late {
			most += e.tokens
		}
	}
	return least, most
}

func (m *eventLog) add(e *loggedEvent) {
	e.at = m.now
	if m.limit.Burst > 32 {
		e.late = m.limit.Per / 32
	}
	m.events = append(m.events, e)
}

func (m *eventLog) verify(d bucket.Decision, e *loggedEvent) {
	room := m.limit.Burst - e.tokens
	least, most := m.owed(m.now)
	if d.Allowed && least > room || !d.Allowed && most <= room {
		m.t.Fatalf("cost %d under %v got %+v with %d to %d in the window", e.tokens, m.limit, d, least, most)
	}
	if d.Allowed {
		m.add(e)
		return
	}
	then, _ := m.owed(m.now + bucket.Instant(d.RetryAfter))
	if _, before := m.owed(m.now + bucket.Instant(d.RetryAfter) - 1); then > room || before <= room {
		m.t.Fatalf("cost %d under %v: RetryAfter %v is not when there is room", e.tokens, m.limit, d.RetryAfter)
	}
}

func (m *eventLog) drawCost(t *rapid.T) int64 {
	return rapid.Int64Range(1, m.limit.Burst/3+1).Draw(t, "cost")
}

func (m *eventLog) drawEvent(t *rapid.T, fits func(*loggedEvent) bool) *loggedEvent {
	all := slices.DeleteFunc(slices.Clone(m.events), func(e *loggedEvent) bool { return !fits(e) })
	if len(all) == 0 {
		t.Skip("no such event")
	}
	return rapid.SampledFrom(all).Draw(t, "event")
}

func (m *eventLog) Wait(t *rapid.T) {
	m.wait(time.Duration(rapid.Int64Range(0, 80).Draw(t, "wait") * int64(m.limit.Per) / 160))
	for _, e := range m.events {
		e.mayEnd = e.mayEnd || m.now.Sub(e.at) >= m.limit.Per
		if m.now.Sub(e.at) >= m.limit.Per+e.late {
			e.tokens = 0
		}
	}
	m.store.Sweep(m.now, 1)
}

func (m *eventLog) Take(t *rapid.T) {
	cost := m.drawCost(t)
	m.verify(m.take(cost), &loggedEvent{tokens: cost})
}

func (m *eventLog) Reserve(t *rapid.T) {
	cost := m.drawCost(t)
	id, d := m.reserve(cost)
	m.verify(d, &loggedEvent{tokens: cost, id: id})
}

func (m *eventLog) Settle(t *rapid.T) {
	e := m.drawEvent(t, func(e *loggedEvent) bool { return e.id != "" })
	cost := rapid.Int64Range(0, 2*e.tokens).Draw(t, "final")
	m.settle(e.id, cost, bucket.NoOutcome)
	if cost > e.tokens {
		m.add(&loggedEvent{tokens: cost - e.tokens})
	}
	e.id, e.tokens = "", min(e.tokens, cost)
}

func (m *eventLog) Clear(t *rapid.T) {
	cleared := m.drawEvent(t, func(e *loggedEvent) bool { return e.id != "" })
	m.settle(cleared.id, 0, bucket.Cleared)
	m.events = slices.DeleteFunc(m.events, func(e *loggedEvent) bool { return e == cleared || e.id == "" })
}

func (m *eventLog) Hold(t *rapid.T) {
	m.ids++
	e := &loggedEvent{tokens: m.drawCost(t), by: store.Attempt{Coordinator: 1, Number: uint64(m.ids)}}
	items := []store.Item{{Request: m.request(e.tokens)}}
	items[0].Request.ID = fmt.Sprint(e.by)
	_, err := m.store.TakeFor(m.now, items, e.by)
	m.must(err)
	m.verify(items[0].Decision, e)
}

// Cancel may repeat a cancellation.
func (m *eventLog) Cancel(t *rapid.T) {
	e := m.drawEvent(t, func(e *loggedEvent) bool { return e.by.Number > 0 && m.now.Sub(e.at) < store.HoldFor })
	m.must(m.store.Cancel(m.now, 0, &bucket.Request{Key: m.key, ID: fmt.Sprint(e.by)}, e.by))
	e.tokens = 0
}

func (m *eventLog) ChangeLimit(t *rapid.T) {
	m.limit.Burst = rapid.SampledFrom([]int64{1, 5, 32, 33, 1000}).Draw(t, "tokens")
	m.limit.Per = rapid.SampledFrom([]time.Duration{time.Second, 2 * time.Second}).Draw(t, "period")
	m.Take(t)
	m.replicate(m.replica, true)
	m.stale = nil // it would bring back its own limit
	m.Wait(t)
}

func (m *eventLog) Replicate(t *rapid.T) { m.replicate(m.replica, rapid.Bool().Draw(t, "in order")) }

// Move continues on the replica, with or without a handoff.
func (m *eventLog) Move(t *rapid.T) {
	if rapid.Bool().Draw(t, "handoff") {
		m.copyTo(m.replica, m.store)
	} else {
		m.Replicate(t)
	}
	m.stale, m.store, m.replica = m.store, m.replica, m.copyTo(m.newStore(0), m.replica)
}

func (m *eventLog) MergeStale(t *rapid.T) {
	if m.stale == nil {
		t.Skip("no outdated copy")
	}
	m.copyTo(m.store, m.stale)
}

func (m *eventLog) Check(t *rapid.T) {
	level := m.level()
	if least, most := m.owed(m.now); level.Spent+level.Reserved < least || level.Spent+level.Reserved > most {
		t.Fatalf("%+v under %v, expected %d to %d in the window", level, m.limit, least, most)
	}
}

func TestSlidingMatchesEventLog(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := &eventLog{timedKey: newTimedKey(t, "sliding 5 per 1s")}
		m.replica = m.newStore(0)
		m.ChangeLimit(t)
		t.Repeat(rapid.StateMachineActions(m))
	})
}

func TestSlidingStateIsBounded(t *testing.T) {
	k := newTimedKey(t, "sliding 100000 per 1h")
	for range 3000 {
		k.take(1)
		k.wait(2 * time.Second)
	}
	if st, _ := k.store.State(k.now, 0, k.key); len(st.Steps) > 300 {
		t.Errorf("a busy key has %d bytes of steps", len(st.Steps))
	}
	k.wait(2 * time.Hour)
	k.store.Sweep(k.now, 1)
	if k.store.Stats().Keys != 0 {
		t.Error("the key outlives its window")
	}
	all := k.store
	for range 100 { // independent copies, whose tokens all count
		k.store = k.newStore(0)
		k.take(1)
		k.copyTo(all, k.store)
		k.wait(time.Second)
	}
	if st, _ := all.State(k.now, 0, k.key); st.Debt != 100 || len(st.Steps) > store.MaxStepBytes {
		t.Errorf("100 merged copies owe %d in %d bytes", st.Debt, len(st.Steps))
	}
}

func TestSlidingKeepsDebtOfOtherKinds(t *testing.T) {
	for _, other := range []string{"10/h", "quota 10", "window 10 per 1h"} {
		k := newTimedKey(t, other)
		replica := k.newStore(0)
		k.take(2)
		before, _ := k.reserve(3)
		k.replicate(replica, true)
		k.limit = bucket.MustParseLimit("sliding 8 per 1h")
		during, _ := k.reserve(1)
		k.replicate(replica, false)
		k.store = replica
		k.expectLeft(2)
		k.settle(before, 0, bucket.NoOutcome)
		k.expectLeft(5)
		k.limit = bucket.MustParseLimit(other)
		k.take(1)
		k.settle(during, 0, bucket.NoOutcome)
		k.expectLeft(7)
	}
}

func TestSlidingGiveChoosesItsTokens(t *testing.T) {
	for served, want := range map[bool]time.Duration{false: 50 * time.Minute, true: time.Hour} {
		k := newTimedKey(t, "sliding 2 per 1h")
		k.take(1)
		k.wait(10 * time.Minute)
		k.take(1)
		if d := k.take(0); d.NextToken(&k.limit) != 50*time.Minute {
			t.Errorf("an empty window reports %+v", d)
		}
		r := k.request(1)
		r.Served = served
		if given, d, err := k.store.Credit(k.now, 0, r); given != 1 || d.ResetAfter != want || err != nil {
			t.Errorf("Served %v: gave %d, %+v, %v; expected a reset after %v", served, given, d, err, want)
		}
	}
}

func TestSlidingResetOutlivesStaleCopy(t *testing.T) {
	k := newTimedKey(t, "sliding 3 per 1h")
	k.take(3)
	stale := k.copyTo(k.newStore(0), k.store)
	k.must(k.store.Reset(0, k.key))
	k.copyTo(k.store, stale)
	k.expectLeft(3)
}

func TestSlidingColdStartBansNobody(t *testing.T) {
	k := newTimedKey(t, "sliding 3 per 1h ban 1d")
	k.store.SetCold(0, 0, true)
	k.wait(20 * time.Minute)
	r := k.request(1)
	r.ColdStart = bucket.Empty
	for range 2 {
		if d, err := k.store.Take(k.now, 0, r); d.Allowed || d.Banned || d.RetryAfter != 40*time.Minute || err != nil {
			t.Errorf("%+v, %v; expected a denial for 40m", d, err)
		}
	}
}

func FuzzImportSteps(f *testing.F) {
	seed := newTimedKey(f, "sliding 100 per 1h")
	for range 5 {
		seed.take(2)
		seed.wait(time.Minute)
	}
	st, _ := seed.store.State(seed.now, 0, seed.key)
	f.Add(st.Steps)
	f.Add(st.Steps[:len(st.Steps)-1])
	f.Fuzz(func(t *testing.T, steps string) {
		k := newTimedKey(t, "sliding 100 per 1h")
		err := k.store.Import(0, 0, []store.State{st, {Key: k.key, Limit: k.limit, Steps: steps}})
		if err != nil && !errors.Is(err, bucket.ErrLimit) {
			t.Fatal(err)
		}
		k.take(1)
		before := k.level()
		k.store = k.copyTo(k.newStore(0), k.store)
		if k.level() != before {
			t.Errorf("a copy has %+v instead of %+v", k.level(), before)
		}
	})
}
