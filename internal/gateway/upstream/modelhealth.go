package upstream

import (
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// maxModels bounds the models per server whose health is known. Callers choose their names.
const maxModels = 256

// A modelHealth is what a server's responses have shown about one model. Each model may have its own
// deployment, so it says nothing about the others. It is safe for concurrent use, but may lose samples.
type modelHealth struct {
	usedAt       atomic.Int64 // of the last attempt, in Unix nanoseconds
	outputAt     atomic.Int64 // when a response last began its output, likewise
	declinesWith atomic.Int64 // the status of a call that then succeeded in another account; 0 after a success
	failures     failureStreak

	streamWait, wholeWait longestWait // for the output of streams, and of other calls
}

func (h *modelHealth) hasOutputSince(t time.Time) bool { return h.outputAt.Load() >= t.UnixNano() }

// A longestWait is a slowly decaying maximum. The zero value is unknown.
type longestWait struct{ nanoseconds atomic.Int64 }

func (w *longestWait) get() time.Duration { return time.Duration(w.nanoseconds.Load()) }

func (w *longestWait) record(wait time.Duration) {
	was := w.nanoseconds.Load()
	w.nanoseconds.Store(max(int64(wait), was-was/256, 1))
}

// A modelTable has the health of a server's recently used models. The zero value is empty, and safe
// for concurrent use.
type modelTable struct {
	mu     sync.RWMutex
	byName map[string]*modelHealth // guarded by mu
}

// find returns nil for a model that was not used recently.
func (t *modelTable) find(model string) *modelHealth {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.byName[model]
}

// use returns the health of model. If the table is full, a new one replaces the least recently used.
func (t *modelTable) use(model string, now time.Time) *modelHealth {
	h := t.find(model)
	if h == nil {
		h = t.add(model)
	}
	h.usedAt.Store(now.UnixNano())
	return h
}

func (t *modelTable) add(model string) *modelHealth {
	t.mu.Lock()
	defer t.mu.Unlock()
	if h := t.byName[model]; h != nil {
		return h
	}
	if t.byName == nil {
		t.byName = map[string]*modelHealth{}
	}
	if len(t.byName) == maxModels {
		delete(t.byName, t.oldest())
	}
	h := &modelHealth{}
	t.byName[strings.Clone(model)] = h
	return h
}

// oldest requires mu.
func (t *modelTable) oldest() (model string) {
	var oldest *modelHealth
	for name, h := range t.byName {
		if oldest == nil || h.usedAt.Load() < oldest.usedAt.Load() {
			model, oldest = name, h
		}
	}
	return model
}
