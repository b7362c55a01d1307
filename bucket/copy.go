package bucket

import (
	"slices"
	"strings"
)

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
	s.closer.closeDue(now, part)
	return s.copyChange(now, part, key, copyOptions{ids: []string{id}, most: copyMost(key), lowers: lowers})
}

// TakeChange is Change for a caller that calls Retell if its message is lost. Changes then leaves the bucket out until it
// changes again. A Change that lowers the debt is still repeated, because a replica may have to ignore it if another message
// overtakes it. Changed reservations are repeated too, unless Arrived has confirmed them.
func (s *Store) TakeChange(now Instant, part int, key, id string, lowers bool) (c Change, ok bool) {
	if !s.table.hasPartition(part) {
		return Change{Partition: part}, false
	}
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.closer.closeDue(now, part)
	return s.copyChange(now, part, key, copyOptions{ids: []string{id}, most: copyMost(key), lowers: lowers, unlists: true})
}

// TakeChanges combines TakeChange and Parked for many requests of one key. ids has an entry for each request, which may be "". The
// Changes take about 220 KiB at most, so they serve only the first count requests, but at least one.
func (s *Store) TakeChanges(now Instant, part int, key string, ids []string, lowers bool) (all []Change, count int) {
	if !s.table.hasPartition(part) {
		return nil, len(ids)
	}
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.closer.closeDue(now, part)
	parked := s.table.attachedTo(part, s.table.tagFor(part, key), key, func(closing *record) bool {
		return closing.bits&changed != 0 || s.reservations.ofKey(now, part, closing.key()) != nil // otherwise no request has changed it
	})
	count = min(len(ids), requestsMost(key)/(1+len(parked)))
	ids, most := ids[:count], copyMost(key)/(1+len(parked))
	if c, ok := s.copyChange(now, part, key, copyOptions{ids: ids, most: most, lowers: lowers, unlists: true}); ok {
		all = append(all, c)
	}
	for _, p := range parked {
		if c, ok := s.copyChange(now, part, p.key(), copyOptions{ids: ids, most: most}); ok {
			all = append(all, c)
		}
	}
	return all, count
}

// DeferChanges sets whether Changes postpones key in partition part. While the result of TakeChanges is on its way, any other Change
// of the key would have to repeat its holds and reservations. The caller must turn it off again.
func (s *Store) DeferChanges(part int, key string, on bool) {
	if !s.table.hasPartition(part) {
		return
	}
	sh, keys := s.table.shardOf(part), &s.tracker.deferred[s.table.shardIndex(part)]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if !on {
		delete(*keys, shardKey{s.table.numberOf(part), key})
		return
	}
	if *keys == nil {
		*keys = make(map[shardKey]bool)
	}
	(*keys)[shardKey{s.table.numberOf(part), strings.Clone(key)}] = true
}

// copyOptions selects what copyChange copies.
type copyOptions struct {
	ids     []string // of the requests that wait; a third of most, or fewer
	most    int      // holds and reservations
	lowers  bool
	unlists bool // see TakeChange
}

// copyChange does the work of Change. The caller has locked the shard.
func (s *Store) copyChange(now Instant, part int, key string, o copyOptions) (c Change, ok bool) {
	c.Partition = part
	i, r := s.table.shardIndex(part), s.table.find(part, key)
	hasAllHolds := false
	if r != nil {
		c.State = s.extras.exportState(now, i, r, s.extras.owed(now, i, r))
		c.IDs = s.ids.takeChanges(now, part, key, o.ids, true)
		c.Reserved, hasAllHolds = s.refunds.holdsToCopy(now, i, r, o.ids, o.most/2)
	}
	s.reservations.copyInto(now, key, o.ids, o.most, &c)
	if r != nil {
		hasEnded := func(r Reserved) bool { return r.Settled || r.Undone || mayHaveRefunded(r) } // its end may have returned tokens
		c.Replaces = o.lowers || r.bits&lowered != 0 || slices.ContainsFunc(c.Reserved, hasEnded)
		if o.unlists && hasAllHolds && !c.Replaces && !slices.ContainsFunc(c.IDs, func(r Remembered) bool { return r.Gone }) {
			s.tracker.unlistRecord(i, r)
		}
	}
	return c, c.Debt > 0 || c.HasHistory() || c.Replaces || len(c.IDs)+len(c.Reserved) > 0
}
