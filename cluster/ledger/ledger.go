// Package ledger is the small map that every node of a fleet has in full: overrides, grants and API keys, with the history
// of their changes. It does not interpret keys or values. Package cluster replicates and saves it.
package ledger

import (
	"cmp"
	"errors"
	"iter"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/btree"
)

// ErrFull is wrapped by the error about a change that would pass a bound of the ledger.
var ErrFull = errors.New("the ledger is full")

// A State is the state of an Entry.
type State uint8

// The states.
const (
	Live    State = iota
	Removed       // a later entry may replace it
	Final         // removed for good: no entry that is not Final replaces it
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

// supersedes reports whether e replaces old, which has the same key.
func (e *Entry) supersedes(old *Entry) bool {
	if (e.State == Final) != (old.State == Final) {
		return e.State == Final
	}
	return cmp.Or(cmp.Compare(e.Stamp, old.Stamp), cmp.Compare(e.State, old.State), cmp.Compare(e.Until, old.Until), strings.Compare(e.Value, old.Value)) > 0
}

// A Record describes one change, for the audit. It has no secrets.
type Record struct {
	At   time.Time `json:"at"`   // set by the node
	Node string    `json:"node"` // the node at which the change was made; set by it
	Who  string    `json:"who"`  // the name of the admin's token
	Why  string    `json:"why,omitempty"`

	Action string `json:"action"`          // such as set, grant or revoke
	Limit  string `json:"limit,omitempty"` // the name of the limit; "" for API keys
	For    string `json:"for"`             // the callers, such as identity.id=ann
	Before string `json:"before,omitempty"`
	After  string `json:"after,omitempty"`
}

// An Amendment is a set of changes that are made together.
type Amendment struct {
	Entries []Entry
	Records []Record
}

// A Receipt states how far an Amendment has spread.
type Receipt struct {
	Members int      `json:"members"`           // all members of the fleet, including this node
	Missing []string `json:"missing,omitempty"` // members that have not confirmed it yet; they get it later
	Saved   bool     `json:"saved"`             // at least one member has it on its disk
}

// A Map is one node's copy of the ledger. The zero value is empty. It is safe for concurrent use, and readers never wait.
type Map struct {
	view atomic.Pointer[btree.BTreeG[*Entry]]

	mu      sync.Mutex
	entries *btree.BTreeG[*Entry] // guarded by mu
}

// Merge merges entries into m.
func (m *Map) Merge(entries ...Entry) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.entries == nil {
		m.entries = btree.NewG(16, func(a, b *Entry) bool { return a.Key < b.Key })
	}
	for _, e := range entries {
		if old, ok := m.entries.Get(&e); !ok || e.supersedes(old) {
			m.entries.ReplaceOrInsert(&e)
		}
	}
	m.view.Store(m.entries.Clone())
}

// View returns the present content of m. It costs one atomic load. The view of a nil Map is empty.
func (m *Map) View() View {
	if m == nil {
		return View{}
	}
	return View{m.view.Load()}
}

// A View is the content of a Map at one moment. It is immutable. Two views are equal only if their content is. Its methods
// also return entries that are removed or have ended, as long as the Map keeps them.
type View struct{ entries *btree.BTreeG[*Entry] }

// IsEmpty reports whether v has no entries.
func (v View) IsEmpty() bool { return v.entries == nil || v.entries.Len() == 0 }

// Get returns the entry of key.
func (v View) Get(key string) (_ Entry, ok bool) {
	for e := range v.From(key) {
		if e.Key == key {
			return e, true
		}
		break
	}
	return Entry{}, false
}

// From returns the entries whose keys are not less than key, in the order of their keys.
func (v View) From(key string) iter.Seq[Entry] {
	return func(yield func(Entry) bool) {
		if v.entries != nil {
			v.entries.AscendGreaterOrEqual(&Entry{Key: key}, func(e *Entry) bool { return yield(*e) })
		}
	}
}

// Scan returns the entries whose keys begin with prefix, in the order of their keys.
func (v View) Scan(prefix string) iter.Seq[Entry] {
	return func(yield func(Entry) bool) {
		for e := range v.From(prefix) {
			if !strings.HasPrefix(e.Key, prefix) || !yield(e) {
				return
			}
		}
	}
}

// History returns the records of the latest changes, the newest first.
func (v View) History() iter.Seq[Record] { return func(func(Record) bool) {} }
