package bucket

import (
	"time"

	"github.com/noriahq/noria/bucket/limit"
)

// A State is one bucket in the form in which stores exchange it. It has only amounts and durations, and no readings
// of a clock.
type State struct {
	// Key is the key of a request, unless it is not UTF-8. Then the State has the debt of a quota or a window that a key has
	// left, and is of use only to other stores.
	Key string

	Limit Limit

	// Debt is the number of missing tokens, in the units of the limit (see package limit), which are the same on all
	// nodes. The bucket does not refill while the State is in transit.
	Debt int64

	// Left is the time until the window ends, 0 for limits without windows.
	Left time.Duration

	// Waived is additional debt of a rate's bucket, in the same units. It counts only if the key gets a limit with a
	// larger burst.
	Waived int64

	// Assumed is the part of Debt that a cold start has assumed, and that nobody has spent: see Store.DropAssumed.
	Assumed int64

	// Lent is how many of the missing tokens are lent. Borrowers may still spend them for the time LentFor (see
	// Store.Lend). It includes the tokens of lost leases until refill has replaced them. If there are only those, LentFor is 0.
	Lent    int64
	LentFor time.Duration

	// Steps has the takes of a sliding window, in an opaque encoding of at most MaxStepBytes. Debt is their sum. A merge keeps the
	// takes of both copies, except for those that one of them has refunded.
	Steps string

	// Penalty is the key's ban, and its strikes.
	Penalty Penalty
}

// Hold makes s decide on partition part from now on. Call it after Import. It does not mark the partition's buckets
// as changed. A new replica needs all of them, either from Export or by TouchAll.
func (s *Store) Hold(part int) { s.setFrozen(part, false) }

// Freeze makes s return ErrMoved for partition part from now on. Its buckets stay until Drop, so that Export can
// return them. Unsent changes are discarded.
func (s *Store) Freeze(part int) { s.setFrozen(part, true) }

// FreezeChanged is Freeze, and reports whether it has discarded unsent changes.
func (s *Store) FreezeChanged(part int) bool { return s.setFrozen(part, true) }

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

// Modified reports whether s may have been modified since the last call. If it returns false, exports that began after the
// last call are still valid: only time has passed since. Requests that take no tokens and reserve none modify nothing.
func (s *Store) Modified() bool { return s.modified.Swap(false) }

// markModified makes the next call of Modified return true. The caller has made its change, or holds the lock of the shard
// that it changes. So an export that follows Modified either has the change, or the mark stays.
func (s *Store) markModified() {
	if !s.modified.Load() { // a write at each change would take the cache line from the other processors
		s.modified.Store(true)
	}
}

// Len returns how many buckets of partition part are in memory. The time that Export and Drop take grows with it. The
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

// Drop removes everything in partition part: buckets, request IDs, reservations, and the mark of SetCold. It returns
// the number of buckets. Their memory is released by a Sweep.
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
	return len(records)
}

// Export returns the buckets of partition part that are not full or have a history, and full ones whose keys would otherwise begin
// empty (see SetCold). Meanwhile, checks on this partition and its neighbours wait.
func (s *Store) Export(now Instant, part int) []State {
	if !s.table.hasPartition(part) {
		return nil
	}
	i, sh := s.table.shardIndex(part), s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.closer.closeDue(now, part)
	records := sh.recordsOf(s.table.numberOf(part), s.table.width)
	states := make([]State, 0, len(records))
	for _, r := range records {
		debt := s.extras.owed(now, i, r)
		if debt > 0 || s.extras.waiverOf(i, r).Units > 0 || s.isCold(now, i, r) || s.extras.hasHistory(i, r) {
			states = append(states, s.extras.exportState(now, i, r, debt))
		}
	}
	return states
}

// State returns the bucket of key in partition part. ok is false if there is none, or if it is full and has no history. The partition
// may be frozen.
func (s *Store) State(now Instant, part int, key string) (st State, ok bool) {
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

// Import merges states into partition part. They come from a copy of the partition that changed independently. If a key
// already has a bucket, it gets the larger of the two debts, and the limit in the State.
//
// If a state is invalid, Import still imports the others, and returns the first error. That error wraps ErrKey or
// ErrLimit for a state that breaks a rule. It is ErrFull if there is no room, and ErrMoved if there is no such
// partition. The partition may be frozen.
func (s *Store) Import(now Instant, part int, states []State) error {
	if s.table.hasPartition(part) {
		s.refunds.beginMerge(part)
	}
	return s.importAll(now, part, states, s.mergeCopy)
}

// Follow is Import for the replica of a partition. Each state is a later state of the same bucket at the holder. After
// Follow, reservations can still return tokens to the bucket. After Import they cannot if another copy has replaced the
// bucket, because the debt of that copy may not include them.
func (s *Store) Follow(now Instant, part int, states []State) error {
	return s.importAll(now, part, states, s.mergeLater)
}

// Replace is Follow, but a lower debt in a state replaces a higher one here. It is for Changes that have Replaces set,
// and they must be applied in the order in which they were made.
func (s *Store) Replace(now Instant, part int, states []State) error {
	return s.importAll(now, part, states, s.replaceState)
}

// A stateImporter imports st into partition part, under the plan with that number. It returns false if there is no
// room for a new key.
type stateImporter func(now Instant, part int, number planNumber, st *State) bool

func (s *Store) importAll(now Instant, part int, states []State, do stateImporter) error {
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
	return first
}

// importState calls the function do to import st. If necessary, it makes room for st first.
func (s *Store) importState(now Instant, part int, st *State, do stateImporter) error {
	if err := checkStoredKey(st.Key, &st.Limit); err != nil {
		return err
	}
	if err := st.checkSteps(); err != nil {
		return err
	}
	number, err := s.plans.hold(st.Limit)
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
func (s *Store) mergeCopy(now Instant, part int, number planNumber, st *State) bool {
	return s.mergeState(now, part, number, st, true)
}

// mergeLater imports a later state of the same bucket.
func (s *Store) mergeLater(now Instant, part int, number planNumber, st *State) bool {
	return s.mergeState(now, part, number, st, false)
}

func (s *Store) mergeState(now Instant, part int, number planNumber, st *State, isCopy bool) bool {
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.closer.closeDue(now, part)
	i, plan := s.table.shardIndex(part), s.plans.at(number)
	if plan.HasSlots() {
		return true // the state only carries reservations
	}
	if isCopy { // a holder sends its parked records itself, so a replica neither parks nor resumes
		defer s.mergeParked(now, part, st.Key)
	}
	came, r := plan.Arrive(now, st.Debt, st.Left), s.table.find(part, st.Key)
	if r == nil {
		return s.addState(now, part, number, st, came)
	}
	s.extras.refresh(now, i, r)
	if isCopy {
		if r = s.parkIfLeaving(now, part, r, number); r == nil {
			return false
		}
		if x := s.extras.find(i, r); x != nil {
			x.leases.spendSetAside()
		}
	}
	if st.Penalty != (Penalty{}) {
		s.extras.mergePenalty(now, i, r, st.Penalty)
		s.tracker.markChanged(part, r, 0)
	}
	b, waived := s.extras.bucketUnder(now, i, r, number)
	owed, assumed := b.Owed(now, plan), int64(0)
	if countsAlike(s.plans.at(r.plan()), plan) {
		assumed = s.extras.assumed.owed(now, i, r)
	}
	if plan.Slides() {
		s.mergeSliding(now, part, r, number, st, isCopy)
		s.extras.assumed.merge(now, i, r, st, owed, assumed)
		return true
	}
	b.MergeArrived(now, plan, came)
	if isCopy && b != r.bucket {
		s.extras.forbidReturns(i, r)
	}
	s.writeBucket(now, part, r, number, b, waived, false)
	s.extras.assumed.merge(now, i, r, st, owed, assumed)
	if w := plan.NewWaiver(now, st.Waived); w.Units > waived.Units {
		s.extras.setWaiver(i, r, w)
	}
	if isCopy {
		s.refunds.recordMerge(now, part, r, owed, came.Owed(now, plan))
	}
	s.extras.importLoans(now, i, r, st, false)
	return true
}

// replaceState makes st the bucket of its key.
func (s *Store) replaceState(now Instant, part int, number planNumber, st *State) bool {
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.closer.closeDue(now, part)
	i, plan := s.table.shardIndex(part), s.plans.at(number)
	if plan.HasSlots() {
		return true
	}
	s.dropResumed(now, part, st.Key, number)
	came, r := plan.Arrive(now, st.Debt, st.Left), s.table.find(part, st.Key)
	if r == nil {
		return s.addState(now, part, number, st, came)
	}
	s.extras.refresh(now, i, r)
	b, waived := s.extras.bucketUnder(now, i, r, number)
	before := b.Owed(now, plan)
	s.refunds.recordReplaced(i, r, plan.TokensUp(max(before-came.Owed(now, plan), 0)))
	s.writeBucket(now, part, r, number, came, waived, true)
	s.extras.setWaiver(i, r, plan.NewWaiver(now, st.Waived))
	s.extras.replaceHistory(now, i, r, st)
	s.extras.assumed.replace(now, i, r, st)
	if l := s.extras.returnableOf(i, r); l != nil && !plan.Slides() {
		l.noteReplaced(plan, before, r.bucket.Owed(now, plan))
	}
	s.extras.importLoans(now, i, r, st, true)
	s.tracker.markChanged(part, r, lowered)
	return true
}

// addState adds the bucket b of st for a key that has none. It returns false if there is no room. The caller has
// locked the shard.
func (s *Store) addState(now Instant, part int, number planNumber, st *State, b limit.Bucket) bool {
	waived := s.plans.at(number).NewWaiver(now, st.Waived)
	if b == (limit.Bucket{}) && waived.Units == 0 && !s.cold.has(part) && !st.HasHistory() {
		return true
	}
	if s.capacity.checkQuotaRoom(number, st.Key) != nil || !s.capacity.makeRoom(1) {
		return false
	}
	if isParked(st.Key) {
		s.boundParked(now, part, st.Key)
	}
	r := s.addRecord(now, part, s.table.tagFor(part, st.Key), st.Key, number, b)
	s.extras.setWaiver(s.table.shardIndex(part), r, waived)
	s.extras.replaceHistory(now, s.table.shardIndex(part), r, st)
	s.extras.assumed.replace(now, s.table.shardIndex(part), r, st)
	s.extras.importLoans(now, s.table.shardIndex(part), r, st, false)
	s.tracker.markChanged(part, r, 0)
	return true
}
