package bucket

import "slices"

// A request with the Durability Sync waits until a replica has its change. Changes may have returned that change already, in a
// message that is late or lost. So the message for the request must not depend on the queues that Changes empties.

// Change returns the bucket of key in partition part, for a request that waits until a replica has it. ok is false if
// the Store has nothing that a replica could lack. The argument lowers means that tokens were returned to the bucket, so
// the replica must replace its state. The partition may be frozen.
//
// The Change has those reservations and holds of the key whose last change Arrived has not confirmed, as far as they fit.
// Changes returns them too. If id is not "", the Change also has the state of that ID, and its reservation. It also has
// the changes to request IDs since the last call of Changes. The next such call repeats only those IDs whose charge got a
// refund.
func (s *Store) Change(now Instant, part int, key, id string, lowers bool) (c Change, ok bool) {
	if !s.table.hasPartition(part) {
		return Change{Partition: part}, false
	}
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	return s.copyChange(now, part, key, id, lowers)
}

// TakeChange is Change for a caller that calls Retell if its message is lost. Changes then leaves the bucket out until it
// changes again. A Change that lowers the debt is still repeated, because a replica may have to ignore it if another message
// overtakes it. Changed reservations are repeated too.
func (s *Store) TakeChange(now Instant, part int, key, id string, lowers bool) (c Change, ok bool) {
	if !s.table.hasPartition(part) {
		return Change{Partition: part}, false
	}
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	c, ok = s.copyChange(now, part, key, id, lowers)
	isGone := func(r Remembered) bool { return r.Gone }
	if r := s.table.find(part, key); r != nil && !c.Replaces && len(c.Reserved) < reservedMost && !slices.ContainsFunc(c.IDs, isGone) {
		s.tracker.unlistRecord(s.table.shardIndex(part), r)
	}
	return c, ok
}

// copyChange does the work of Change. The caller has locked the shard.
func (s *Store) copyChange(now Instant, part int, key, id string, lowers bool) (c Change, ok bool) {
	c.Partition = part
	i, r := s.table.shardIndex(part), s.table.find(part, key)
	if r != nil {
		c.State = s.extras.exportState(now, i, r, s.extras.owed(now, i, r))
		c.IDs = s.ids.takeChanges(now, part, key, id, true)
		c.Reserved = append(s.refunds.pendingHolds(now, i, reservedMost, r), s.refunds.holdsOfRequest(now, i, r, id)...)
	}
	s.reservations.copyInto(now, key, id, &c)
	if r != nil {
		hasEnded := func(r Reserved) bool { return r.Settled || r.Undone || mayHaveRefunded(r) } // its end may have returned tokens
		c.Replaces = lowers || r.bits&lowered != 0 || slices.ContainsFunc(c.Reserved, hasEnded)
	}
	return c, c.Debt > 0 || c.Replaces || len(c.IDs)+len(c.Reserved) > 0
}
