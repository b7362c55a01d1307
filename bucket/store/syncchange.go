package store

import (
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket"
)

// A Sync request waits until a replica has its change. Changes may already have sent that in a late
// or lost message, so the request's own message must not depend on the queues that Changes drains.
//
// The message also covers the key's spend under former limits (parked records) and in the previous
// period (closing records).

// Change returns key's bucket for synchronous replication. ok is false if there is nothing to
// replicate. lowers means that tokens were refunded, so the replica must replace its state. The
// partition may be frozen.
//
// The Change includes unacknowledged reservations and holds (rights to refund a charge) as far as
// they fit; Changes returns them too. It also has the state and reservation of id, unless empty,
// and the request ID changes since the last call of Changes, which then repeats only refunded IDs.
func (s *Store) Change(now bucket.Instant, part int, key, id string, lowers bool) (c Change, ok bool) {
	if !s.table.hasPartition(part) {
		return Change{Partition: part}, false
	}
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.closer.closeDue(now, part)
	return s.copyChange(now, part, key, copyOptions{ids: []string{id}, maxReserved: maxReservedPerChange(key), lowers: lowers})
}

// TakeChanges combines Change and Parked for many requests of one key, and dequeues the key if
// Changes has nothing to add. ids has one entry, possibly "", per request. The result is about 220
// KiB at most, and covers the first count requests, at least one.
func (s *Store) TakeChanges(now bucket.Instant, part int, key string, ids []string, lowers bool) (all []Change, count int) {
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
	count = min(len(ids), maxRequestsPerChange(key)/(1+len(parked)))
	ids, most := ids[:count], maxReservedPerChange(key)/(1+len(parked))
	if c, ok := s.copyChange(now, part, key, copyOptions{ids: ids, maxReserved: most, lowers: lowers, dequeue: true}); ok {
		all = append(all, c)
	}
	for _, p := range parked {
		if c, ok := s.copyChange(now, part, p.key(), copyOptions{ids: ids, maxReserved: most}); ok {
			all = append(all, c)
		}
	}
	return all, count
}

// DeferChanges sets whether Changes postpones key, to avoid repeating holds and reservations while
// a TakeChanges result is in flight. The caller must turn it off again.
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

type copyOptions struct {
	ids         []string // of waiting requests; at most maxReserved/3
	maxReserved int      // holds and reservations
	lowers      bool
	dequeue     bool // Changes need not repeat the key, unless it had refunds or omitted holds
}

// copyChange requires the shard lock.
func (s *Store) copyChange(now bucket.Instant, part int, key string, o copyOptions) (c Change, ok bool) {
	c.Partition = part
	i, r := s.table.shardIndex(part), s.table.find(part, key)
	if r != nil {
		c.State = s.extras.exportState(now, i, r, s.extras.owed(now, i, r))
		c.IDs = s.ids.takeChanges(now, part, key, o.ids, true)
	}
	holds, hasAllHolds := s.refunds.holdsToCopy(now, part, key, o.ids, o.maxReserved/2) // slots have holds, but no record
	c.Reserved = holds
	s.reservations.copyInto(now, key, o.ids, o.maxReserved, &c)
	if r != nil {
		hasEnded := func(r Reserved) bool { return r.Settled || r.Canceled || mayHaveRefunded(r) } // its end may have returned tokens
		c.Replaces = o.lowers || r.bits&lowered != 0 || slices.ContainsFunc(c.Reserved, hasEnded)
		if o.dequeue && hasAllHolds && !c.Replaces && !slices.ContainsFunc(c.IDs, func(r ChargedID) bool { return r.Refunded }) {
			s.tracker.unlistRecord(i, r)
		}
	}
	return c, c.Key != "" && (c.Debt > 0 || c.HasHistory() || c.Replaces || len(c.IDs)+len(c.Reserved) > 0)
}
