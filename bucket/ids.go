package bucket

import (
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket/limit"
)

// Remembered is a request ID that was charged, in the form in which stores exchange it.
type Remembered struct {
	Key, ID  string
	Decision Decision      // the answer to the request, which was allowed
	Age      time.Duration // time since the answer

	// Gone means that the ID can be used again, because its charge got a refund. Decision is then empty.
	Gone bool
}

// CostIDShare is the number of other IDs for which a Store remembers one ID of NewCostID.
const CostIDShare = 4

// costMark begins the IDs of NewCostID. Nodes of older versions do not know this mark, and treat these IDs like all
// others.
const costMark = "\x01"

// NewCostID returns a new ID for a cost that has already occurred. The node that reports the cost sends it again until
// a holder has answered. Repetitions arrive soon, so a Store remembers fewer of these IDs, and counts them separately
// from all others. A repeated cost is charged only once if the repetition arrives within IDAge, and if fewer than
// MaxIDs / CostIDShare other costs were charged in between. With the default values, a holder that is charged for 1,000
// costs a second remembers the last 16 seconds.
func NewCostID() string { return costMark + rand.Text() }

func isCostID(id string) bool { return strings.HasPrefix(id, costMark) }

// ExportIDs returns the remembered request IDs of partition part, the oldest first, and those of NewCostID before the
// others. The partition may be frozen.
func (s *Store) ExportIDs(now Instant, part int) []Remembered {
	m := &s.ids
	m.mu.Lock()
	defer m.mu.Unlock()
	ids := slices.Grow([]Remembered(nil), m.count(now, part))
	for _, r := range []*roll{&m.plain, &m.costs} {
		r.each(part, func(c *memo) {
			if age := now.Sub(c.at); age <= m.age {
				ids = append(ids, Remembered{Key: c.k.key, ID: c.k.id, Decision: c.decision, Age: max(0, age)})
			}
		})
	}
	slices.Reverse(ids)
	return ids
}

// ImportIDs adds request IDs of partition part with their decisions, so that repeated requests get the same answers
// as before. It does not change known IDs, ignores IDs older than IDAge, and frees those that are Gone. If there are
// more than MaxIDs, the last ones stay. The partition may be frozen.
//
// If an ID is invalid, ImportIDs still imports the others, and returns the first error. That error wraps ErrKey or
// ErrID for an ID that breaks a rule. The error is ErrMoved if there is no such partition.
func (s *Store) ImportIDs(now Instant, part int, ids []Remembered) error {
	if !s.table.hasPartition(part) {
		return ErrMoved
	}
	var first error
	for i := range ids {
		if err := s.ids.importID(now, part, &ids[i]); err != nil && first == nil {
			first = err
		}
	}
	s.markModified()
	return first
}

// importID imports r.
func (m *idMemory) importID(now Instant, part int, r *Remembered) error {
	if err := r.check(); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if r.Gone {
		m.remove(memoKey{part, r.ID, r.Key})
		return nil
	}
	age := max(0, r.Age)
	if age > m.age {
		return nil
	}
	d := r.Decision
	d.Node = strings.Clone(d.Node)
	m.rememberAt(now, now-Instant(age), memoKey{part, r.ID, r.Key}, &d)
	return nil
}

// check returns an error if r cannot come from a store.
func (r *Remembered) check() error {
	if err := limit.CheckID(r.ID); err != nil {
		return err
	}
	if !r.Decision.Allowed && !r.Gone {
		return fmt.Errorf("%w: %q was denied, expected the id of a charged request", ErrID, r.ID)
	}
	return CheckKey(r.Key)
}

// dropPartition removes all IDs of a partition.
func (m *idMemory) dropPartition(part int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, r := range []*roll{&m.plain, &m.costs} {
		r.each(part, func(c *memo) { m.remove(c.k) })
		delete(r.last, part)
	}
	m.clearPartitionLocked(part)
}

// idChanges has the request IDs that were charged or got a refund, and that Changes has not returned yet. They wait for
// the Change of their key, because a replica must receive a bucket's debt and the charged ID in the same message. Only
// keys with a bucket have entries.
type idChanges struct {
	byPart map[int]map[string][]string // by partition and key, the oldest first
	some   atomic.Int64                // number of keys with entries; may be read without the lock
}

// idChangesMost is how many IDs are queued for a key, unless its changes are deferred. If there are more, the last ones stay.
const idChangesMost = 64

func (w *idChanges) init() { w.byPart = make(map[int]map[string][]string) }

// queueChange adds id to the next Change of key. If that has most IDs already, it loses the oldest.
func (m *idMemory) queueChange(part int, key, id string, most int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.queueChangeLocked(part, key, strings.Clone(id), most)
}

// queueChangeLocked is queueChange for an id that does not share memory with the caller's string. The caller has
// locked m.
func (m *idMemory) queueChangeLocked(part int, key, id string, most int) {
	keys := m.changes.byPart[part]
	if keys == nil {
		keys = make(map[string][]string)
		m.changes.byPart[part] = keys
	}
	ids, known := keys[key]
	if !known {
		m.changes.some.Add(1)
		key = strings.Clone(key)
	}
	if len(ids) >= most {
		ids = append(ids[:0], ids[1:]...)
	}
	keys[key] = append(ids, id)
}

// clearChanges clears the queue of key.
func (m *idMemory) clearChanges(part int, key string) {
	if m.changes.some.Load() == 0 {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.takeChangesLocked(part, key)
}

// clearPartition clears the queues of a partition.
func (m *idMemory) clearPartition(part int) {
	if m.changes.some.Load() == 0 {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.clearPartitionLocked(part)
}

// clearAllChanges clears all queues.
func (m *idMemory) clearAllChanges() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for part := range m.changes.byPart {
		m.clearPartitionLocked(part)
	}
}

// clearPartitionLocked is clearPartition for a caller that has locked m.
func (m *idMemory) clearPartitionLocked(part int) {
	m.changes.some.Add(-int64(len(m.changes.byPart[part])))
	delete(m.changes.byPart, part)
}

// takeChangesLocked returns and clears the queue of key. The caller has locked m.
func (m *idMemory) takeChangesLocked(part int, key string) []string {
	keys := m.changes.byPart[part]
	ids, known := keys[key]
	if !known {
		return nil
	}
	m.changes.some.Add(-1)
	delete(keys, key)
	if len(keys) == 0 {
		delete(m.changes.byPart, part)
	}
	return ids
}

// takeChanges returns and clears the changes to key's request IDs that replicas have not seen. The result also has those of the named
// IDs that are charged. If keepGone is set, takeChanges does not clear changes that freed an ID: the refund is sent again, and the ID
// must be in the same message.
func (m *idMemory) takeChanges(now Instant, part int, key string, named []string, keepGone bool) (all []Remembered) {
	if len(named) == 0 && m.changes.some.Load() == 0 {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	isListed := make(map[string]bool, len(named))
	for _, id := range named {
		if id == "" || isListed[id] {
			continue
		}
		if r := m.exportID(now, part, key, id); !r.Gone {
			all, isListed[id] = append(all, r), true
		}
	}
	for _, id := range m.takeChangesLocked(part, key) {
		if isListed[id] {
			continue
		}
		if all = append(all, m.exportID(now, part, key, id)); keepGone && all[len(all)-1].Gone {
			m.queueChangeLocked(part, key, id, idChangesMost)
		}
	}
	return all
}

// exportID returns the state of id in m. The caller has locked m.
func (m *idMemory) exportID(now Instant, part int, key, id string) Remembered {
	r := Remembered{Key: strings.Clone(key), ID: strings.Clone(id), Gone: true}
	if c := m.findMemo(now, memoKey{part, id, key}); c != nil {
		r.Gone, r.Decision, r.Age = false, c.decision, max(0, now.Sub(c.at))
	}
	return r
}

// queueID adds id to the next Change of r, in partition part. The caller has locked the shard.
func (s *Store) queueID(part int, r *record, id string) {
	if !s.tracker.covers(part) {
		return
	}
	most := idChangesMost
	if s.tracker.isDeferred(s.table.shardIndex(part), s.table.shardKey(r)) {
		most = requestsMost(r.key())
	}
	s.ids.queueChange(part, r.key(), id, most)
}
