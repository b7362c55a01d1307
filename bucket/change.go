package bucket

import (
	"strings"
	"sync"
)

// A Change is the state of a bucket that changed, to be sent to the replica of its partition.
type Change struct {
	Partition int
	State

	// Replaces means that the bucket may owe less than its replica. It is set if, since its last Change, the bucket got
	// a refund, was reset or replaced, or got a different limit. The replica applies the Change with Replace if it is
	// sure that no newer Change of the bucket has arrived first. Otherwise it uses Follow, as for all other Changes,
	// and may then owe too much, but never too little. A full bucket produces a Change only if Replaces is set, if it has a history, or if
	// IDs or Reserved is not empty.
	Replaces bool

	// IDs are the request IDs for which the key was charged or got a refund since its last Change: the last 64 at most,
	// or a few hundred while requests wait for replicas.
	IDs []Remembered

	// Reserved has the present state of those reservations of the key that changed. It also repeats earlier changes to
	// reservations until Store.Arrived confirms them, because Debt includes their tokens. It takes about 128 KiB at most.
	Reserved []Reserved

	// Asides is always 0.
	//
	// Deprecated: Store.Lent records that tokens for a lease have been replicated.
	Asides uint64

	// Version is used only by Store.Arrived. Reserved includes the changes to reservations up to this number.
	Version uint64
}

// requestsMost returns for how many requests a Change of key has room. Each may have an ID, a hold and a reservation.
func requestsMost(key string) int { return copyMost(key) / 3 }

// A changeCursor is the shard at which the next call of Changes starts.
type changeCursor struct {
	mu    sync.Mutex
	shard int             // guarded by mu
	keys  strings.Builder // its free room is for the keys of the next Changes; guarded by mu
}

// keysAtOnce is the number of bytes that a changeCursor allocates for the keys of many Changes together.
const keysAtOnce = 4 << 10

// cloneKey returns a copy of key. The caller holds t.mu.
func (t *changeCursor) cloneKey(key string) string {
	if t.keys.Cap()-t.keys.Len() < len(key) {
		t.keys.Reset()
		t.keys.Grow(keysAtOnce)
	}
	t.keys.WriteString(key)
	return t.keys.String()[t.keys.Len()-len(key):]
}

// Track sets whether s records changes for Changes. The default is false. Changes does not return buckets that changed
// before tracking began, unless TouchAll marks them.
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

// Changes appends the current state of changed buckets to the given slice, and clears their marks. The argument most
// limits how many buckets it appends. A bucket that changed a thousand times since the last call is one Change. Changes
// starts after the partitions where the last call stopped, and returns the oldest changes first, so no bucket waits
// forever. If it appends fewer buckets than that limit, it has appended everything that changed before the call.
//
// It returns every change in a held partition, except for tokens that requests with the Durability Ephemeral take or
// give back. Refill is not a change. The eviction of a bucket is not a change either, because a leftover replica does
// no harm.
func (s *Store) Changes(now Instant, most int, to []Change) []Change {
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
		t.shard, left = (t.shard+1)%shards, left-1 // even if this shard has more, so that a busy shard does not delay the others
	}
	return to
}

// shardChanges is Changes for shard i.
func (s *Store) shardChanges(now Instant, i, most int, to []Change) []Change {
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

// appendChange appends the Change of r, in shard i, and clears its marks. The caller has locked the shard.
func (s *Store) appendChange(now Instant, i int, r *record, to []Change) []Change {
	replaces := r.bits&lowered != 0
	r.clearMarks()
	part := s.table.partitionOf(i, r)
	ids := s.ids.takeChanges(now, part, r.key(), nil, false)
	var holds []Reserved
	if s.refunds.hasCharges(i) { // most shards have none, and the check saves a call for each bucket
		holds = s.refunds.pendingHolds(now, i, r)
	}
	debt := s.extras.owed(now, i, r)
	if debt == 0 && !replaces && len(ids)+len(holds) == 0 && !s.extras.hasHistory(i, r) {
		return to
	}
	for len(holds) > 0 && len(holds) > requestsMost(r.key()) { // the last Change has the remaining holds
		most := requestsMost(r.key())
		to = append(to, Change{Partition: part, State: s.extras.exportState(now, i, r, debt), Reserved: holds[:most:most]})
		holds = holds[most:]
	}
	to = append(to, Change{})
	c := &to[len(to)-1]
	c.Partition, c.Key, c.Replaces, c.IDs, c.Reserved = part, s.changeCursor.cloneKey(r.key()), replaces, ids, holds
	s.extras.writeState(now, i, r, debt, &c.State)
	return to
}

// Arrived records that a replica has received c, or that there is no replica. After that, later messages leave out the
// holds and reservations in c.
func (s *Store) Arrived(c *Change) {
	if len(c.Reserved) == 0 || !s.table.hasPartition(c.Partition) {
		return
	}
	sh := s.table.shardOf(c.Partition)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for i := range c.Reserved {
		if r := &c.Reserved[i]; !r.isHold() {
			s.reservations.confirm(c.Partition, r, c.Version)
		} else if h, ok := decodeHold(r); ok {
			s.refunds.confirmHold(c.Partition, &h)
		}
	}
}

// Retell marks everything in c as changed again, because the message with it was lost.
func (s *Store) Retell(c *Change) {
	s.Touch(c.Partition, c.Key, c.Replaces)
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
		if r := &c.Reserved[i]; !r.isHold() {
			s.reservations.requeue(c.Partition, c.Key, r.ID)
		} else if h, ok := decodeHold(r); ok {
			s.refunds.requeueHold(c.Partition, &h)
		}
	}
}

// Touch marks the bucket of key in partition part as changed again, because the message with its Change was lost.
// replaces is the Replaces field of the lost Change. If the key has no bucket, because it is full or was evicted,
// Touch does nothing.
func (s *Store) Touch(part int, key string, replaces bool) {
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

// TouchAll marks all buckets of partition part as changed, for a new replica.
func (s *Store) TouchAll(part int) {
	if !s.table.hasPartition(part) || !s.tracker.isOn() {
		return
	}
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for _, r := range sh.recordsOf(s.table.numberOf(part), s.table.width) {
		s.tracker.markChanged(part, r, 0)
	}
}
