package store

import (
	"strings"
	"sync"

	"github.com/noriahq/noria/bucket"
)

// This file produces the stream of bucket changes for replicas.

// A Change is a modified bucket's state, for replication.
type Change struct {
	Partition int
	State

	// Replaces means that the bucket's debt may be lower than the replica's, after a refund, reset,
	// replacement or limit change. The replica uses Replace if it knows that no newer Change
	// arrived first. Otherwise it uses Follow, which can overcount but never undercount. A full
	// bucket yields a Change only with Replaces, IDs, Reserved, or a sliding window log or ban
	// (HasHistory).
	Replaces bool

	// IDs are the request IDs charged or refunded since the last Change: the last 64, or a few
	// hundred while requests wait for replicas.
	IDs []ChargedID

	// Reserved has the key's changed reservations and holds (rights to refund a charge), about 128
	// KiB at most. They repeat until Store.Acknowledge, because Debt includes their tokens.
	Reserved []Reserved

	// Version is the last reservation change that Reserved covers. Only Store.Acknowledge uses it.
	Version uint64
}

// maxRequestsPerChange allows three entries per request: its ID, refundable charge and reservation.
func maxRequestsPerChange(key string) int { return maxReservedPerChange(key) / 3 }

// A changeCursor is the shard at which the next call of Changes starts.
type changeCursor struct {
	mu    sync.Mutex
	shard int             // guarded by mu
	keys  strings.Builder // arena for Change keys; guarded by mu
}

const keyArenaBytes = 4 << 10

// cloneKey requires t.mu.
func (t *changeCursor) cloneKey(key string) string {
	if t.keys.Cap()-t.keys.Len() < len(key) {
		t.keys.Reset()
		t.keys.Grow(keyArenaBytes)
	}
	t.keys.WriteString(key)
	return t.keys.String()[t.keys.Len()-len(key):]
}

// Track enables change tracking, which is off by default. Changes omits what changed while it was
// off.
func (s *Store) Track(on bool) {
	s.changeCursor.mu.Lock()
	defer s.changeCursor.mu.Unlock()
	if wasOn := s.tracker.switchTo(on); on || !wasOn {
		return
	}
	s.table.eachShard(func(i int, _ *shard) {
		s.tracker.clearShard(i)
		for number := range uint32(1) << s.table.width {
			s.reservations.clearChanges(i, number)
		}
	})
	s.ids.clearAllChanges()
}

// OnChange makes the store call wake when Changes may have something to report, once until the next
// Changes. Call it before the store is in use. wake must neither block nor call the store.
func (s *Store) OnChange(wake func()) { s.tracker.wake = wake }

// Changes appends the current state of changed buckets, once each and up to the count most, and
// clears their marks. It resumes where the last call stopped, oldest first, so no bucket starves. If
// it appends fewer, it has covered all earlier changes.
//
// It reports every change in held partitions except Ephemeral requests, refill and evictions; a
// leftover replica is harmless.
func (s *Store) Changes(now bucket.Instant, most int, to []Change) []Change {
	t := &s.changeCursor
	t.mu.Lock()
	defer t.mu.Unlock()
	if !s.tracker.beginPass() {
		return to
	}
	shards := len(s.table.shards)
	for left := shards; left > 0; {
		if most <= 0 {
			s.tracker.interruptPass() // the remaining shards may have some
			break
		}
		// Visiting all shards would cost more than a few changes do.
		if skip := min(s.tracker.changedShards.gapAt(t.shard), shards-t.shard, left); skip > 0 {
			t.shard, left = (t.shard+skip)%shards, left-skip
			continue
		}
		before := len(to)
		to = s.shardChanges(now, t.shard, most, to)
		most -= len(to) - before
		t.shard, left = (t.shard+1)%shards, left-1 // always advance, so a busy shard cannot starve others
	}
	return to
}

func (s *Store) shardChanges(now bucket.Instant, i, most int, to []Change) []Change {
	sh := &s.table.shards[i]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.closer.closeShard(now, i)
	first := len(to)
	s.tracker.drain(i, func(r *record) bool {
		to = s.appendChange(now, i, r, to)
		return len(to)-first < most
	})
	return s.reservations.completeChanges(now, i, most, to, first)
}

// appendChange appends r's Change, and clears r's marks. It requires the shard lock.
func (s *Store) appendChange(now bucket.Instant, i int, r *record, to []Change) []Change {
	replaces := r.bits&lowered != 0
	r.clearMarks()
	part := s.table.partitionOf(i, r)
	ids := s.ids.takeChanges(now, part, r.key(), nil, false)
	holds := s.refunds.pendingHolds(now, i, r)
	debt := s.extras.owed(now, i, r)
	if debt == 0 && !replaces && len(ids)+len(holds) == 0 && !s.extras.hasHistory(i, r) {
		return to
	}
	for len(holds) > 0 && len(holds) > maxRequestsPerChange(r.key()) { // the last Change has the remaining holds
		most := maxRequestsPerChange(r.key())
		to = append(to, Change{Partition: part, State: s.extras.exportState(now, i, r, debt), Reserved: holds[:most:most]})
		holds = holds[most:]
	}
	to = append(to, Change{})
	c := &to[len(to)-1]
	c.Partition, c.Key, c.Replaces, c.IDs, c.Reserved = part, s.changeCursor.cloneKey(r.key()), replaces, ids, holds
	s.extras.writeState(now, i, r, debt, &c.State)
	return to
}

// Acknowledge records that a replica received c, or that there is none. Later Changes omit its Reserved entries.
func (s *Store) Acknowledge(c *Change) {
	if len(c.Reserved) == 0 || !s.table.hasPartition(c.Partition) {
		return
	}
	sh := s.table.shardOf(c.Partition)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for i := range c.Reserved {
		if r := &c.Reserved[i]; r.kind() != kindHold {
			s.reservations.confirm(c.Partition, r, c.Version)
		} else if h, ok := decodeHold(r); ok {
			s.refunds.ackHold(c.Partition, &h)
		}
	}
}

// Requeue queues everything in c again after its message was lost.
func (s *Store) Requeue(c *Change) {
	s.touch(c.Partition, c.Key, c.Replaces)
	if !s.table.hasPartition(c.Partition) || len(c.Reserved)+len(c.IDs) == 0 {
		return
	}
	sh := s.table.shardOf(c.Partition)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if r := s.table.find(c.Partition, c.Key); r != nil {
		for i := range c.IDs {
			s.queueID(c.Partition, r, c.IDs[i].ID)
		}
	}
	for i := range c.Reserved {
		if r := &c.Reserved[i]; r.kind() != kindHold {
			s.reservations.requeue(c.Partition, c.Key, r.ID)
		} else if h, ok := decodeHold(r); ok {
			s.refunds.requeueHold(c.Partition, &h)
		}
	}
}

// touch marks key's bucket, if it has one, as changed after its Change was lost. replaces is that
// Change's Replaces.
func (s *Store) touch(part int, key string, replaces bool) {
	if !s.table.hasPartition(part) {
		return
	}
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if r := s.table.find(part, key); r != nil {
		marks := uint32(0)
		if replaces {
			marks = lowered
		}
		s.tracker.markChanged(part, r, marks)
	}
}
