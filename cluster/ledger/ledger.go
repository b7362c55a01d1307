// Package ledger is the small map that every node of a fleet has in full: overrides, grants and API keys, with the history
// of their changes. It does not interpret keys or values, but keys that begin with "h" belong to the history. It does no I/O and
// reads no clock: package cluster replicates and saves it.
//
// This package is part of Noria's engine. Applications do not need it.
package ledger

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// A State is the state of an Entry.
type State uint8

// The states.
const (
	Live    State = iota
	Removed       // a later entry may replace it
	Final         // removed for good: no entry that is not Final replaces it, and it is never collected
)

// An Entry is one version of a key's value. Keys and values may be any bytes.
type Entry struct {
	Key, Value string
	State      State

	// Stamp is the time of the change, in ns since the Unix epoch. The node that makes the change sets it.
	Stamp int64

	// Until is the time at which the entry ends by itself, in ns since the Unix epoch, or 0 for never.
	Until int64
}

// InForce reports whether e is live and has not ended at now, in ns since the Unix epoch.
func (e *Entry) InForce(now int64) bool { return e.State == Live && (e.Until == 0 || now < e.Until) }

// compareVersions orders two entries with the same key. The greater one replaces the other.
func compareVersions(a, b *Entry) int {
	if (a.State == Final) != (b.State == Final) {
		return cmp.Compare(a.State, b.State)
	}
	return cmp.Or(cmp.Compare(a.Stamp, b.Stamp), cmp.Compare(a.State, b.State), cmp.Compare(a.Until, b.Until), strings.Compare(a.Value, b.Value))
}

// isCollectable reports whether e was removed or has ended before the horizon. The horizon 0 is before all entries.
func (e *Entry) isCollectable(horizon int64) bool {
	return horizon != 0 && (e.State == Removed || e.State == Live && e.Until != 0) && max(e.Stamp, e.Until) < horizon
}

// retention is how long a Map keeps an entry after it was removed or has ended.
const retention = 30 * 24 * time.Hour

// A Map is one node's copy of the ledger. The zero value is empty and not loading. It is safe for concurrent use, and readers
// never wait.
type Map struct {
	content   atomic.Pointer[content]
	isLoading atomic.Bool
	distrust  atomic.Pointer[error]

	mu      sync.Mutex // held during a change of content
	horizon int64      // entries that were removed or have ended before it are collected; guarded by mu
}

// Merge merges entries into m, and returns those that m lacked or had in an older version. Readers see all of them or none.
//
// Of two entries with one key, a Final one wins over any other. Otherwise the later Stamp wins, and the other fields break a tie.
// Of the history, the newest 10,000 records stay. Both rules pick the greatest elements of a total order, so merging is
//
//   - commutative: the order of entries and of calls does not matter;
//   - associative: it does not matter how entries are grouped into calls, or whether they were merged into another Map first;
//   - idempotent: merging an entry again changes nothing.
//
// So two Maps that were given the same entries are equal, until Collect is called. Merge applies no bounds: it never drops what
// another node has accepted.
func (m *Map) Merge(entries ...Entry) (news []Entry) {
	entries = newestByKey(entries)
	m.mu.Lock()
	defer m.mu.Unlock()
	v := m.View()
	var edits []edit
	for _, e := range entries {
		old, has := v.Get(e.Key)
		drops := e.isCollectable(m.horizon)
		if has && compareVersions(&e, &old) > 0 || !has && !drops {
			edits, news = append(edits, edit{Entry: e, drops: drops}), append(news, e)
		}
	}
	m.content.Store(v.edited(edits).withHistoryTrimmed().content)
	return news
}

// newestByKey returns the winning entry of each key, in the order of the keys.
func newestByKey(entries []Entry) []Entry {
	entries = slices.Clone(entries)
	slices.SortFunc(entries, func(a, b Entry) int {
		if order := strings.Compare(a.Key, b.Key); order != 0 {
			return order
		}
		return compareVersions(&b, &a)
	})
	return slices.CompactFunc(entries, func(a, b Entry) bool { return a.Key == b.Key })
}

// Collect drops the entries that were removed or have ended more than 30 days before the day of now, in UTC. Final entries stay.
// Afterwards Merge stores no such entry, although it still lets one displace an older version.
//
// Collect reports whether the day differs from that of the last call. If it does not, Collect costs nothing.
func (m *Map) Collect(now time.Time) bool {
	horizon := stampOf(now.Truncate(24 * time.Hour).Add(-retention))
	m.mu.Lock()
	defer m.mu.Unlock()
	if horizon == m.horizon {
		return false
	}
	m.horizon = horizon
	v := m.View()
	var edits []edit
	for e := range v.From("") {
		if e.isCollectable(horizon) {
			edits = append(edits, edit{Entry: e, drops: true})
		}
	}
	m.content.Store(v.edited(edits).content)
	return true
}

// View returns the present content of m. It costs one atomic load. The view of a nil Map is empty.
func (m *Map) View() View {
	if m == nil {
		return View{}
	}
	return View{m.content.Load()}
}

// IsLoading reports whether m's node starts and still waits for the fleet's ledger. Until then a View may lack any entry, so a
// reader calls IsLoading before View, and refuses what depends on the ledger. A nil Map is not loading.
func (m *Map) IsLoading() bool { return m != nil && m.isLoading.Load() }

// SetLoading sets the result of IsLoading. Only m's node calls it.
func (m *Map) SetLoading(is bool) { m.isLoading.Store(is) }

// Distrust returns why m may lack revocations, or nil. A reader calls it before View, and accepts no API key after an error. The
// text may be shown to callers. A nil Map is trusted.
func (m *Map) Distrust() error {
	if m != nil {
		if why := m.distrust.Load(); why != nil {
			return *why
		}
	}
	return nil
}

// SetDistrust sets the result of Distrust. Only m's node calls it.
func (m *Map) SetDistrust(why error) { m.distrust.Store(&why) }
