package store

import (
	"maps"
	"slices"

	"pgregory.net/rapid"

	"github.com/noriahq/noria/bucket"
)

// These actions of the model-based test (see machine) cover replication.

func (m *machine) charge(t *rapid.T) {
	r := m.request(t)
	r.Cost += rapid.Int64Range(0, 10).Draw(t, "more")
	part := partOf(r.Key)
	store := m.holder[part]
	s := m.stores[store]
	now := max(m.timeAt(store), s.minTime[part>>s.table.width])
	m.syncWaivers(now, store, r)
	if err := s.Charge(m.timeAt(store), part, r); err != nil {
		t.Fatal(err)
	}
	if r.Cost == 0 {
		return
	}
	m.ref.charge(now-m.offsets[store], r)
	if m.limits[r.Key] != r.Limit {
		m.forget(r.Key)
		m.limits[r.Key] = r.Limit
	}
	m.markUnreplicated([]*bucket.Request{r})
}

func (m *machine) markUnreplicated(requests []*bucket.Request) {
	for _, r := range requests {
		if r.Durability == bucket.Ephemeral && r.Cost > 0 {
			m.unreplicated[r.Key] = true
		}
	}
}

// changes compares a store's Changes with the reference's debts and with earlier Changes.
func (m *machine) changes(t *rapid.T) {
	for key, b := range m.ref.buckets {
		m.now = max(m.now, m.sweptAt, bucket.Instant(b.ideal.Last))
		if last := m.lastChanges[key]; last != nil {
			m.now = max(m.now, bucket.Instant(last.ideal.Last))
		}
	}
	m.sweptAt = max(m.sweptAt, m.now) // a bucket that is full at this time is not full for an older reading of the clock
	store := rapid.IntRange(0, 1).Draw(t, "store")
	most := rapid.SampledFrom([]int{0, 1, 2, 3, 100}).Draw(t, "most")
	all := rapid.Bool().Draw(t, "all") && most > 0
	for {
		changes := m.stores[store].Changes(m.timeAt(store), most, nil)
		if len(changes) > most {
			t.Fatalf("Changes(%d) = %+v", most, changes)
		}
		for i := range changes {
			m.checkChange(t, store, &changes[i])
		}
		if !all || len(changes) < most {
			break
		}
	}
	if all {
		m.checkComplete(t, store)
	}
}

func (m *machine) checkChange(t *rapid.T, store int, c *Change) {
	if m.holder[c.Partition] != store || partOf(c.Key) != c.Partition {
		t.Fatalf("%+v of store %d, which does not hold it", c, store)
	}
	debt, lower := m.expectedDebt(c.Key)
	if b := m.ref.buckets[c.Key]; c.Debt != debt || debt > 0 && b.limit != c.Limit {
		t.Fatalf("%+v, want a debt of %d", c, debt)
	}
	if c.Debt == 0 && !c.Replaces && len(c.IDs)+len(c.Reserved) == 0 {
		t.Fatalf("%+v has nothing to replicate", c)
	}
	if lower && !c.Replaces && !m.unreplicated[c.Key] {
		t.Fatalf("%+v does not replace a debt of %d", c, m.lastChanges[c.Key].debt(m.now, m.ref.plans[m.lastChanges[c.Key].limit]))
	}
	delete(m.lastChanges, c.Key)
	if b := m.ref.buckets[c.Key]; b != nil {
		m.lastChanges[c.Key] = b.clone()
	}
	if rapid.IntRange(0, 9).Draw(t, "lost") == 0 {
		m.stores[store].touch(c.Partition, c.Key, c.Replaces)
	}
	delete(m.unreplicated, c.Key)
	if c.Debt > 0 {
		m.copies = append(m.copies, machineCopy{c.Partition, []State{c.State}})
	}
}

// expectedDebt also reports whether the debt fell or the limit changed since the last Change.
func (m *machine) expectedDebt(key string) (debt int64, lower bool) {
	b, last := m.ref.buckets[key], m.lastChanges[key]
	if b != nil {
		debt = b.debt(m.now, m.ref.plans[b.limit])
	}
	if last == nil {
		return debt, false
	}
	before := last.debt(m.now, m.ref.plans[last.limit])
	return debt, before > 0 && (debt == 0 || b.limit != last.limit || before > debt)
}

func (m *machine) checkComplete(t *rapid.T, store int) {
	for _, key := range slices.AppendSeq(slices.Clone(m.keys), maps.Keys(m.ref.buckets)) {
		if m.holder[partOf(key)] != store || m.unreplicated[key] {
			continue
		}
		debt, lower := m.expectedDebt(key)
		b, last := m.ref.buckets[key], m.lastChanges[key]
		if lower || debt > 0 && (last == nil || last.limit != b.limit || last.debt(m.now, m.ref.plans[b.limit]) != debt) {
			t.Fatalf("key %q owes %d, and Changes has not returned that", key, debt)
		}
	}
}

// forgetChanges simulates a new replica.
func (m *machine) forgetChanges(part int) {
	maps.DeleteFunc(m.lastChanges, func(key string, _ *refBucket) bool { return partOf(key) == part })
	maps.DeleteFunc(m.unreplicated, func(key string, _ bool) bool { return partOf(key) == part })
}

// losePartition simulates a failover without a replica.
func (m *machine) losePartition(t *rapid.T) {
	part := rapid.IntRange(0, machineParts-1).Draw(t, "part")
	s := m.stores[m.holder[part]]
	s.Drop(part)
	delete(m.ref.cold, part)
	if rapid.Bool().Draw(t, "cold") {
		s.SetCold(part, m.timeAt(m.holder[part]), true)
		m.ref.cold[part] = m.now
	}
	maps.DeleteFunc(m.ref.ids, func(k idKey, _ refIDEntry) bool { return k.part == part })
	m.forgetChanges(part)
	maps.DeleteFunc(m.ref.buckets, func(key string, _ *refBucket) bool { return partOf(key) == part })
	for _, key := range m.keys {
		if partOf(key) == part {
			m.forget(key)
		}
	}
}

func (m *machine) freezeAndHold(t *rapid.T) {
	part := rapid.IntRange(0, machineParts-1).Draw(t, "part")
	s := m.stores[m.holder[part]]
	s.Freeze(part)
	if changes := s.Changes(m.timeAt(m.holder[part]), 100, nil); slices.ContainsFunc(changes,
		func(c Change) bool { return c.Partition == part }) {
		t.Fatalf("%+v of partition %d, which is frozen", changes, part)
	} else {
		for i := range changes {
			s.touch(changes[i].Partition, changes[i].Key, changes[i].Replaces)
		}
	}
	s.Hold(part)
	s.touchAll(part)
	m.forgetChanges(part)
}

func (m *machine) moveIDs(t *rapid.T, part, to int, transit bucket.Instant) {
	from := m.holder[part]
	ids := m.stores[from].ExportIDs(m.timeAt(from), part)
	if err := m.stores[to].ImportIDs(m.timeAt(to)+transit, part, ids); err != nil {
		t.Fatal(err)
	}
	for k, cached := range m.ref.ids {
		age := max(0, m.now.Sub(cached.at))
		switch {
		case k.part != part:
		case age > m.ref.idAge:
			delete(m.ref.ids, k)
		default:
			m.ref.ids[k] = refIDEntry{cached.decision, m.now + transit - bucket.Instant(age)}
		}
	}
}

func (m *machine) moveCold(part, to int, transit bucket.Instant) {
	from := m.holder[part]
	since, cold := m.stores[from].Cold(part)
	if !cold {
		return
	}
	age := m.timeAt(from) - since
	m.stores[to].SetCold(part, m.timeAt(to)+transit-age, true)
	m.ref.cold[part] = m.now + transit - age
}
