package bucket

import "slices"

// A request with the Durability Sync waits until a replica has its change. Changes may have returned that change already, in a
// message that is late or lost. So the message for the request must not depend on the queues that Changes empties.

// copyMost returns how many unconfirmed reservations a key lists, and how many a Change has: from 192 for the longest key to about
// 700, so that they fit into one message. If there are more, the newest stay.
func copyMost(key string) int {
	const besidesKey = 128 + MaxID // bytes of an encoded reservation
	return 192 * (MaxKey + besidesKey) / (len(key) + besidesKey)
}

// Change returns the bucket of key in partition part, for a request that waits until a replica has it. ok is false if
// the Store has nothing that a replica could lack. The argument lowers means that tokens were returned to the bucket, so
// the replica must replace its state. The partition may be frozen.
//
// The Change has those reservations and holds of the key whose last change Arrived has not confirmed, as far as they fit.
// Changes returns them too. If id is not "", the Change also has the state of that ID, and its reservation. It also has
// the changes to request IDs since the last call of Changes. The next such call repeats only those IDs whose charge got a
// refund.
func (s *Store) Change(now Instant, part int, key, id string, lowers bool) (c Change, ok bool) {
	if !s.hasPartition(part) {
		return Change{Partition: part}, false
	}
	sh := s.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	return s.copyChange(now, part, key, id, lowers)
}

// TakeChange is Change for a caller that calls Retell if its message is lost. Changes then leaves the bucket out until it
// changes again. A Change that lowers the debt is still repeated, because a replica may have to ignore it if another message
// overtakes it. Changed reservations are repeated too.
func (s *Store) TakeChange(now Instant, part int, key, id string, lowers bool) (c Change, ok bool) {
	if !s.hasPartition(part) {
		return Change{Partition: part}, false
	}
	sh := s.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	c, ok = s.copyChange(now, part, key, id, lowers)
	isGone := func(r Remembered) bool { return r.Gone }
	if r := s.find(part, key); r != nil && !c.Replaces && len(c.Reserved) < reservedMost && !slices.ContainsFunc(c.IDs, isGone) {
		s.unlistRecord(part>>s.width, r)
	}
	return c, ok
}

// The caller of each method below has locked the shard.

// copyChange does the work of Change.
func (s *Store) copyChange(now Instant, part int, key, id string, lowers bool) (c Change, ok bool) {
	c.Partition = part
	i, r := part>>s.width, s.find(part, key)
	if r != nil {
		c.State = s.exportState(now, i, r, s.owed(now, i, r))
		c.IDs = s.ids.takeChanges(now, part, key, id, true)
		c.Reserved = append(s.pendingHolds(now, i, reservedMost, r), s.holdsOfRequest(now, i, r, id)...)
	}
	for _, res := range s.reservationsToCopy(part, key, id, copyMost(key)-len(c.Reserved)) {
		if c.Key == "" {
			c.State = s.changeOf(now, i, res).State
		}
		c.Reserved, c.Version = append(c.Reserved, s.exportReservation(now, i, res)), s.reservations[i].version
	}
	if r != nil {
		hasEnded := func(r Reserved) bool { return r.Settled || r.Undone || mayHaveRefunded(r) } // its end may have returned tokens
		c.Replaces = lowers || r.bits&lowered != 0 || slices.ContainsFunc(c.Reserved, hasEnded)
	}
	return c, c.Debt > 0 || c.Replaces || len(c.IDs)+len(c.Reserved) > 0
}

// reservationsToCopy returns the newest unconfirmed reservations of key in partition part, as many as the argument most
// allows. It adds the reservation with the given ID, because the replica that has confirmed it may be gone.
func (s *Store) reservationsToCopy(part int, key, id string, most int) []*reservation {
	all, at := s.reservations[part>>s.width], shardKey{s.numberOf(part), key}
	if all == nil || all.byKey[at] == nil {
		return nil
	}
	listed := all.byKey[at].unconfirmed
	listed = listed[max(len(listed)-max(most, 0), 0):]
	if res := all.byID[reservationKey{at, id}]; res != nil && !slices.Contains(listed, res) {
		return append([]*reservation{res}, listed...)
	}
	return listed
}

// repeatUnconfirmed adds the unconfirmed reservations of its key to c, a Change of shard i. If they do not all fit, it prefers
// those that have ended, and then the newest ones.
//
// The debt in c includes their tokens and refunds, and the message that first had them may be late or lost. As the next holder, a
// replica with this debt alone could not settle the new ones, and would refund the ended ones again on a retry.
func (s *Store) repeatUnconfirmed(now Instant, i int, c *Change) {
	all := s.reservations[i]
	k := all.byKey[shardKey{s.numberOf(c.Partition), c.Key}]
	if k == nil {
		return
	}
	listed := c.Reserved
	for _, takesEnds := range [...]bool{true, false} {
		for _, res := range slices.Backward(k.unconfirmed) {
			hasEnd := res.hasEnded() || res.round > 1 // a later round stands for the end of the earlier one
			if hasEnd != takesEnds || len(c.Reserved) >= copyMost(c.Key) || s.plans.at(res.plan).HasSlots() {
				continue
			}
			if !slices.ContainsFunc(listed, func(r Reserved) bool { return r.ID == res.id }) {
				c.Reserved, c.Version = append(c.Reserved, s.exportReservation(now, i, res)), all.version
			}
		}
	}
	if repeated := c.Reserved[len(listed):]; len(repeated) > 0 {
		slices.Reverse(repeated)
		c.Reserved = slices.Concat(repeated, listed) // a replica lists reservations in the order in which it learns of them
	}
	c.Replaces = c.Replaces || slices.ContainsFunc(c.Reserved, mayHaveRefunded)
}

// mayHaveRefunded reports whether r, or an earlier round of it, may have returned tokens. A replica that learns of r has to take
// the lower debt too, because it would ignore a retry of that refund.
func mayHaveRefunded(r Reserved) bool {
	return r.Limit.Window != Concurrency && (r.Settled && r.Charged < r.Cost || r.Undone || r.Round > 1 && !r.isHold())
}

// addUnconfirmed records that no replica has the present state of res.
func (all *shardReservations) addUnconfirmed(res *reservation) {
	all.version++
	res.version = all.version
	k := res.siblings
	if k.dropUnconfirmed(res); len(k.unconfirmed) == copyMost(k.key.key) {
		k.unconfirmed = slices.Delete(k.unconfirmed, 0, 1)
	}
	k.unconfirmed = append(k.unconfirmed, res)
}

// dropUnconfirmed removes res from k.unconfirmed, if it is there.
func (k *keyReservations) dropUnconfirmed(res *reservation) {
	if at := slices.Index(k.unconfirmed, res); at >= 0 {
		k.unconfirmed = slices.Delete(k.unconfirmed, at, at+1)
	}
}

// confirmReservation records that a replica of partition part has received r, in a Change with the given Version.
func (s *Store) confirmReservation(part int, r *Reserved, version uint64) {
	all := s.reservations[part>>s.width]
	if all == nil {
		return
	}
	if res := all.byID[reservationKey{shardKey{s.numberOf(part), r.Key}, r.ID}]; res != nil && res.version <= version {
		res.siblings.dropUnconfirmed(res)
	}
}
