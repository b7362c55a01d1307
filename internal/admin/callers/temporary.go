package callers

import (
	"cmp"

	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/internal/admit/override"
)

// A temporary override hides a permanent one with the same selector (the key parts that choose its
// callers) until it expires. Both are stored in the ledger, the replicated settings.

// fallbackOf returns e as the fallback of its selector: the permanent override that applies when a
// temporary one ends. The temporary one takes the selector's ordinary key.
func fallbackOf(e override.Entry) *override.Entry {
	e.IsFallback = true
	return &e
}

// isObsolete reports whether e is a fallback behind a permanent override. A network partition can
// leave one, and stored data of older releases may have one.
func isObsolete(v ledger.View, now int64, e override.Entry) bool {
	if !e.IsFallback {
		return false
	}
	e.IsFallback = false
	front, ok := v.Get(e.Key())
	return ok && front.InForce(now) && front.Until == 0
}

func markDisplaced(steps []step) {
	last := map[string]*step{}
	for i := range steps {
		s, key := &steps[i], steps[i].entry.Key()
		if earlier := last[key]; earlier != nil {
			earlier.isDisplaced = s.action == Set && !s.entry.Until.IsZero()
		}
		last[key] = s
	}
}

// overrides returns the overrides of e's selector, including pending writes. Either may be nil.
func (b *batch) overrides(e *override.Entry) (temporary, permanent *override.Entry) {
	front := b.active(e)
	if front != nil && front.Until.IsZero() {
		return nil, front
	}
	return front, b.active(fallbackOf(*e))
}

// setOverride stores the override of s and completes r. It reports whether that changes anything.
func (b *batch) setOverride(s *step, r *ledger.Record) bool {
	e := &s.entry
	temporary, permanent := b.overrides(e)
	old := cmp.Or(temporary, permanent)
	if repeats(e, old) || s.isDisplaced && repeats(e, permanent) {
		return false
	}
	if old != nil {
		r.Before = entryText(old)
	}
	if e.Until.IsZero() {
		b.drop(fallbackOf(*e))
	} else if permanent != nil {
		b.put(fallbackOf(*permanent).Encode())
		r.After += ", then " + entryText(permanent)
	}
	b.put(e.Encode())
	return true
}

// repeats reports whether e is equivalent to old, which may be nil.
func repeats(e, old *override.Entry) bool {
	return old != nil && old.Amount == e.Amount && old.IsMoney == e.IsMoney && old.Until.Equal(e.Until) && old.Why == e.Why
}

// removeOverride removes the effective override of e's selector and completes r. It reports whether
// there was one.
func (b *batch) removeOverride(e *override.Entry, r *ledger.Record) bool {
	temporary, permanent := b.overrides(e)
	old := cmp.Or(temporary, permanent)
	if old == nil {
		return false
	}
	r.Before = entryText(old)
	b.drop(e)
	b.drop(fallbackOf(*e))
	if temporary != nil && permanent != nil {
		permanent.IsFallback = false
		b.put(permanent.Encode())
		r.After = "restored " + entryText(permanent)
	}
	return true
}

func (b *batch) drop(e *override.Entry) {
	if b.active(e) != nil {
		b.put(ledger.Entry{Key: e.Key(), State: ledger.Removed})
	}
}
