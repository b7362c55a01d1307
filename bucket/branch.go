package bucket

import (
	"errors"
	"maps"
	"slices"

	"github.com/noriahq/noria/bucket/limit"
)

// Two copies of a partition may go on without each other, as on two sides of a network cut. A merge then has to count each token of
// a quota once, although several copies may arrive, in any order, and each of them twice.
//
// So a copy that goes on alone begins a branch. A key's debt is the sum of its shares, one for each branch in which it has spent.
// A merge takes the larger share of each branch. Only the shares of earlier branches have records: that of the present branch is the
// rest of the debt, so requests need no code for it. A share is negative if its branch has returned tokens of an earlier one.
//
// The shares and the number of the branch are ordinary records, so whole copies need no code for them either.
// Their keys are not UTF-8: no request can name them, and older releases skip them.

// internalMark is the first byte in the keys of these records, and of those of a Loss.
const internalMark = 0xfd

// Trunk is the first branch of buckets that had none.
const Trunk = 1

// isInternal reports whether key is that of a share, of the number of a branch, or of a number of a Loss.
func isInternal(key string) bool { return len(key) > 1 && key[0] == internalMark }

// branchOf returns the present branch of partition part, or 0.
func (s *Store) branchOf(part int) uint64 {
	st, _ := s.State(0, part, branchKey) // the record has no window, so the time does not matter
	return decodeMetadata(st).branch
}

// HasBranch reports whether partition part has a branch. Other copies must then be merged by Restore.
func (s *Store) HasBranch(part int) bool { return s.branchOf(part) != 0 }

// Branch begins a new branch of partition part, because another copy may have spending that this one lacks, or may get some. Restore
// then adds the two. The number must be less than MaxQuota, and no other copy may begin the same branch. Branch does nothing
// unless the number is larger than that of the present branch. The error is ErrFull if there is no room.
func (s *Store) Branch(now Instant, part int, number uint64) error {
	present := s.branchOf(part)
	if number <= present {
		return nil
	}
	var records []State
	if present = max(present, Trunk); number > present {
		c := sortCopy(s.Export(now, part))
		for _, id := range c.ids {
			records = append(records, c.accounts[id].endBranch(id, present, number)...)
		}
	}
	return s.Replace(now, part, append(records, encodeBranch(number)))
}

// Restore merges a whole copy of partition part: its states, and then its reservations. For quotas and windows it adds the spending
// of branches that are missing here. Everything else is merged as by Import and ImportReserved, and so is all if one of the two copies
// has no branch. A second call with the same copy changes nothing. The partition goes on in the later one of the two branches.
func (s *Store) Restore(now Instant, part int, states []State, reserved []Reserved) error {
	ours := s.branchOf(part)
	if ours == 0 || !decodeMetadata(states...).hasBranch {
		return errors.Join(s.Import(now, part, states), s.ImportReserved(now, part, reserved))
	}
	theirs := sortCopy(states)
	errs := []error{s.Branch(now, part, theirs.branch)}
	here := sortCopy(s.Export(now, part))
	for _, id := range theirs.ids {
		if a := theirs.accounts[id]; a.debt.Debt > 0 {
			errs = append(errs, s.restoreAccount(now, part, id, here, a.debt, a.allShares(theirs.branch)))
		}
	}
	if theirs.branch != ours {
		reserved = allowReturns(reserved)
	}
	return errors.Join(firstError(errs), s.Import(now, part, theirs.others), s.ImportReserved(now, part, reserved))
}

func firstError(errs []error) error {
	if i := slices.IndexFunc(errs, func(err error) bool { return err != nil }); i >= 0 {
		return errs[i]
	}
	return nil
}

// restoreAccount raises the shares of an account here to the given ones. st is the key's state in the copy that has those.
func (s *Store) restoreAccount(now Instant, part int, id accountID, here *copyOf, st State, theirs map[uint64]int64) error {
	a := here.account(id)
	upTo := lumpedUpTo(slices.AppendSeq(slices.AppendSeq([]uint64{here.branch}, maps.Keys(a.shares)), maps.Keys(theirs)))
	theirs = lump(theirs, upTo)
	ours, earlier := lump(a.shares, upTo), a.earlier()
	for _, branch := range slices.Sorted(maps.Keys(theirs)) {
		missing := st
		if missing.Debt = theirs[branch] - ours[branch]; branch == here.branch || missing.Debt <= 0 {
			continue
		}
		earlier += missing.Debt
		if err := s.importAll(now, part, []State{missing}, s.adderOfShare(st.Key, shareKey(id, branch, '+'))); err != nil {
			return err
		}
	}
	share, isShared := theirs[here.branch]
	if st.Debt = earlier - ours[here.branch] + share; !isShared || st.Debt <= 0 {
		return nil
	}
	return s.Import(now, part, []State{st})
}

// allowReturns returns a copy of the given reservations in which those of quotas can return their tokens, although their buckets
// owe more than they did.
func allowReturns(all []Reserved) []Reserved {
	all = slices.Clone(all)
	for i := range all {
		if r := &all[i]; r.Limit.Tokens == 0 && r.Debt > 0 && !r.isHold() {
			r.Debt = limit.MaxDebt
		}
	}
	return all
}

// adderOfShare returns the importer that adds a state's debt to key, and to the share with the given key.
func (s *Store) adderOfShare(key, share string) stateImporter {
	return func(now Instant, part int, number planNumber, st *State) bool {
		if st.Key != key { // see closedInTransit: the share is not one of the closing record
			return s.mergeCopy(now, part, number, st)
		}
		sh := s.table.shardOf(part)
		sh.mu.Lock()
		defer sh.mu.Unlock()
		s.closer.closeDue(now, part)
		if s.checkNewQuota(part, number, st.Key) != nil || !s.capacity.makeRoom(3) { // for the share, the key, and a parked debt
			return false
		}
		plan := s.plans.at(number)
		came := plan.Arrive(now, st.Debt, st.Left)
		debt := came.Owed(now, plan)
		added := s.addDebt(now, part, share, number, debt) + s.addDebt(now, part, s.debtorOf(now, part, st.Key, number), number, debt)
		s.capacity.releaseRoom(int64(3 - added))
		return true
	}
}

// The caller of each method below has locked the shard.

// debtorOf returns the key of the record that has the debt of key in the period of the plan with that number. That is the owner's
// key or its parked key, whichever of the two the copy has used.
func (s *Store) debtorOf(now Instant, part int, key string, number planNumber) string {
	owner, l := stemOrKey(key), s.plans.at(number).Limit()
	r := s.table.find(part, owner)
	switch {
	case r != nil && countsAlike(s.plans.at(r.plan()), s.plans.at(number)):
		return owner
	case isParked(key), r == nil && s.findParked(now, part, s.table.tagFor(part, key), key, number) == nil:
		return key
	}
	return parkedKey(stemOf(key), &l)
}

// addDebt charges the record of key, which counts like the plan with that number. It returns 1 if it has added the record, for
// which the caller has made room, and otherwise 0.
func (s *Store) addDebt(now Instant, part int, key string, number planNumber, debt int64) (added int) {
	r := s.table.find(part, key)
	if r == nil {
		r, added = s.addRecord(now, part, s.table.tagFor(part, key), key, number, limit.Bucket{}), 1
	}
	s.extras.refresh(now, s.table.shardIndex(part), r)
	r.bucket.Charge(now, s.plans.at(r.plan()), debt)
	s.closer.watch(part, r)
	if !isShare(key) { // a share must not reach a replica without its key: see Lineage
		s.tracker.markChanged(part, r, 0)
	}
	return added
}
