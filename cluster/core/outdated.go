package core

import (
	"slices"

	"github.com/noriahq/noria/bucket"
)

// A merge usually takes everything from both copies of a partition. There are two exceptions, and both keep all penalties.
//
// After a cold start, a copy that is older than the lost one gives up its rates. They lack later admissions, and would exempt their keys
// from the cold start.
//
// A fenced holder's copy gives up the sliding windows of the keys that a successor in the same era has. That successor has every
// confirmed take. An unconfirmed one may have been retried there, and would count twice, because steps merge as a union.

// contents is a copy of a partition outside a store.
type contents struct {
	states   []bucket.State
	ids      []bucket.Remembered
	reserved []bucket.Reserved
}

func exportContents(now bucket.Instant, p int, from *bucket.Store) contents {
	return contents{from.Export(now, p), from.ExportIDs(now, p), from.ExportReserved(now, p)}
}

// mergeInto merges c into p. If the store is full, or an entry is invalid, the others are still imported.
func (c *contents) mergeInto(now bucket.Instant, p int, to *bucket.Store) {
	_ = to.Restore(now, p, c.states, c.reserved)
	_ = to.ImportIDs(now, p, c.ids)
}

// dropKeys removes the selected buckets with their reservations and request IDs, but not their penalties. It reports whether there were any.
func (c *contents) dropKeys(selects func(*bucket.State) bool) bool {
	isDropped := map[string]bool{}
	for i := range c.states {
		if st := &c.states[i]; selects(st) {
			isDropped[st.Key] = true
			*st = bucket.State{Key: st.Key, Limit: st.Limit, Penalty: st.Penalty}
		}
	}
	c.states = slices.DeleteFunc(c.states, func(st bucket.State) bool { return isDropped[st.Key] && !st.HasHistory() })
	c.ids = slices.DeleteFunc(c.ids, func(r bucket.Remembered) bool { return isDropped[r.Key] })
	c.reserved = slices.DeleteFunc(c.reserved, func(r bucket.Reserved) bool { return isDropped[r.Key] })
	return len(isDropped) > 0
}

// dropRates is like bucket.Store.DropRates.
func (c *contents) dropRates() {
	c.dropKeys(func(st *bucket.State) bool { return st.Limit.Tokens > 0 && !st.HasHistory() })
}

// dropSteps removes the sliding windows that the successor's states have too, and reports whether there were any.
func (c *contents) dropSteps(successor []bucket.State) bool {
	isKnown := map[string]bool{}
	for i := range successor {
		if hasSteps(successor[i]) {
			isKnown[successor[i].Key] = true
		}
	}
	return c.dropKeys(func(st *bucket.State) bool { return hasSteps(*st) && isKnown[st.Key] })
}

func hasSteps(st bucket.State) bool { return st.Steps != "" }

// dropStoredSteps is dropSteps for the frozen partition p of a store.
func dropStoredSteps(now bucket.Instant, p int, of *bucket.Store, successor []bucket.State) {
	if !slices.ContainsFunc(successor, hasSteps) {
		return
	}
	if c := exportContents(now, p, of); c.dropSteps(successor) {
		since, isCold := of.Cold(p)
		of.Drop(p)
		of.SetCold(p, since, isCold)
		c.mergeInto(now, p, of)
	}
}

// dropAllButHistory is bucket.Store.Drop, but keeps the buckets with steps or a penalty.
func dropAllButHistory(now bucket.Instant, p int, of *bucket.Store) (touched int) {
	kept := contents{states: slices.DeleteFunc(of.Export(now, p), func(st bucket.State) bool { return !st.HasHistory() })}
	touched = of.Drop(p)
	kept.mergeInto(now, p, of)
	return touched
}

// predatesLoss reports whether p has started cold at n, and a copy with the given version is older than the lost one.
func predatesLoss(n *Core, now bucket.Instant, p int, v version) bool {
	lost := version{term: n.parts[p].lostTerm}
	if loss, isUnknown := n.Store.Unknown(p); isUnknown && loss.Term < maxTerm { // see Upgrade
		lost = version{Term(loss.Term), loss.Round}
	}
	return v.compare(lost) < 0 && !n.agreement.IsMerging(now)
}

// isSupersededBy reports whether the buckets here are those of a fenced holder, and a whole copy at term has all that it confirmed.
func (q *partition) isSupersededBy(term Term) bool {
	return q.wasFenced && q.state != holding && isOutdated(q.ownTerm, term)
}

// A handoffFilter says what is left out when a handoff meets the buckets of its receiver.
type handoffFilter uint8

const (
	keepsAll handoffFilter = iota
	dropsSentRates
	dropsSentSteps
	dropsOwnSteps
)

// filterFor returns the filter for the handoff to n that pl belongs to.
func filterFor(n *Core, now bucket.Instant, pl *Parcel) handoffFilter {
	p, sent := int(pl.Partition), pl.Term
	if !pl.Stale {
		sent = max(sent, 1) - 1
	}
	switch q := &n.parts[p]; {
	case q.state == away || n.agreement.IsMerging(now):
	case pl.Stale && q.state == holding && predatesLoss(n, now, p, version{sent, anyWhole}):
		return dropsSentRates
	case pl.Fenced && isOutdated(sent, q.ownTerm) && (q.state == holding || q.completeTerm >= q.ownTerm):
		return dropsSentSteps
	case q.isSupersededBy(sent) && slices.ContainsFunc(n.Store.Export(now, p), hasSteps):
		return dropsOwnSteps
	}
	return keepsAll
}

// applyFilter applies c.filter after all parcels of p have arrived. isWhole is false if their sender lacks buckets.
func (c *chunks) applyFilter(now bucket.Instant, p int, own *bucket.Store, isWhole bool) {
	switch {
	case c.filter == dropsSentRates:
		c.dropRates()
	case c.filter == dropsSentSteps:
		c.dropSteps(own.Export(now, p))
	case c.filter == dropsOwnSteps && isWhole:
		dropStoredSteps(now, p, own, c.states)
	}
}
