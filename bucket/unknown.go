package bucket

import (
	"crypto/sha256"
	"maps"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket/limit"
)

// A partition is unknown while it lacks spending that may still return from a disk or from behind a network cut. Its quotas go on
// from whatever is known, and Restore adds what returns.
//
// Adding has to count each token once, although several copies may return, and each of them twice. So each key has a base: the
// part of its debt that came from before the loss. The bases and the Loss itself are ordinary records, so replicas, handoffs and
// saved state need no code for them. Their keys are not UTF-8: no request can name them, and older releases skip them.

// lossMark is the first byte in the keys of these records.
const lossMark = 0xfd

// unknownRetry is the RetryAfter of a request that is refused because its spending is unknown.
const unknownRetry = 10 * time.Second

// A Loss is the caller's description of the buckets that an unknown partition lacks. The numbers must be less than MaxQuota. If two copies of
// the partition are merged, the larger one of each number counts.
type Loss struct {
	Term, Round uint64 // the version of the lost buckets
	From        uint64 // the first term without them; at least 1
}

// lossKeys returns the keys of the records that have the numbers of a Loss.
func lossKeys() [3]string { return [...]string{"\xfdterm", "\xfdround", "\xfdfrom"} }

// isOfLoss reports whether key is that of a base, or of a number of a Loss.
func isOfLoss(key string) bool { return len(key) > 1 && key[0] == lossMark }

// baseKey returns the key of the base that key has in the period of l. A parked debt has the base of its owner.
func baseKey(key string, l *Limit) string {
	if !isParked(key) {
		key = parkedKey(stemOf(key), l)
	}
	sum := sha256.Sum256([]byte(key))
	return string(append([]byte{lossMark}, sum[:16]...))
}

// SetUnknown marks partition part as cold and unknown. The debts that it has become the bases. Requests for quotas and windows with
// the ColdStart Empty are then refused as Undecided, until the window of the loss ends or SetKnown is called. Unlike in a partition
// that is only cold, they leave no debt. The error is ErrFull if there is no room.
func (s *Store) SetUnknown(now Instant, part int, loss Loss) error {
	s.SetKnown(part)
	s.SetCold(part, now, true)
	var added []State
	for i, number := range [...]uint64{loss.Term, loss.Round, loss.From} {
		added = append(added, State{Key: lossKeys()[i], Limit: Limit{Burst: MaxQuota}, Debt: int64(number)})
	}
	for _, st := range s.Export(now, part) {
		if st.Limit.Tokens == 0 && st.Debt > 0 && !isOfLoss(st.Key) {
			added = append(added, State{Key: baseKey(st.Key, &st.Limit), Limit: st.Limit, Debt: st.Debt, Left: st.Left})
		}
	}
	return s.Follow(now, part, added)
}

// SetKnown removes the marks of SetUnknown and SetCold, and the bases. The buckets of partition part stay as they are.
func (s *Store) SetKnown(part int) {
	if !s.hasPartition(part) {
		return
	}
	s.SetCold(part, 0, false)
	sh := s.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for _, r := range sh.recordsOf(s.numberOf(part), s.width) {
		if isOfLoss(r.key()) {
			s.resetRecord(part, r)
		}
	}
}

// returnedKey is the key of the record that has the argument of SetReturned.
const returnedKey = "\xfdreturned"

// SetReturned records the Term of the copy that has ended the unknown state of partition part. The record travels with the
// partition until the next SetKnown or SetUnknown. The error is ErrFull if there is no room.
func (s *Store) SetReturned(now Instant, part int, term uint64) error {
	return s.Follow(now, part, []State{{Key: returnedKey, Limit: Limit{Burst: MaxQuota}, Debt: int64(term)}})
}

// Returned returns the argument of SetReturned, or 0.
func (s *Store) Returned(part int) uint64 {
	st, _ := s.State(0, part, returnedKey) // the record has no window, so the time does not matter
	return uint64(st.Debt)
}

// Unknown returns the argument of SetUnknown, and reports whether partition part is unknown.
func (s *Store) Unknown(part int) (loss Loss, is bool) {
	if !s.hasPartition(part) || !s.cold.has(part) {
		return loss, false
	}
	sh := s.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	loss = s.lossOf(part)
	return loss, loss.From > 0
}

// UnknownPartitions returns the unknown partitions that s decides on, in ascending order.
func (s *Store) UnknownPartitions() []int {
	s.cold.mu.Lock()
	parts := slices.Sorted(maps.Keys(s.cold.since))
	s.cold.mu.Unlock()
	return slices.DeleteFunc(parts, func(part int) bool {
		_, is := s.Unknown(part)
		return !is || !s.Held(part)
	})
}

// Restore is Import for a copy that shares no spending with partition part, except for the bases. It adds the debts of quotas and
// windows to those here, and merges other buckets as Import does. It raises the bases, so a second call with the same states
// changes nothing. Import the copy's reservations with RestoreReserved.
func (s *Store) Restore(now Instant, part int, states []State) error {
	var rates, quotas []State
	for _, st := range states {
		switch {
		case isOfLoss(st.Key): // of an earlier loss, whose bases are part of the copy's debts
		case st.Limit.Tokens == 0 && st.Limit.Window != Concurrency:
			quotas = append(quotas, st)
		default:
			rates = append(rates, st)
		}
	}
	err := s.importAll(now, part, quotas, s.restoreState)
	if other := s.Import(now, part, rates); err == nil {
		err = other
	}
	return err
}

// RestoreReserved is ImportReserved after Restore. The reservations of quotas can return their tokens although their buckets owe
// more than they did.
func (s *Store) RestoreReserved(now Instant, part int, all []Reserved) error {
	all = slices.Clone(all)
	for i := range all {
		if r := &all[i]; r.Limit.Tokens == 0 && r.Debt > 0 && !r.isHold() {
			r.Debt = limit.MaxDebt
		}
	}
	return s.ImportReserved(now, part, all)
}

// restoreState adds the part of st's debt that is above its base.
func (s *Store) restoreState(now Instant, part int, number planNumber, st *State) bool {
	sh := s.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	plan, key := s.plans.at(number), baseKey(st.Key, &st.Limit)
	came := plan.Arrive(now, st.Debt, st.Left)
	missing := came.Owed(now, plan)
	if base := s.find(part, key); base != nil {
		missing -= s.owed(now, part>>s.width, base)
	}
	if missing <= 0 {
		return true
	}
	if s.checkNewQuota(part, number, st.Key) != nil || !s.makeRoom(3) { // for the base, the key, and a parked debt
		return false
	}
	added := s.addDebt(now, part, key, number, missing) + s.addDebt(now, part, s.debtorOf(now, part, st.Key, number), number, missing)
	s.keys.Add(int64(added - 3))
	return true
}

// The caller of each method below has locked the shard.

// debtorOf returns the key of the record that has the debt of key in the period of the plan with that number. That is the owner's
// key or its parked key, whichever of the two the copy has used.
func (s *Store) debtorOf(now Instant, part int, key string, number planNumber) string {
	owner, l := stemOrKey(key), s.plans.at(number).Limit()
	r := s.find(part, owner)
	switch {
	case r != nil && countsAlike(s.plans.at(r.plan()), s.plans.at(number)):
		return owner
	case isParked(key), r == nil && s.findParked(now, part, s.tagFor(part, key), key, number) == nil:
		return key
	}
	return parkedKey(stemOf(key), &l)
}

// addDebt charges the record of key, which counts like the plan with that number. It returns 1 if it has added the record, for
// which the caller has made room, and otherwise 0.
func (s *Store) addDebt(now Instant, part int, key string, number planNumber, debt int64) (added int) {
	r := s.find(part, key)
	if r == nil {
		r, added = s.addRecord(part, s.tagFor(part, key), key, number, limit.Bucket{}), 1
	}
	s.refresh(now, part>>s.width, r)
	r.bucket.Charge(now, s.plans.at(r.plan()), debt)
	s.markChanged(part, r, 0)
	return added
}

// lossOf returns the Loss of partition part, which is zero unless the partition is unknown.
func (s *Store) lossOf(part int) Loss {
	var numbers [3]uint64
	for i, key := range lossKeys() {
		if r := s.find(part, key); r != nil {
			numbers[i] = uint64(r.bucket.Debt())
		}
	}
	return Loss{Term: numbers[0], Round: numbers[1], From: numbers[2]}
}

// mayBeUnknown is a quick test before refuseUnknown.
func (s *Store) mayBeUnknown(r *Request) bool { return r.ColdStart == Empty && s.cold.some.Load() }

// refuseUnknown reports whether r, under p, has to be refused because its spending is unknown. If so, it sets *d.
func (s *Store) refuseUnknown(now Instant, part int, p *limit.Plan, r *Request, d *Decision) bool {
	if !s.mayBeUnknown(r) || r.Cost == 0 || !hasPeriod(p) {
		return false
	}
	since, cold := s.cold.get(part)
	if !cold || p.EmptyAt(now, since) == (limit.Bucket{}) || s.lossOf(part).From == 0 {
		return false
	}
	*d = Decision{Degraded: true, Undecided: true, Source: FromDegraded, RetryAfter: unknownRetry}
	return true
}
