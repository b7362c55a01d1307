package store

import (
	"errors"
	"maps"
	"math/big"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/internal/ideal"
	"pgregory.net/rapid"
)

// These state machine actions refund and move buckets.

// refund undoes a charge, and checks that the debt falls by at most that much.
func (m *machine) refund(t *rapid.T) {
	if len(m.holds) == 0 {
		return
	}
	i := rapid.IntRange(0, len(m.holds)-1).Draw(t, "hold")
	mh := m.holds[i]
	m.holds = slices.Delete(m.holds, i, i+1)
	s := m.stores[mh.store]
	s.Refund(m.timeAt(mh.store), mh.holds)
	for _, h := range mh.holds {
		part, key := h.of()
		if m.holder[part] != mh.store || !m.holdModel.release(t, h) {
			continue
		}
		if id := (idKey{part, h.charge.id, key}); m.holdModel.last[id] == h.charge {
			delete(m.ref.ids, id)
		}
		m.refundReference(t, s, mh.store, h, mh.holds)
		m.unreplicated[key] = m.unreplicated[key] || h.charge.ephemeral
		n := m.holdModel.admissions[h.charge]
		if n.generation == m.generations[n.key] {
			m.admitted[n.key][n.index].Cost = 0
		}
	}
}

// refundReference mirrors the store's refund in the reference.
func (m *machine) refundReference(t *rapid.T, s *Store, store int, h Hold, holds []Hold) {
	part, key := h.of()
	r, b := find(s, part, key), m.ref.buckets[key]
	if r == nil || b == nil {
		return
	}
	plan := s.plans.at(r.plan())
	debt := r.bucket.Owed(m.timeAt(store), plan)
	before, units := b.debt(m.now, plan), int64(0)
	for _, other := range holds {
		if _, of := other.of(); of == key {
			units += other.charge.receipt.Units()
		}
	}
	if debt > before || debt < before-units {
		t.Fatalf("Refund of %+v: owes %d before (under %v) and %d after (under %v)", h, before, b.limit, debt, plan.Limit())
	}
	if debt == before {
		return
	}
	if plan.HasWindows() {
		b.win.Taken = debt
		return
	}
	b.set(max(m.now, bucket.Instant(b.ideal.Last)), plan, debt)
}

func (m *machine) move(t *rapid.T) {
	part := rapid.IntRange(0, machineParts-1).Draw(t, "part")
	from := m.holder[part]
	to := 1 - from
	m.stores[from].Freeze(part)
	states := m.checkExport(t, part)
	transit := bucket.Instant(rapid.Int64Range(0, int64(time.Second)).Draw(t, "transit"))
	m.moveIDs(t, part, to, transit)
	m.moveCold(part, to, transit)
	m.now += transit
	m.stores[from].Drop(part)
	m.holder[part] = to
	defer func() { m.stores[to].touchAll(part) }() // for the new replica
	if rapid.Bool().Draw(t, "hold first") {
		m.stores[to].Hold(part)
	} else {
		defer m.stores[to].Hold(part)
	}
	m.forgetChanges(part)
	for key := range m.ref.buckets {
		if partOf(key) == part {
			delete(m.ref.buckets, key)
		}
	}
	m.importStates(t, part, states, true)
}

// checkExport compares exported states with the reference. It advances the clock, because no state
// arrives before it was made.
func (m *machine) checkExport(t *rapid.T, part int) []State {
	store := m.holder[part]
	for key, b := range m.ref.buckets {
		if partOf(key) == part {
			m.now = max(m.now, bucket.Instant(b.ideal.Last))
		}
	}
	states := m.stores[store].Export(m.timeAt(store), part)
	want := make(map[string]int64)
	for key, b := range m.ref.buckets {
		if debt := b.debt(m.now, m.ref.plans[b.limit]); partOf(key) == part && debt > 0 {
			want[key] = debt
		}
	}
	got := make(map[string]int64)
	for _, st := range states {
		if st.Debt > 0 {
			got[st.Key] = st.Debt
		}
	}
	if !maps.Equal(got, want) {
		t.Fatalf("Export(%d) = %v, want %v", part, got, want)
	}
	return states
}

func (m *machine) importStates(t *rapid.T, part int, states []State, whole bool) {
	store := m.holder[part]
	for i := range states {
		m.syncWaivers(m.timeAt(store), store, &bucket.Request{Key: states[i].Key})
	}
	if err := m.stores[store].Import(m.timeAt(store), part, states); err != nil {
		t.Fatal(err)
	}
	for _, st := range states {
		if st.Debt == 0 { // a full bucket in a cold partition
			m.ref.buckets[st.Key] = m.ref.newBucket(st.Limit)
			m.ref.mergeParked(m.now, st.Key)
			continue
		}
		plan := m.ref.plans[st.Limit]
		b := m.ref.bucketUnder(m.now, st.Key, st.Limit)
		if whole {
			b = m.ref.newBucket(st.Limit)
		} else if m.limits[st.Key] != st.Limit {
			m.forget(st.Key)
			m.limits[st.Key] = st.Limit
		}
		other := m.ref.newBucket(st.Limit)
		m.setArrived(other, plan, st)
		if m.ref.owesMore(b, other) {
			owed := b.debt(m.now, plan)
			if st.Limit.Window != bucket.None { // even if the other debt belongs to a future window
				other.win.Taken = max(other.win.Taken, owed)
			}
			b = other
		} else if b.ideal.Full.Cmp(other.ideal.Full) == 0 {
			b.ideal.Last = min(b.ideal.Last, other.ideal.Last)
		}
		m.ref.park(m.now, st.Key, st.Limit)
		m.ref.buckets[st.Key] = b
		m.ref.mergeParked(m.now, ownerOf(st.Key))
	}
}

func (m *machine) setArrived(b *refBucket, plan *bucket.Plan, st State) {
	got := plan.Arrive(m.now, st.Debt, st.Left)
	if !plan.HasWindows() {
		b.set(m.now, plan, st.Debt)
		return
	}
	if got.Debt() > 0 {
		b.win.Start, b.win.End = b.win.Bounds(wallAt(m.now + bucket.Instant(plan.Left(m.now, got)) - 1))
		b.win.Taken = got.Debt()
	}
}

func (r *reference) owesMore(a, b *refBucket) bool {
	if a.limit.Window == bucket.None {
		zero := new(big.Int)
		return b.ideal.Full.Cmp(ideal.Max(zero, a.ideal.Full)) > 0
	}
	return b.win.Taken > 0 &&
		(a.win.Taken == 0 || b.win.Start.After(a.win.Start) || b.win.Start.Equal(a.win.Start) && b.win.Taken > a.win.Taken)
}

func (m *machine) checkAll(t *rapid.T) {
	for _, s := range m.stores {
		if err := s.checkInvariants(); err != nil {
			t.Fatal(err)
		}
	}
	for key, as := range m.admitted {
		if l := m.limits[key]; l.Window == bucket.None {
			if err := newIdeal(l).CheckAdmitted(as); err != nil {
				t.Fatalf("key %q: %v", key, err)
			}
		}
	}
}

func (m *machine) dropSwept() {
	for key := range m.ref.buckets {
		if find(m.stores[m.holder[partOf(key)]], partOf(key), key) == nil {
			delete(m.ref.buckets, key)
		}
	}
}

func (m *machine) sendInvalid(t *rapid.T) {
	r := m.request(t)
	part, want := partOf(r.Key), error(nil)
	store := m.holder[part]
	switch rapid.IntRange(0, 7).Draw(t, "wrong") {
	case 0:
		r.Key, want = "", bucket.ErrKey
	case 1:
		r.Key, want = "\xff", bucket.ErrKey
	case 2:
		r.Cost, want = -1, bucket.ErrCost
	case 3:
		r.Cost, want = r.Limit.Burst+1, bucket.ErrCost
	case 4:
		r.Limit, want = bucket.Limit{}, bucket.ErrLimit
	case 5:
		r.ID, want = "\xff", bucket.ErrID
	case 6:
		part, want = machineParts, ErrMoved
	case 7:
		part, want = -1, ErrMoved
	}
	if _, err := m.stores[store].Take(m.timeAt(store), part, r); !errors.Is(err, want) {
		t.Fatalf("Take(%d, %+v): error %v, want %v", part, r, err, want)
	}
}
