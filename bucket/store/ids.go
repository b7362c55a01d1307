package store

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A ChargedID is the ID of a charged request, as stores exchange it for deduplication.
type ChargedID struct {
	Key, ID  string
	Decision bucket.Decision // always allowed
	Age      time.Duration   // since the decision

	// Refunded means that the charge was refunded and the ID is reusable. Decision is then empty.
	Refunded bool
}

// IsSyncBlock reports whether c lists a sync key that has a Sync block: see Store.FreezeChanged.
func (r *ChargedID) IsSyncBlock() bool { return r.Refunded && r.ID == syncBlockID }

func (r *ChargedID) listsSyncKey() bool { return r.Refunded && r.ID == syncKeyID || r.IsSyncBlock() }

// A Store remembers one ID of NewCostID for every costIDShare other IDs.
const costIDShare = 4

// ExportIDs returns a partition's cached request IDs, oldest first, with those of NewCostID before
// the others. The partition may be frozen (not served here). For Refunded entries, see
// FreezeChanged.
func (s *Store) ExportIDs(now bucket.Instant, part int) []ChargedID {
	m := &s.ids
	m.mu.Lock()
	defer m.mu.Unlock()
	ids := slices.Grow([]ChargedID(nil), m.count(now, part))
	for _, r := range []*idRing{&m.plain, &m.costs} {
		r.each(part, func(c *idEntry) {
			if age := now.Sub(c.at); age <= m.age {
				ids = append(ids, ChargedID{Key: c.k.key, ID: c.k.id, Decision: c.decision, Age: max(0, age)})
			}
		})
	}
	slices.Reverse(ids)
	for _, key := range slices.Sorted(maps.Keys(m.syncKeys[part])) {
		ids = append(ids, ChargedID{Key: key, ID: m.syncKeys[part][key], Refunded: true})
	}
	return ids
}

// needsConfirmation reports whether r is admitted only once a replica has its charge.
func needsConfirmation(r *bucket.Request) bool {
	return r.Durability == bucket.Sync && r.OnLost != bucket.Allow
}

// findSyncKeys returns the keys of a frozen partition that have a request ID or reservation with
// needsConfirmation, or a Sync block. These are its sync keys: see FreezeChanged. The values are the
// IDs that list them.
func (s *Store) findSyncKeys(part int) map[string]string {
	keys, sh := map[string]string{}, s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if all := s.reservations.byShard[s.table.shardIndex(part)]; all != nil {
		for at, k := range all.byKey {
			if k.isSync && at.number == s.table.numberOf(part) {
				keys[at.key] = syncKeyID
			}
		}
	}
	s.ids.mu.Lock()
	defer s.ids.mu.Unlock()
	for _, r := range []*idRing{&s.ids.plain, &s.ids.costs} {
		r.each(part, func(c *idEntry) {
			if c.isSync {
				keys[c.k.key] = syncKeyID
			}
		})
	}
	if s.extras.bans.penalties.Load() > 0 {
		for _, r := range sh.recordsOf(s.table.numberOf(part), s.table.width) {
			if p := s.extras.penaltyOf(s.table.shardIndex(part), r); p.isBanned() && p.isSyncBlock {
				keys[strings.Clone(r.key())] = syncBlockID
			}
		}
	}
	return keys
}

// inheritSyncKeys replaces a partition's list of sync keys by marks on their request IDs,
// reservations and blocks. Those may be unconfirmed, and must be listed again if s stops before they end.
func (s *Store) inheritSyncKeys(part int) {
	keys := s.ids.takeSyncKeys(part)
	if len(keys) == 0 {
		return
	}
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for key, id := range keys {
		if p := s.extras.penaltyOf(s.table.shardIndex(part), s.table.find(part, key)); p != nil && id == syncBlockID {
			p.isSyncBlock = true
		}
	}
	if all := s.reservations.byShard[s.table.shardIndex(part)]; all != nil {
		for key := range keys {
			if k := all.byKey[shardKey{s.table.numberOf(part), key}]; k != nil {
				k.isSync = true
			}
		}
	}
}

// takeSyncKeys removes the list of a partition's sync keys, and marks their request IDs.
func (m *idCache) takeSyncKeys(part int) map[string]string {
	m.mu.Lock()
	defer m.mu.Unlock()
	keys := m.syncKeys[part]
	if len(keys) == 0 {
		return nil
	}
	delete(m.syncKeys, part)
	for _, r := range []*idRing{&m.plain, &m.costs} {
		r.each(part, func(c *idEntry) { c.isSync = c.isSync || keys[c.k.key] != "" })
	}
	return keys
}

func (m *idCache) setSyncKeys(part int, keys map[string]string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(keys) == 0 {
		delete(m.syncKeys, part)
		return
	}
	m.syncKeys[part] = keys
}

// ImportIDs caches request IDs and their decisions, keeping the last maxIDs. It skips known IDs and
// those older than idAge, and frees Refunded ones. The partition may be frozen.
//
// It continues past invalid entries and returns the first error, which wraps ErrKey, ErrID, or
// ErrMoved for a nonexistent partition.
func (s *Store) ImportIDs(now bucket.Instant, part int, ids []ChargedID) error {
	if !s.table.hasPartition(part) {
		return ErrMoved
	}
	var first error
	for i := range ids {
		if ids[i].listsSyncKey() && s.Held(part) {
			continue
		}
		if err := s.ids.importID(now, part, &ids[i]); err != nil && first == nil {
			first = err
		}
	}
	s.markModified()
	return first
}

func (m *idCache) importID(now bucket.Instant, part int, r *ChargedID) error {
	if err := r.check(); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if r.listsSyncKey() {
		if m.syncKeys[part] == nil {
			m.syncKeys[part] = map[string]string{}
		}
		m.syncKeys[part][strings.Clone(r.Key)] = strings.Clone(r.ID)
	}
	if r.Refunded {
		m.remove(idKey{part, r.ID, r.Key})
		return nil
	}
	age := max(0, r.Age)
	if age > m.age {
		return nil
	}
	d := r.Decision
	d.Node = strings.Clone(d.Node)
	m.rememberAt(now, now-bucket.Instant(age), idKey{part, r.ID, r.Key}, &d, false)
	return nil
}

func (r *ChargedID) check() error {
	if err := bucket.CheckID(r.ID); err != nil {
		return err
	}
	if !r.Decision.Allowed && !r.Refunded {
		return fmt.Errorf("%w: %q was denied, expected the id of a charged request", bucket.ErrID, r.ID)
	}
	return bucket.CheckKey(r.Key)
}

func (m *idCache) dropPartition(part int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, r := range []*idRing{&m.plain, &m.costs} {
		r.each(part, func(c *idEntry) { m.remove(c.k) })
		delete(r.last, part)
	}
	delete(m.syncKeys, part)
	m.clearPartitionLocked(part)
}

// idChanges queues charged or refunded request IDs for their key's Change, because a replica must
// receive a charge and its ID together. Only keys with a bucket have entries.
type idChanges struct {
	byPart   map[int]map[string][]string // by partition and key, the oldest first
	keyCount atomic.Int64                // may be read without the lock
}

// maxIDChanges bounds a key's queue, unless its changes are deferred.
const maxIDChanges = 64

func (w *idChanges) init() { w.byPart = make(map[int]map[string][]string) }

// queueChange adds id to key's next Change. It drops the oldest ID if the queue has reached the
// length most.
func (m *idCache) queueChange(part int, key, id string, most int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.queueChangeLocked(part, key, strings.Clone(id), most)
}

// queueChangeLocked retains id.
func (m *idCache) queueChangeLocked(part int, key, id string, most int) {
	keys := m.changes.byPart[part]
	if keys == nil {
		keys = make(map[string][]string)
		m.changes.byPart[part] = keys
	}
	ids, known := keys[key]
	if !known {
		m.changes.keyCount.Add(1)
		key = strings.Clone(key)
	}
	if len(ids) >= most {
		ids = append(ids[:0], ids[1:]...)
	}
	keys[key] = append(ids, id)
}

func (m *idCache) clearChanges(part int, key string) {
	if m.changes.keyCount.Load() == 0 {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.takeChangesLocked(part, key)
}

func (m *idCache) clearPartition(part int) {
	if m.changes.keyCount.Load() == 0 {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.clearPartitionLocked(part)
}

func (m *idCache) clearAllChanges() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for part := range m.changes.byPart {
		m.clearPartitionLocked(part)
	}
}

func (m *idCache) clearPartitionLocked(part int) {
	m.changes.keyCount.Add(-int64(len(m.changes.byPart[part])))
	delete(m.changes.byPart, part)
}

func (m *idCache) takeChangesLocked(part int, key string) []string {
	keys := m.changes.byPart[part]
	ids, known := keys[key]
	if !known {
		return nil
	}
	m.changes.keyCount.Add(-1)
	delete(keys, key)
	if len(keys) == 0 {
		delete(m.changes.byPart, part)
	}
	return ids
}

// takeChanges drains key's ID changes, and adds the named IDs that are charged. keepGone keeps
// refunded IDs queued, because they must accompany the resent refund.
func (m *idCache) takeChanges(now bucket.Instant, part int, key string, named []string, keepGone bool) (all []ChargedID) {
	if len(named) == 0 && m.changes.keyCount.Load() == 0 {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	isListed := make(map[string]bool, len(named))
	for _, id := range named {
		if id == "" || isListed[id] {
			continue
		}
		if r := m.exportID(now, part, key, id); !r.Refunded {
			all, isListed[id] = append(all, r), true
		}
	}
	for _, id := range m.takeChangesLocked(part, key) {
		if isListed[id] {
			continue
		}
		if all = append(all, m.exportID(now, part, key, id)); keepGone && all[len(all)-1].Refunded {
			m.queueChangeLocked(part, key, id, maxIDChanges)
		}
	}
	return all
}

// exportID requires m.mu.
func (m *idCache) exportID(now bucket.Instant, part int, key, id string) ChargedID {
	r := ChargedID{Key: strings.Clone(key), ID: strings.Clone(id), Refunded: true}
	if c := m.findEntry(now, idKey{part, id, key}); c != nil {
		r.Refunded, r.Decision, r.Age = false, c.decision, max(0, now.Sub(c.at))
	}
	return r
}

// queueID adds id to r's next Change. It requires the shard lock.
func (s *Store) queueID(part int, r *record, id string) {
	if !s.tracker.isTracking(part) {
		return
	}
	most := maxIDChanges
	if s.tracker.isDeferred(s.table.shardIndex(part), s.table.shardKey(r)) {
		most = maxRequestsPerChange(r.key())
	}
	s.ids.queueChange(part, r.key(), id, most)
}
