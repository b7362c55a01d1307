package store

import (
	"errors"
	"maps"
	"slices"

	"github.com/noriahq/noria/bucket"
)

// Copies of a partition can diverge, as in a network partition. A merge must count each quota token
// once, even if several copies arrive in any order or repeatedly.
//
// A diverging copy therefore starts a branch: a numbered line of history, as in version control. A
// key's debt is the sum of its shares, the net spend on each branch, and a merge takes the maximum
// of each share, as in a counter CRDT. The current branch's share is the remainder of the debt, so
// requests need not track it. A share is negative if its branch refunded spend of an earlier one.
//
// A share of 0 has no record. So a missing share counts as 0 on every branch that its copy may have
// been on: new spend may have made up for a refund there. That can undo a refund, but loses no spend.

// Trunk is the number of the initial branch, which has all spend from before a partition first
// diverged.
const Trunk = 1

// BranchOf returns the number of the current branch of partition part, or 0.
func (s *Store) BranchOf(part int) uint64 {
	st, _ := s.State(0, part, branchKey) // the record has no window, so the time does not matter
	return decodeMetadata(st).branch
}

// BranchIn is BranchOf for exported states. A partial export has a branch only if it includes
// Lineage.Branch.
func BranchIn(states []State) uint64 { return decodeMetadata(states...).branch }

// HasBranch reports whether partition part has a branch. Other copies must then be merged by Restore.
func (s *Store) HasBranch(part int) bool { return s.BranchOf(part) != 0 }

// Branch starts a new branch because another copy may have or gain spend that this one lacks.
// Restore then adds the two. number must be below MaxQuota and unique among copies; unless it
// exceeds the current branch and has not ended (see Forks), Branch does nothing. It may return ErrFull.
func (s *Store) Branch(now bucket.Instant, part int, number uint64) error {
	present := s.BranchOf(part)
	if number <= present {
		return nil
	}
	if !s.table.hasPartition(part) {
		return ErrMoved
	}
	if present != 0 {
		ended := s.foldEnded(now, part, nil) // a delayed change may have added a share of an ended branch
		if ended.resolve(number) != number {
			return nil
		}
		present = ended.resolve(present)
	}
	var records []State
	if present = max(present, Trunk); number > present {
		s.reservations.markSettledOn(part, present)
		c := groupByAccount(s.Export(now, part))
		for _, id := range c.ids {
			records = append(records, c.accounts[id].leaveBranch(id, present, number)...)
		}
	}
	return s.Replace(now, part, append(records, encodeBranch(number)))
}

// Restore idempotently merges a full copy of a partition. For quotas and windows it adds the spend
// of missing branches. The rest, or everything if either copy has no branch, merges as in Import
// and ImportReserved. The partition continues on the later branch. A settlement that only one copy
// has keeps its refund.
func (s *Store) Restore(now bucket.Instant, part int, states []State, reserved []Reserved) error {
	if !s.table.hasPartition(part) {
		return ErrMoved
	}
	var ended endedBranches
	last := lastBranchIn(states)
	if s.HasBranch(part) && BranchIn(states) != 0 {
		ended = s.foldEnded(now, part, states)
	}
	if len(ended) > 0 {
		states, reserved = ended.fold(states), ended.foldSettlements(reserved)
	}
	ours, incoming := s.BranchOf(part), decodeMetadata(states...)
	exchange := refundExchange{store: s, now: now, part: part, ended: ended, theirLast: last}
	if ours == 0 || !incoming.hasBranch {
		states, reserved = exchange.run(states, reserved)
		return errors.Join(s.Import(now, part, states), exchange.importReserved(reserved))
	}
	errs := []error{s.Branch(now, part, incoming.branch)}
	exchange.ours, exchange.theirs, exchange.isSum = max(ours, incoming.branch), incoming.branch, ours != incoming.branch
	states, reserved = exchange.run(states, reserved)
	here, theirs := groupByAccount(s.Export(now, part)), groupByAccount(states)
	if theirs.branch == ours {
		s.refunds.beginMerge(part) // within a branch the larger debt wins, which limits refunds
	}
	sums := map[string]sum{}
	for _, id := range theirs.ids {
		a := theirs.accounts[id]
		if a.debt.Debt <= 0 {
			continue
		}
		shares := a.allShares(theirs.branch)
		for branch, share := range here.account(id).allShares(here.branch) {
			if _, isKnown := shares[branch]; !isKnown && share < 0 && branch <= last {
				shares[branch] = 0
			}
		}
		errs = append(errs, s.restoreAccount(now, part, id, here, a.debt, shares))
		merged, _ := s.State(now, part, a.debt.Key)
		sums[a.debt.Key] = sum{incoming: a.debt.Debt, added: merged.Debt - here.account(id).debt.Debt}
	}
	errs = []error{firstError(errs), s.Import(now, part, theirs.others)}
	var canceled []holdState
	if theirs.branch != ours {
		reserved = allowReturns(reserved)
		canceled = s.refunds.recordSum(now, part, sums, reserved)
	}
	errs = append(errs, exchange.importReserved(reserved))
	for i := range canceled {
		_ = s.Cancel(now, part, &bucket.Request{Key: canceled[i].key}, canceled[i].attempt) // if frozen, the next holder gets the rollback
	}
	return errors.Join(errs...)
}

func firstError(errs []error) error {
	if i := slices.IndexFunc(errs, func(err error) bool { return err != nil }); i >= 0 {
		return errs[i]
	}
	return nil
}

// restoreAccount merges one key's shares, keeping the larger of each. st and theirs are the key's
// state and shares in the incoming copy.
func (s *Store) restoreAccount(now bucket.Instant, part int, id accountID, here *partitionCopy, st State, theirs map[uint64]int64) error {
	a := here.account(id)
	upTo := coalesceCutoff(here.branch, a.shares, theirs)
	theirs = coalesceShares(theirs, upTo)
	ours, earlier := coalesceShares(a.shares, upTo), a.sumEarlierShares()
	for _, branch := range slices.Sorted(maps.Keys(theirs)) {
		missing := st
		if missing.Debt = theirs[branch] - ours[branch]; branch == here.branch || missing.Debt <= 0 {
			continue
		}
		earlier += missing.Debt
		if err := s.importAll(now, part, []State{missing}, s.shareImporter(st.Key, shareKey(id, shareID{branch: branch}))); err != nil {
			return err
		}
	}
	var spent int64
	if share, isShared := theirs[here.branch]; isShared {
		spent = max(earlier-ours[here.branch]+share, 0)
	}
	if st.Assumed <= 0 || st.Debt < spent { // debt presumed for a lost bucket is not summed, and merges by maximum
		st.Debt = spent
	}
	if st.Debt == 0 {
		return nil
	}
	st.Assumed = st.Debt - spent
	return s.importAll(now, part, []State{st}, s.mergeCopy)
}

// allowReturns returns a copy of all in which quota reservations stay refundable, although the
// merge has raised their buckets' debt above Reserved.Debt.
func allowReturns(all []Reserved) []Reserved {
	all = slices.Clone(all)
	for i := range all {
		if r := &all[i]; r.Limit.Tokens == 0 && r.Debt > 0 && r.kind().rules().merge == mergeRound {
			r.Debt = bucket.MaxDebt
		}
	}
	return all
}

// shareImporter returns an importer that adds a state's debt to both key and share.
func (s *Store) shareImporter(key, share string) stateImporter {
	return func(now bucket.Instant, part int, number planNumber, st *State) bool {
		if st.Key != key { // a record from closedInTransit has no such share
			return s.mergeCopy(now, part, number, st)
		}
		sh := s.table.shardOf(part)
		sh.mu.Lock()
		defer sh.mu.Unlock()
		s.closer.closeDue(now, part)
		charged := s.debtKey(now, part, st.Key, number)
		makeRoom := func(key string) bool { return s.table.find(part, key) != nil || s.capacity.makeRoomFor(key) }
		isFull := s.capacity.checkImportRoom(number, st.Key) != nil && s.table.find(part, st.Key) == nil
		if isFull || !makeRoom(charged) || !makeRoom(share) { // a share always fits
			return false
		}
		plan := s.plans.at(number)
		incoming := plan.Arrive(now, st.Debt, st.Left)
		debt := incoming.Owed(now, plan)
		s.addDebt(now, part, share, number, debt)
		s.addDebt(now, part, charged, number, debt)
		return true
	}
}

// The methods below require the shard lock.

// debtKey returns the key of the record that has key's debt for the plan's period: its bucket, or
// the parked record that keeps it while the key is under another limit.
func (s *Store) debtKey(now bucket.Instant, part int, key string, number planNumber) string {
	owner, l := withoutPeriod(key), s.plans.at(number).Limit()
	r := s.table.find(part, owner)
	switch {
	case r != nil && compatiblePlans(s.plans.at(r.plan()), s.plans.at(number)):
		return owner
	case kindOf(key).rules().scope == scopeOwner, r == nil && s.findParked(now, part, s.table.tagFor(part, key), key, number) == nil:
		return key
	}
	return parkedKey(key, &l)
}

// addDebt charges key's record, whose plan must be compatible. The caller has made room.
func (s *Store) addDebt(now bucket.Instant, part int, key string, number planNumber, debt int64) {
	r := s.table.find(part, key)
	if r == nil {
		r = s.addRecord(now, part, s.table.tagFor(part, key), key, number, bucket.Bucket{})
	}
	s.extras.refresh(now, s.table.shardIndex(part), r)
	r.bucket.Charge(now, s.plans.at(r.plan()), debt)
	s.closer.watch(part, r)
	if kindOf(key).rules().merge != mergeShare { // a share must not reach a replica without its key: see Lineage
		s.tracker.markChanged(part, r, 0)
	}
}
