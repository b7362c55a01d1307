package callers

import (
	"context"
	"fmt"
	"time"

	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/transport/internal/override"
)

// maxGrants is the maximum number of grants in force with one limit and selector. Each request of the callers reads them all.
const maxGrants = 100

// Change makes the given changes in their order, in the name of the admin who. It makes none if one is refused. A change that
// repeats what is in force does nothing. Resets are recorded with the other changes, and carried out after them. An
// adjustment or a block must be the only change.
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
		b = batch{view: v, now: now.UnixNano(), places: map[string]int{}, grants: map[string]int{}}
		for i := range steps {
			if err := b.add(&steps[i]); err != nil {
				return ledger.Amendment{}, numbered(err, i, len(steps))
			}
		}
		return b.Amendment, nil
	})
	if err != nil {
		return ChangeResult{}, err
	}
	if err := steps[0].block.apply(ctx); err != nil {
		return ChangeResult{}, err
	}
	for i := range steps {
		if err := s.resetKeys(ctx, steps[i].keys); err != nil {
			return ChangeResult{}, numbered(err, i, len(steps))
		}
	}
	outcome.Warnings = append(b.warnings, outcome.Warnings...)
	return ChangeResult{Outcome: outcome, Changes: append([]ledger.Record{}, outcome.Records...)}, nil
}

// numbered adds the number of the i-th change to err, if there are several changes.
func numbered(err error, i, changes int) error {
	if changes == 1 {
		return err
	}
	return fmt.Errorf("change %d of %d: %w", i+1, changes, err)
}

// A batch collects the entries and records of steps.
type batch struct {
	ledger.Amendment
	view     ledger.View
	now      int64
	places   map[string]int // the index in Entries, by key
	grants   map[string]int // the number of added grants, by the key of their selector's override
	warnings []string
}

// get returns the entry of key after the steps so far.
func (b *batch) get(key string) (_ ledger.Entry, ok bool) {
	if i, ok := b.places[key]; ok {
		return b.Entries[i], true
	}
	return b.view.Get(key)
}

// put adds e. It replaces an entry of an earlier step, because all entries of a batch have the same stamp.
func (b *batch) put(e ledger.Entry) {
	if i, ok := b.places[e.Key]; ok {
		b.Entries[i] = e
		return
	}
	b.places[e.Key] = len(b.Entries)
	b.Entries = append(b.Entries, e)
}

// warn adds a warning, unless there are enough to read.
func (b *batch) warn(text string) {
	const maxWarnings = 10
	if len(b.warnings) < maxWarnings {
		b.warnings = append(b.warnings, text)
	}
}

// active returns the entry with the key of e after the steps so far, or nil if none is in force.
func (b *batch) active(e *override.Entry) *override.Entry {
	stored, exists := b.get(e.Key())
	if read, ok := override.Decode(stored); exists && ok && stored.InForce(b.now) {
		return &read
	}
	return nil
}

// add adds the entries and the record of s.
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
			return b.missing(s.limit, e)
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

// removeGrant removes the grant e and completes r. It reports whether the grant was in force.
func (b *batch) removeGrant(e *override.Entry, r *ledger.Record) bool {
	old := b.active(e)
	if old != nil {
		r.Before = entryText(old)
		b.put(ledger.Entry{Key: e.Key(), State: ledger.Final}) // also against the same grant across a network partition
	}
	return old != nil
}

// repeatGrant handles the grant e, whose ID the grant old has used.
func (b *batch) repeatGrant(e, old *override.Entry, inForce bool) error {
	switch {
	case old.Amount.Burst != 0 && (old.Amount != e.Amount || old.IsMoney != e.IsMoney):
		return fmt.Errorf("%w: the grant %q for %s already exists with the amount %s; use a new ID for a new grant",
			ErrConflict, e.ID, callersText(e.Selector), numberText(unitOf(old), old.Amount.Burst))
	case inForce:
		b.warn(fmt.Sprintf("the grant %q already exists and counts once", e.ID))
	default:
		b.warn(fmt.Sprintf("the grant %q was already made and has ended, so nothing was added; use a new ID for a new grant", e.ID))
	}
	return nil
}

// countGrant counts the new grant e, and returns an error if its selector has too many.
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

// missing returns the error about removing e, which is not in force.
func (b *batch) missing(limit string, e *override.Entry) error {
	if e.IsGrant() {
		return fmt.Errorf("%w: %s has no grant %q for %s; see noria limits list", ErrNotFound, limit, e.ID, callersText(e.Selector))
	}
	for stored := range b.view.Scan(e.Key()) {
		if grant, ok := override.Decode(stored); ok && grant.IsGrant() && stored.InForce(b.now) {
			return fmt.Errorf("%w: %s has no override for %s, but has the grant %q; pass its ID (--id) to remove it", ErrNotFound, limit, callersText(e.Selector), grant.ID)
		}
	}
	return fmt.Errorf("%w: %s has no override for %s; see noria limits list, or use reset to lift a ban", ErrNotFound, limit, callersText(e.Selector))
}

// entryText describes e for a record.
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
