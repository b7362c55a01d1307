// Package writelog orders a holder's resets and blocks, so that a late one does not undo a later one.
//
// A write names the version that its sender read while its caller still waited. It is applied only if
// no conflicting write has followed. The log is neither replicated nor saved: it rejects versions from
// another holder, another term or before its oldest entry, and the sender then reads a new one.
package writelog

import (
	"math/rand/v2"
	"strings"
	"sync"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// maxKeys bounds each generation of a Log. An entry is needed for about one round trip.
const maxKeys = 1 << 12

// A Write is a reset or a block.
type Write struct {
	Partition ring.Partition
	Term      protocol.Term // in which this node holds Partition
	Key       string
	IsBlock   bool

	// IsConditional enables Version, a result of Log.Apply or 0.
	IsConditional bool
	Version       uint64
}

// A Log remembers the last writes. The zero value is ready for concurrent use.
type Log struct {
	mu         sync.Mutex
	version    uint64                    // counts writes from a random start; guarded by mu, like the fields below
	tenures    map[ring.Partition]tenure // the last of each partition
	young, old generation
}

// A tenure is one term of this node as a partition's holder.
type tenure struct {
	term  protocol.Term
	since uint64 // the first version in it
}

// A generation has the keys that were written after the version since.
type generation struct {
	since uint64
	keys  map[string]entry
}

// An entry has the versions of a key's last writes, or 0.
type entry struct{ reset, block uint64 }

// Apply calls do, which applies w, and returns its error. If w's version is stale, Apply only returns
// the current one, which is never 0.
//
// If another reset has followed its version, a reset succeeds without a call: the two were concurrent,
// so it counts as applied just before the other.
func (l *Log) Apply(w Write, do func() error) (current uint64, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	oldest, e := l.oldestVersion(w.Partition, w.Term), l.find(w.Key)
	switch {
	case !w.IsConditional:
	case w.Version < oldest || w.Version > l.version:
		return l.version, nil
	case e.reset > w.Version && !w.IsBlock:
		return 0, nil
	case e.reset > w.Version || e.block > w.Version && !w.IsBlock: // blocks do not undo each other
		return l.version, nil
	}
	if err := do(); err != nil {
		return 0, err
	}
	l.record(&w, e)
	return 0, nil
}

// The methods below require mu.

// oldestVersion returns the version since which l has all of p's writes.
func (l *Log) oldestVersion(p ring.Partition, term protocol.Term) uint64 {
	if l.tenures == nil {
		l.version, l.tenures = rand.Uint64N(1<<62), map[ring.Partition]tenure{}
	}
	t, ok := l.tenures[p]
	if !ok || t.term != term {
		l.version++
		t = tenure{term, l.version}
		l.tenures[p] = t
	}
	return max(t.since, l.old.since)
}

func (l *Log) find(key string) entry {
	if e, ok := l.young.keys[key]; ok {
		return e
	}
	return l.old.keys[key]
}

func (l *Log) record(w *Write, e entry) {
	if l.young.keys == nil || len(l.young.keys) == maxKeys {
		l.old, l.young = l.young, generation{l.version, map[string]entry{}}
	}
	l.version++
	if w.IsBlock {
		e.block = l.version
	} else {
		e.reset = l.version
	}
	l.young.keys[strings.Clone(w.Key)] = e
}
