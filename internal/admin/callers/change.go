package callers

import (
	"context"
	"fmt"
	"time"

	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/admit/override"
)

// An override replaces a limit for some callers, and a grant adds to their quota. The selector of
// either is the key parts that choose those callers, such as identity.org=acme.

// maxGrants limits active grants per limit and selector, because each request reads them all.
const maxGrants = 100

// Change applies changes in order as the admin who, or none if one is rejected. Repeating an active
// change is a no-op. Resets are recorded with the rest but run last. An adjustment or block must be
// the only change. Resets and blocks stop if the caller leaves, who may repeat them elsewhere.
func (s *Service) Change(ctx context.Context, who string, changes ...Change) (ChangeResult, error) {
	steps, err := s.prepare(ctx, time.Now(), who, changes)
	if err != nil {
		return ChangeResult{}, err
	}
	if steps[0].action == Adjust {
		return steps[0].adjustment.run(ctx, s, &steps[0])
	}
	markDisplaced(steps)
	var b batch
	outcome, err := s.amend(ctx, who, func(now time.Time, v ledger.View) (ledger.Amendment, error) {
		b = batch{view: v, now: now.UnixNano(), indexes: map[string]int{}, grants: map[string]int{}}
		for i := range steps {
			if err := b.add(&steps[i]); err != nil {
				return ledger.Amendment{}, withChangeNumber(err, i, len(steps))
			}
		}
		return b.Amendment, nil
	})
	if err != nil {
		return ChangeResult{}, err
	}
	if err := steps[0].block.apply(ctx); err != nil {
		s.recordAbandoned(ctx, who, steps)
		return ChangeResult{}, err
	}
	for i := range steps {
		if err := s.resetKeys(ctx, steps[i].keys); err != nil {
			s.recordAbandoned(ctx, who, steps[i:])
			return ChangeResult{}, withChangeNumber(err, i, len(steps))
		}
	}
	outcome.Warnings = append(b.warnings, outcome.Warnings...)
	return ChangeResult{Outcome: outcome, Changes: append([]ledger.Record{}, outcome.Records...)}, nil
}

// recordAbandoned corrects the history if the resets and blocks among steps stopped because their caller left.
func (s *Service) recordAbandoned(ctx context.Context, who string, steps []step) {
	if protocol.ConfirmCaller(ctx) == nil {
		return
	}
	var a ledger.Amendment
	for i := range steps {
		if steps[i].block != nil || len(steps[i].keys) > 0 {
			r := steps[i].record()
			r.After = ledger.Abandoned
			a.Records = append(a.Records, r)
		}
	}
	// The node logs a ledger that it cannot write, and nobody else is left to tell.
	_, _ = s.amend(protocol.WithCallerProbe(context.WithoutCancel(ctx), nil), who, func(time.Time, ledger.View) (ledger.Amendment, error) { return a, nil })
}

func withChangeNumber(err error, i, changes int) error {
	if changes == 1 {
		return err
	}
	return fmt.Errorf("change %d of %d: %w", i+1, changes, err)
}

// A batch collects one atomic write to the ledger (the replicated settings).
type batch struct {
	ledger.Amendment
	view     ledger.View
	now      int64
	indexes  map[string]int // the index in Entries, by key
	grants   map[string]int // the number of added grants, by the key of their selector's override
	warnings []string
}

// get returns key's entry, including pending writes.
func (b *batch) get(key string) (_ ledger.Entry, ok bool) {
	if i, ok := b.indexes[key]; ok {
		return b.Entries[i], true
	}
	return b.view.Get(key)
}

// put replaces any pending write of e's key, because a batch has a single timestamp.
func (b *batch) put(e ledger.Entry) {
	if i, ok := b.indexes[e.Key]; ok {
		b.Entries[i] = e
		return
	}
	b.indexes[e.Key] = len(b.Entries)
	b.Entries = append(b.Entries, e)
}

func (b *batch) warn(text string) {
	const maxWarnings = 10
	if len(b.warnings) < maxWarnings {
		b.warnings = append(b.warnings, text)
	}
}

// active returns the active entry with e's key, including pending writes, or nil.
func (b *batch) active(e *override.Entry) *override.Entry {
	stored, exists := b.get(e.Key())
	if read, ok := override.Decode(stored); exists && ok && stored.InForce(b.now) {
		return &read
	}
	return nil
}

func (b *batch) add(s *step) error {
	e, r := &s.entry, s.record()
	switch s.action {
	case Set:
		if !b.setOverride(s, &r) {
			b.warn(fmt.Sprintf("the override of %s for %s is already active", s.limit, r.For))
			return nil
		}
	case Grant:
		if stored, exists := b.get(e.Key()); exists {
			old, _ := override.Decode(stored)
			return b.repeatGrant(e, &old, b.active(e) != nil)
		}
		if err := b.countGrant(s.limit, e); err != nil {
			return err
		}
		b.put(e.Encode())
	case Remove:
		remove := b.removeOverride
		if e.IsGrant() {
			remove = b.removeGrant
		}
		if !remove(e, &r) {
			return b.notFoundError(s.limit, e)
		}
	case Reset, Adjust, Block:
	}
	for _, w := range s.warnings {
		b.warn(w)
	}
	if s.action != Reset || len(s.keys) > 0 {
		b.Records = append(b.Records, r)
	}
	return nil
}

// removeGrant removes e and completes r. It reports whether e was active.
func (b *batch) removeGrant(e *override.Entry, r *ledger.Record) bool {
	old := b.active(e)
	if old != nil {
		r.Before = entryText(old)
		b.put(ledger.Entry{Key: e.Key(), State: ledger.Final}) // also against the same grant across a network partition
	}
	return old != nil
}

// repeatGrant handles a grant that reuses old's ID.
func (b *batch) repeatGrant(e, old *override.Entry, isActive bool) error {
	switch {
	case old.Amount.Burst != 0 && (old.Amount != e.Amount || old.IsMoney != e.IsMoney):
		return fmt.Errorf("%w: the grant %q for %s already exists with the amount %s; use a new ID for a new grant",
			ErrConflict, e.ID, callersText(e.Selector), numberText(unitOf(old), old.Amount.Burst))
	case isActive:
		b.warn(fmt.Sprintf("the grant %q already exists and counts once", e.ID))
	default:
		b.warn(fmt.Sprintf("the grant %q was already made and has ended, so nothing was added; use a new ID for a new grant", e.ID))
	}
	return nil
}

// countGrant enforces maxGrants.
func (b *batch) countGrant(limit string, e *override.Entry) error {
	selector := (&override.Entry{Limit: e.Limit, Selector: e.Selector}).Key()
	b.grants[selector]++
	n := b.grants[selector]
	for other := range b.view.Scan(selector) {
		if grant, _ := override.Decode(other); grant.IsGrant() && other.InForce(b.now) {
			n++
		}
	}
	if n > maxGrants {
		return fmt.Errorf("%w: %s has the maximum of %d grants for %s; replace several with one grant for their sum",
			ErrConflict, callersText(e.Selector), maxGrants, limit)
	}
	return nil
}

func (b *batch) notFoundError(limit string, e *override.Entry) error {
	if e.IsGrant() {
		return fmt.Errorf("%w: %s has no grant %q for %s; see noria limits list", ErrNotFound, limit, e.ID, callersText(e.Selector))
	}
	for stored := range b.view.Scan(e.Key()) {
		if grant, ok := override.Decode(stored); ok && grant.IsGrant() && stored.InForce(b.now) {
			return fmt.Errorf("%w: %s has no override for %s, but has the grant %q; pass its ID (--id) to remove it",
				ErrNotFound, limit, callersText(e.Selector), grant.ID)
		}
	}
	return fmt.Errorf("%w: %s has no override for %s; see noria limits list, or use reset to lift a ban",
		ErrNotFound, limit, callersText(e.Selector))
}

func entryText(e *override.Entry) string {
	text := amountText(unitOf(e), e.Amount)
	if e.IsGrant() {
		text = fmt.Sprintf("grant %s of %s", e.ID, numberText(unitOf(e), e.Amount.Burst))
	}
	if !e.Until.IsZero() {
		text += " until " + e.Until.Format(time.RFC3339)
	}
	return text
}
