// Package ledger is a small, fully replicated map of overrides, grants and API keys, with their
// audit history. Keys and values are opaque, but the prefix "h" is reserved for history. It does no
// I/O and reads no clock: package cluster replicates and saves it.
//
// This package is outside the contract of docs/reference/go-packages.md, and may change in any release.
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
	Removed       // a tombstone that later entries may replace
	Final         // a permanent tombstone, never collected
)

// An Entry is one version of a key's value. Keys and values may be any bytes.
type Entry struct {
	Key, Value string
	State      State

	// Stamp is the time of the change at its origin, in Unix nanoseconds.
	Stamp int64

	// Until is the expiry in Unix nanoseconds, or 0 for never.
	Until int64
}

// InForce reports whether e is live and unexpired at now, in Unix nanoseconds.
func (e *Entry) InForce(now int64) bool { return e.State == Live && (e.Until == 0 || now < e.Until) }

// compareVersions orders versions of a key. The greater wins.
func compareVersions(a, b *Entry) int {
	if (a.State == Final) != (b.State == Final) {
		return cmp.Compare(a.State, b.State)
	}
	return cmp.Or(cmp.Compare(a.Stamp, b.Stamp), cmp.Compare(a.State, b.State), cmp.Compare(a.Until, b.Until),
		strings.Compare(a.Value, b.Value))
}

// isCollectable reports whether e was removed or expired before horizon. Zero collects nothing.
func (e *Entry) isCollectable(horizon int64) bool {
	return horizon != 0 && (e.State == Removed || e.State == Live && e.Until != 0) && max(e.Stamp, e.Until) < horizon
}

// retention applies to removed and expired entries.
const retention = 30 * 24 * time.Hour

// A Map is one node's copy of the ledger. The zero value is empty and not loading. It is safe for
// concurrent use, and readers never wait.
type Map struct {
	content   atomic.Pointer[content]
	isLoading atomic.Bool
	distrust  atomic.Pointer[error]

	mu      sync.Mutex // serializes writers
	horizon int64      // see isCollectable; guarded by mu
}

// Merge atomically merges entries and returns those that were new or newer.
//
// A Final entry wins, then the later Stamp; other fields break ties. The history keeps its newest
// 10,000 records. Both rules pick maxima of a total order, so merging is commutative, associative
// and idempotent: Maps given the same entries are equal until Collect is called. Merge ignores
// capacity limits, so it never drops what another node accepted.
func (m *Map) Merge(entries ...Entry) (applied []Entry) {
	entries = newestByKey(entries)
	m.mu.Lock()
	defer m.mu.Unlock()
	v := m.View()
	var edits []edit
	for _, e := range entries {
		old, has := v.Get(e.Key)
		drops := e.isCollectable(m.horizon)
		if has && compareVersions(&e, &old) > 0 || !has && !drops {
			edits, applied = append(edits, edit{Entry: e, drops: drops}), append(applied, e)
		}
	}
	m.content.Store(v.edited(edits).withHistoryTrimmed().content)
	return applied
}

// newestByKey returns each key's winner, sorted by key.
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

// Collect drops non-Final entries that were removed or expired more than 30 days before the current
// UTC day. Merge then stops storing such entries, though they still displace older versions.
// Collect reports whether the day changed since the last call; otherwise it does nothing.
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

// View returns a snapshot, at the cost of one atomic load. A nil Map's is empty.
func (m *Map) View() View {
	if m == nil {
		return View{}
	}
	return View{m.content.Load()}
}

// IsLoading reports whether the node still awaits its initial sync, so that a View may lack any
// entry. Call it before View, and reject dependent requests. A nil Map is not loading.
func (m *Map) IsLoading() bool { return m != nil && m.isLoading.Load() }

// SetLoading sets the result of IsLoading. Only m's node calls it.
func (m *Map) SetLoading(is bool) { m.isLoading.Store(is) }

// Distrust returns why m may lack revocations, or nil. A reader calls it before View, and accepts
// no API key after an error. The text may be shown to callers. A nil Map is trusted.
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
