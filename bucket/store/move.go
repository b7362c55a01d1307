package store

import (
	"cmp"
	"time"

	"github.com/noriahq/noria/bucket"
)

// This file exports and imports buckets for handoffs, replication and merges.

// A State is a bucket as stores exchange it. It has amounts and durations, but no clock readings.
type State struct {
	// Key is a request's key. A non-UTF-8 key is only for other stores, such as the parked spend of
	// a key's former quota or window.
	Key string

	Limit bucket.Limit

	// Debt is in the units of the limit's Plan, which are the same on all nodes. It does not refill
	// in transit.
	Debt int64

	// Left is the time until the window ends, 0 for limits without windows.
	Left time.Duration

	// Waived is additional debt of a rate's bucket, in the same units. It counts only if the key gets a limit with a
	// larger burst.
	Waived int64

	// Assumed is the part of Debt that was only assumed, after a failover lost the bucket: see
	// Store.DropAssumed.
	Assumed int64

	// Lent is the consumed tokens that are leased, and spendable for LentFor. It includes lost
	// leases until they are refilled; with only those, LentFor is 0.
	Lent    int64
	LentFor time.Duration

	// Steps is a sliding window's opaque log of takes, at most MaxStepBytes, which sum to Debt. A
	// merge keeps both copies' takes, except refunded ones.
	Steps string

	// Penalty is the key's ban, and its count of recent bans.
	Penalty Penalty
}

// Hold makes s serve a partition, which is then held. Call it after Import. It marks nothing as
// changed, so a new replica needs Export.
func (s *Store) Hold(part int) {
	s.inheritSyncKeys(part)
	s.setFrozen(part, false)
}

// Freeze stops serving a partition, and discards its unsent changes. Requests for a frozen
// partition get ErrMoved. The buckets stay exportable until Drop.
func (s *Store) Freeze(part int) { s.setFrozen(part, true) }

// FreezeChanged is Freeze for a holder that a failover may replace, and reports whether it has
// discarded unsent changes.
//
// Until Hold, ExportIDs then has one Refunded entry for each sync key: a key with a request ID, a
// reservation or a block that s confirms only once a replica has it. Leave these keys out of a merge
// with a copy that descends from the replica. That copy has all their confirmed changes, and may
// have retried or rolled back the others. The merge would keep one debt, but the IDs and rollbacks of
// both. In a store that imports the entries and then holds the partition, the keys remain sync keys.
func (s *Store) FreezeChanged(part int) bool {
	hadChanges := s.setFrozen(part, true)
	if s.table.hasPartition(part) {
		s.ids.setSyncKeys(part, s.findSyncKeys(part))
	}
	return hadChanges
}

func (s *Store) setFrozen(part int, frozen bool) (hadChanges bool) {
	if !s.table.hasPartition(part) {
		return false
	}
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.markModified()
	bit := uint16(1) << s.table.numberOf(part)
	if !frozen {
		sh.frozen &^= bit
		return false
	}
	sh.frozen |= bit
	hadRecords := s.tracker.unlistPartition(part)
	hadReservations := s.reservations.clearChanges(s.table.shardIndex(part), s.table.numberOf(part))
	s.ids.clearPartition(part)
	s.refunds.clearHoldChanges(part)
	return hadRecords || hadReservations
}

// Held reports whether s decides on partition part.
func (s *Store) Held(part int) bool {
	if !s.table.hasPartition(part) {
		return false
	}
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	return !sh.isFrozen(s.table.numberOf(part))
}

// Modified reports whether s may have changed since the last call. If not, exports begun since then
// are still valid. Requests that neither take nor reserve tokens change nothing.
func (s *Store) Modified() bool { return s.modified.Swap(false) }

// markModified must follow the change or run under its shard's lock, so an export after Modified
// either sees the change or leaves the mark set.
func (s *Store) markModified() {
	if !s.modified.Load() { // avoids cache line contention
		s.modified.Store(true)
	}
}

// Len returns a partition's bucket count, which determines the cost of Export and Drop. The
// partition may be frozen.
func (s *Store) Len(part int) int {
	if !s.table.hasPartition(part) {
		return 0
	}
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	return sh.count(s.table.numberOf(part), s.table.width)
}

// Drop removes a partition's buckets, request IDs, reservations and SetCold mark, and returns the
// bucket count. Sweep releases the memory, unless the shard is empty.
func (s *Store) Drop(part int) int {
	if !s.table.hasPartition(part) {
		return 0
	}
	s.ids.dropPartition(part)
	s.cold.set(part, 0, false)
	i, sh := s.table.shardIndex(part), s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.markModified()
	records := sh.recordsOf(s.table.numberOf(part), s.table.width)
	for _, r := range records {
		s.removeRecord(i, r)
	}
	s.reservations.dropPartition(part)
	s.refunds.dropPartition(part)
	if sh.used == 0 {
		s.releaseDead(i)
	}
	return len(records)
}

// Export returns a partition's buckets, omitting full ones unless they have a sliding window log or
// bans (State.HasHistory) or would start empty (see SetCold). It blocks checks on the shard.
func (s *Store) Export(now bucket.Instant, part int) []State {
	if !s.table.hasPartition(part) {
		return nil
	}
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	return s.exportStates(now, part)
}

// exportStates requires the shard lock.
func (s *Store) exportStates(now bucket.Instant, part int) []State {
	s.closer.closeDue(now, part)
	i, records := s.table.shardIndex(part), s.table.shardOf(part).recordsOf(s.table.numberOf(part), s.table.width)
	states := make([]State, 0, len(records))
	for _, r := range records {
		debt := s.extras.owed(now, i, r)
		if debt > 0 || s.extras.waiverOf(i, r).Units > 0 || s.isCold(now, i, r) || s.extras.hasHistory(i, r) {
			states = append(states, s.extras.exportState(now, i, r, debt))
		}
	}
	return states
}

// State returns the bucket of key in partition part. ok is false if there is none, or if it is full
// and has no history. The partition may be frozen.
func (s *Store) State(now bucket.Instant, part int, key string) (st State, ok bool) {
	if !s.table.hasPartition(part) {
		return st, false
	}
	i, sh := s.table.shardIndex(part), s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.closer.closeDue(now, part)
	r := s.table.find(part, key)
	if r == nil {
		return st, false
	}
	debt := s.extras.owed(now, i, r)
	if debt == 0 && !s.extras.hasHistory(i, r) {
		return st, false
	}
	return s.extras.exportState(now, i, r, debt), true
}

// Import merges states from a diverged copy of a partition, which may be frozen. An existing key
// gets the larger debt and the State's limit.
//
// It continues past failures and returns the first error, which wraps ErrKey, ErrLimit, ErrFull, or
// ErrMoved for a nonexistent partition.
func (s *Store) Import(now bucket.Instant, part int, states []State) error {
	if s.table.hasPartition(part) {
		s.refunds.beginMerge(part)
	}
	return s.importAll(now, part, states, s.mergeCopy)
}

// Follow is Import for a replica, where each state is a later version of the same bucket.
// Reservations stay refundable, unlike when Import adopts another copy's debt, which may not
// include them.
//
// If the states announce a later branch (a separately counted history: see Branch), the replica
// first leaves its own, as the holder has. The holder sends the spend per branch only for keys that
// change, so otherwise the spend of the other keys would count as new.
func (s *Store) Follow(now bucket.Instant, part int, states []State) error {
	var err error
	s.followEnded(now, part, states)
	if m := decodeMetadata(states...); m.hasBranch {
		err = s.Branch(now, part, m.branch)
	}
	return cmp.Or(err, s.importAll(now, part, states, s.mergeLater))
}

// Replace is like Follow, but can lower a debt. It is for Changes with Replaces, which must be
// applied in order.
func (s *Store) Replace(now bucket.Instant, part int, states []State) error {
	return s.importAll(now, part, states, s.replaceState)
}

// A stateImporter returns false if there is no room for a new key.
type stateImporter func(now bucket.Instant, part int, number planNumber, st *State) bool

func (s *Store) importAll(now bucket.Instant, part int, states []State, do stateImporter) error {
	if !s.table.hasPartition(part) {
		return ErrMoved
	}
	var first error
	for i := range states {
		if err := s.recordDropped(&states[i], s.importState(now, part, &states[i], do)); err != nil && first == nil {
			first = err
		}
	}
	s.markModified()
	s.capacity.claimShareRoom()
	return first
}

func (s *Store) importState(now bucket.Instant, part int, st *State, do stateImporter) error {
	if err := checkStoredKey(st.Key, &st.Limit); err != nil {
		return err
	}
	if err := st.checkSteps(); err != nil {
		return err
	}
	number, err := s.plans.acquire(st.Limit)
	if err != nil {
		return err
	}
	defer s.plans.release(number)
	if closing := closedInTransit(now, s.plans.at(number), st); closing != nil {
		_ = s.importWithRoom(now, part, number, closing.Key, func() bool { return do(now, part, number, closing) }) // st matters more
	}
	return s.importWithRoom(now, part, number, st.Key, func() bool { return do(now, part, number, st) })
}

// mergeCopy imports a copy of a bucket that changed independently.
func (s *Store) mergeCopy(now bucket.Instant, part int, number planNumber, st *State) bool {
	return s.mergeState(now, part, number, st, true)
}

// mergeLater imports a later state of the same bucket.
func (s *Store) mergeLater(now bucket.Instant, part int, number planNumber, st *State) bool {
	return s.mergeState(now, part, number, st, false)
}

func (s *Store) mergeState(now bucket.Instant, part int, number planNumber, st *State, isCopy bool) bool {
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.closer.closeDue(now, part)
	i, plan := s.table.shardIndex(part), s.plans.at(number)
	if plan.HasSlots() {
		return true // the state only carries reservations
	}
	if isCopy { // a holder sends the debts of former limits (parked.go) itself, so a replica leaves them alone
		defer s.mergeParked(now, part, st.Key)
	}
	incoming, r := plan.Arrive(now, st.Debt, st.Left), s.table.find(part, st.Key)
	if r == nil {
		return s.addState(now, part, number, st, incoming)
	}
	s.extras.refresh(now, i, r)
	if isCopy {
		if r = s.parkIfLeaving(now, part, r, number); r == nil {
			return false
		}
		if x := s.extras.find(i, r); x != nil {
			x.leases.spendPending()
		}
	}
	if st.Penalty != (Penalty{}) {
		s.extras.mergePenalty(now, i, r, st.Penalty)
		s.tracker.markChanged(part, r, 0)
	}
	b, waived := s.extras.bucketUnder(now, i, r, number)
	owed, assumed := b.Owed(now, plan), int64(0)
	if compatiblePlans(s.plans.at(r.plan()), plan) {
		assumed = s.extras.assumed.owed(now, i, r)
	}
	if plan.Slides() {
		s.mergeSliding(now, part, r, number, st, isCopy)
		s.extras.assumed.merge(now, i, r, st, owed, assumed)
		return true
	}
	b.MergeArrived(now, plan, incoming)
	if isCopy && b != r.bucket {
		s.extras.forbidReturns(i, r)
	}
	s.writeBucket(now, part, r, number, b, waived, false)
	s.extras.assumed.merge(now, i, r, st, owed, assumed)
	if w := plan.NewWaiver(now, st.Waived); w.Units > waived.Units {
		s.extras.setWaiver(i, r, w)
	}
	if isCopy {
		s.refunds.recordMerge(now, part, r, owed, incoming.Owed(now, plan))
	}
	s.extras.importLeases(now, i, r, st, false)
	return true
}

func (s *Store) replaceState(now bucket.Instant, part int, number planNumber, st *State) bool {
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.closer.closeDue(now, part)
	i, plan := s.table.shardIndex(part), s.plans.at(number)
	if plan.HasSlots() {
		return true
	}
	s.dropResumed(now, part, st.Key, number)
	incoming, r := plan.Arrive(now, st.Debt, st.Left), s.table.find(part, st.Key)
	if r == nil {
		return s.addState(now, part, number, st, incoming)
	}
	s.extras.refresh(now, i, r)
	b, waived := s.extras.bucketUnder(now, i, r, number)
	before := b.Owed(now, plan)
	s.refunds.recordReplaced(i, r, plan, max(before-incoming.Owed(now, plan), 0))
	s.writeBucket(now, part, r, number, incoming, waived, true)
	s.extras.setWaiver(i, r, plan.NewWaiver(now, st.Waived))
	s.extras.replaceHistory(now, i, r, st)
	s.extras.assumed.replace(now, i, r, st)
	if l := s.extras.returnableOf(i, r); l != nil && !plan.Slides() {
		l.noteReplaced(plan, before, r.bucket.Owed(now, plan))
	}
	s.extras.importLeases(now, i, r, st, true)
	s.tracker.markChanged(part, r, lowered)
	return true
}

// addState adds a new key, or returns false if there is no room. It requires the shard lock.
func (s *Store) addState(now bucket.Instant, part int, number planNumber, st *State, b bucket.Bucket) bool {
	waived := s.plans.at(number).NewWaiver(now, st.Waived)
	if b == (bucket.Bucket{}) && waived.Units == 0 && !s.cold.has(part) && !st.HasHistory() {
		return true
	}
	if s.capacity.checkImportRoom(number, st.Key) != nil || !s.capacity.makeRoomFor(st.Key) {
		return false
	}
	if kindOf(st.Key).rules().scope == scopeOwner {
		s.boundParked(now, part, st.Key)
	}
	r := s.addRecord(now, part, s.table.tagFor(part, st.Key), st.Key, number, b)
	s.extras.setWaiver(s.table.shardIndex(part), r, waived)
	s.extras.replaceHistory(now, s.table.shardIndex(part), r, st)
	s.extras.assumed.replace(now, s.table.shardIndex(part), r, st)
	s.extras.importLeases(now, s.table.shardIndex(part), r, st, false)
	s.tracker.markChanged(part, r, 0)
	return true
}
