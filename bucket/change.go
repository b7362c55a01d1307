package bucket

import (
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
)

// A Change is the state of a bucket that changed, to be sent to the replica of its partition.
type Change struct {
	Partition int
	State

	// Replaces means that the bucket may owe less than its replica. It is set if, since its last Change, the bucket got
	// a refund, was reset or replaced, or got a different limit. The replica applies the Change with Replace if it is
	// sure that no newer Change of the bucket has arrived first. Otherwise it uses Follow, as for all other Changes,
	// and may then owe too much, but never too little. A full bucket produces a Change only if Replaces is set, or if
	// IDs or Reserved is not empty.
	Replaces bool

	// IDs are the request IDs for which the key was charged or got a refund since its last Change: the last 64 at most.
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

// reservedMost is the maximum number of newly changed reservations in a Change from Store.Changes.
const reservedMost = 64

// places lists the log positions of a shard's records that are marked as changed, in the order in which they were
// marked. Each record is in the list at most once. All other entries are dead records, so the list is never longer than
// the log.
type places []uint32

// A turn is the shard at which the next call of Changes starts.
type turn struct {
	mu    sync.Mutex
	shard int             // guarded by mu
	keys  strings.Builder // its free room is for the keys of the next Changes; guarded by mu
}

// keysAtOnce is the number of bytes that a turn allocates for the keys of many Changes together.
const keysAtOnce = 4 << 10

// cloneKey returns a copy of key. The caller holds t.mu.
func (t *turn) cloneKey(key string) string {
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
	s.turn.mu.Lock()
	defer s.turn.mu.Unlock()
	if s.tracks.Swap(on) == on || on {
		return
	}
	s.eachShard(func(i int, sh *shard) {
		for _, at := range s.changed[i] {
			sh.record(at).clearMarks()
		}
		s.changed[i] = nil
		for number := range uint32(1) << s.width {
			s.clearReservationChanges(i, number)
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
	t := &s.turn
	t.mu.Lock()
	defer t.mu.Unlock()
	if !s.tracks.Load() || !s.mayHaveChanges.Swap(false) {
		return to
	}
	for range s.shards {
		if most <= 0 {
			s.mayHaveChanges.Store(true) // the remaining shards may have some
			break
		}
		if !s.changedShards.has(t.shard) { // locking all shards would cost more than a few changes do
			t.shard = (t.shard + 1) % len(s.shards)
			continue
		}
		before := len(to)
		to = s.shardChanges(now, t.shard, most, to)
		most -= len(to) - before
		t.shard = (t.shard + 1) % len(s.shards) // even if this shard has more, so that a busy shard does not delay the others
	}
	return to
}

// shardChanges is Changes for shard i.
func (s *Store) shardChanges(now Instant, i, most int, to []Change) []Change {
	sh := &s.shards[i]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.changedShards.remove(i)
	listed := s.changed[i]
	seen, before := 0, len(to)
	for ; seen < len(listed) && len(to)-before < most; seen++ {
		if r := sh.record(listed[seen]); r.tag == 0 {
			r.clearMarks()
		} else {
			to = s.appendChange(now, i, r, to)
		}
	}
	s.changed[i] = slices.Delete(listed, 0, seen)
	if all := s.reservations[i]; all != nil && len(all.changed) > 0 {
		if to = s.appendReservationChanges(now, i, most, to, before); len(all.changed) > 0 {
			s.announceChange(i)
		}
	}
	if len(s.changed[i]) > 0 {
		s.announceChange(i)
	}
	if s.reservations[i] != nil {
		for c := before; c < len(to); c++ {
			s.repeatUnconfirmed(now, i, &to[c])
		}
	}
	return to
}

// announceChange makes the next call of Changes look at shard i. A caller that lists a change holds the lock of its
// shard. So if a running call of Changes has passed that shard, it has cleared the flag before.
func (s *Store) announceChange(i int) {
	s.changedShards.add(i)
	if !s.mayHaveChanges.Load() { // a write at each change would take the cache line from the other processors
		s.mayHaveChanges.Store(true)
	}
}

// A shardSet has a bit for each shard. It is safe for concurrent use.
type shardSet []atomic.Uint64

func (b shardSet) has(i int) bool { return b[i/64].Load()&(1<<(i%64)) != 0 }

func (b shardSet) remove(i int) { b[i/64].And(^(uint64(1) << (i % 64))) }

func (b shardSet) add(i int) {
	if !b.has(i) {
		b[i/64].Or(1 << (i % 64))
	}
}

// appendChange appends the Change of r, in shard i, and clears its marks. This method and all unexported methods below
// require that the caller has locked the shard.
func (s *Store) appendChange(now Instant, i int, r *record, to []Change) []Change {
	replaces := r.bits&lowered != 0
	r.clearMarks()
	part := s.partitionOf(i, r)
	ids := s.ids.takeChanges(now, part, r.key(), "", false)
	var holds []Reserved
	if s.charges[i] != nil { // most shards have none, and the check saves a call for each bucket
		holds = s.pendingHolds(now, i, math.MaxInt, r)
	}
	debt := s.owed(now, i, r)
	if debt == 0 && !replaces && len(ids)+len(holds) == 0 {
		return to
	}
	for len(holds) > reservedMost { // the last Change has the remaining holds
		to = append(to, Change{Partition: part, State: s.exportState(now, i, r, debt), Reserved: holds[:reservedMost:reservedMost]})
		holds = holds[reservedMost:]
	}
	to = append(to, Change{})
	c := &to[len(to)-1]
	c.Partition, c.Key, c.Replaces, c.IDs, c.Reserved = part, s.turn.cloneKey(r.key()), replaces, ids, holds
	s.writeState(now, i, r, debt, &c.State)
	return to
}

// appendReservationChanges removes changed reservations from the queue of shard i, and adds them to the Changes of
// their keys. The argument most limits their number. The shard's Changes are to[first:]. If a key has no Change there,
// one is appended.
func (s *Store) appendReservationChanges(now Instant, i, most int, to []Change, first int) []Change {
	all := s.reservations[i]
	at := make(map[*keyReservations]int)
	for c := first; c < len(to); c++ {
		if k := all.byKey[shardKey{s.numberOf(to[c].Partition), to[c].Key}]; k != nil {
			at[k] = c
		}
	}
	seen := 0
	for ; seen < len(all.changed) && seen < most; seen++ {
		res := all.changed[seen]
		if res.changed = false; res.removed {
			continue
		}
		c, ok := at[res.siblings]
		if !ok || len(to[c].Reserved) >= reservedMost {
			c, to = len(to), append(to, s.changeOf(now, i, res))
			at[res.siblings] = c
		}
		to[c].Reserved, to[c].Version = append(to[c].Reserved, s.exportReservation(now, i, res)), all.version
	}
	all.changed = slices.Delete(all.changed, 0, seen)
	return to
}

// changeOf returns the bucket of res's key, in shard i, as a Change without reservations.
func (s *Store) changeOf(now Instant, i int, res *reservation) Change {
	part := i<<s.width | int(res.siblings.key.number)
	c := Change{Partition: part, State: State{Key: res.siblings.key.key, Limit: s.plans.at(res.plan).Limit()}}
	if r := s.find(part, c.Key); r != nil {
		c.State = s.exportState(now, i, r, s.owed(now, i, r))
	}
	return c
}

// Arrived records that a replica has received c, or that there is no replica. After that, later messages leave out the
// holds and reservations in c.
func (s *Store) Arrived(c *Change) {
	if len(c.Reserved) == 0 || !s.hasPartition(c.Partition) {
		return
	}
	sh := s.shardOf(c.Partition)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for i := range c.Reserved {
		if c.Reserved[i].isHold() {
			s.confirmHold(c.Partition, &c.Reserved[i])
		} else {
			s.confirmReservation(c.Partition, &c.Reserved[i], c.Version)
		}
	}
}

// Retell marks everything in c as changed again, because the message with it was lost.
func (s *Store) Retell(c *Change) {
	s.Touch(c.Partition, c.Key, c.Replaces)
	if !s.hasPartition(c.Partition) || len(c.Reserved)+len(c.IDs) == 0 {
		return
	}
	sh := s.shardOf(c.Partition)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if r := s.find(c.Partition, c.Key); r != nil {
		for i := range c.IDs {
			s.queueID(c.Partition, r, c.IDs[i].ID)
		}
	}
	all := s.reservations[c.Partition>>s.width]
	for i := range c.Reserved {
		if c.Reserved[i].isHold() {
			s.requeueHold(c.Partition, &c.Reserved[i])
		} else if all != nil {
			if res := all.byID[reservationKey{shardKey{s.numberOf(c.Partition), c.Key}, c.Reserved[i].ID}]; res != nil {
				s.queueReservation(c.Partition>>s.width, res)
			}
		}
	}
}

// Touch marks the bucket of key in partition part as changed again, because the message with its Change was lost.
// replaces is the Replaces field of the lost Change. If the key has no bucket, because it is full or was evicted,
// Touch does nothing.
func (s *Store) Touch(part int, key string, replaces bool) {
	if !s.hasPartition(part) {
		return
	}
	sh := s.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if r := s.find(part, key); r != nil {
		marks := uint32(0)
		if replaces {
			marks = lowered
		}
		s.markChanged(part, r, marks)
	}
}

// TouchAll marks all buckets of partition part as changed, for a new replica.
func (s *Store) TouchAll(part int) {
	if !s.hasPartition(part) || !s.tracks.Load() {
		return
	}
	sh := s.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for _, r := range sh.recordsOf(s.numberOf(part), s.width) {
		s.markChanged(part, r, 0)
	}
}

// markChanged marks r, in partition part, as changed, and also sets marks. It does nothing if the partition is not
// held here.
func (s *Store) markChanged(part int, r *record, marks uint32) {
	if !s.tracks.Load() || s.shardOf(part).isFrozen(s.numberOf(part)) {
		return
	}
	r.bits |= marks
	if r.bits&changed == 0 {
		s.listChanged(part>>s.width, r)
	}
}

// listChanged marks r, of shard i, as changed and lists it.
func (s *Store) listChanged(i int, r *record) {
	r.bits |= changed
	s.changed[i] = append(s.changed[i], s.shards[i].placeOf(r))
	s.announceChange(i)
}

// unlistRecord undoes listChanged. It does nothing if r is not listed.
func (s *Store) unlistRecord(i int, r *record) {
	if at := slices.Index(s.changed[i], s.shards[i].placeOf(r)); at >= 0 {
		s.changed[i] = slices.Delete(s.changed[i], at, at+1)
		r.clearMarks()
	}
}

// relistChanged lists the records of shard i that are marked as changed, after they moved in the log.
func (s *Store) relistChanged(i int) {
	sh := &s.shards[i]
	if s.changed[i] == nil {
		return
	}
	listed := s.changed[i][:0] // this has enough room, because no record was marked meanwhile
	sh.each(func(r *record) {
		if r.bits&changed != 0 {
			listed = append(listed, sh.placeOf(r))
		}
	})
	if s.changed[i] = listed; len(listed) == 0 {
		s.changed[i] = nil
	}
}

// unlistChanged clears the marks of partition part's records.
func (s *Store) unlistChanged(part int) {
	sh, number := s.shardOf(part), s.numberOf(part)
	s.changed[part>>s.width] = slices.DeleteFunc(s.changed[part>>s.width], func(at uint32) bool {
		r := sh.record(at)
		if r.tag != 0 && numberIn(r.tag, s.width) != number {
			return false
		}
		r.clearMarks()
		return true
	})
}
