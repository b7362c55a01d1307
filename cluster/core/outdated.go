package core

import (
	"slices"

	"github.com/noriahq/noria/bucket"
)

// A merge usually takes everything from both copies of a partition. There are two exceptions, and both keep all penalties.
//
// After a cold start, a copy that is older than the lost one gives up its rates and sliding windows. They lack later admissions, and
// would exempt their keys from the cold start. Without a journal nothing marks quotas and fixed windows as unknown, so it also gives up
// those that the cold copy lacks.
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
	c.dropKeys(func(st *bucket.State) bool { return isRate(st) && !hasPenalty(st) })
}

func isRate(st *bucket.State) bool { return st.Limit.Tokens > 0 || st.Limit.Window == bucket.Sliding }

func hasPenalty(st *bucket.State) bool { return st.Penalty != bucket.Penalty{} }

// dropExempting removes the buckets that would exempt their keys from the cold start of the given states, and reports whether there were any.
func (c *contents) dropExempting(cold []bucket.State, hasJournal bool) bool {
	isKnown := make(map[string]bool, len(cold))
	for i := range cold {
		isKnown[cold[i].Key] = true
	}
	return c.dropKeys(func(st *bucket.State) bool {
		if hasPenalty(st) || st.Limit.Window == bucket.Concurrency || bucket.IsBookkeeping(st.Key) {
			return false
		}
		return isRate(st) || !hasJournal && !isKnown[st.Key]
	})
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
		c.replaceIn(now, p, of)
	}
}

// dropStoredExempting is dropExempting for the frozen partition p of Config.Store.
func dropStoredExempting(now bucket.Instant, p int, config *Config, cold []bucket.State) {
	if c := exportContents(now, p, config.Store); c.dropExempting(cold, config.Journal != nil) {
		c.replaceIn(now, p, config.Store)
	}
}

// replaceIn makes c the contents of the frozen partition p, which keeps its cold mark.
func (c *contents) replaceIn(now bucket.Instant, p int, to *bucket.Store) {
	since, isCold := to.Cold(p)
	to.Drop(p)
	to.SetCold(p, since, isCold)
	c.mergeInto(now, p, to)
}

// dropAllButPenalized is bucket.Store.Drop, but keeps the buckets with a penalty.
func dropAllButPenalized(now bucket.Instant, p int, of *bucket.Store) (touched int) {
	kept := contents{states: slices.DeleteFunc(of.Export(now, p), func(st bucket.State) bool { return !hasPenalty(&st) })}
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

// A coldStart describes the last loss of a copy. It is zero if there was none, or if its term is unknown.
type coldStart struct {
	lost  Term
	since bucket.Instant
}

// coldStartIn returns the coldStart of a store's copy of q, which is partition p. That copy has the given term.
func (q *partition) coldStartIn(store *bucket.Store, p int, term Term) coldStart {
	if since, isCold := store.Cold(p); isCold && q.lastLoss < term {
		return coldStart{q.lastLoss, since}
	}
	return coldStart{}
}

// outdates reports whether a copy is older than the lost one. The term alone does not show that: in a split brain, a holder with a
// lower term goes on deciding, and its spend must count.
func (c coldStart) outdates(term Term, decidedUntil bucket.Instant) bool {
	return term < c.lost && decidedUntil < c.since
}

// isOutdatedBy reports whether this node has frozen buckets of q that c outdates.
func (q *partition) isOutdatedBy(c coldStart) bool {
	hasBuckets := q.state != away || q.completeTerm > 0 // the second during keepAsReplica
	return hasBuckets && q.state != holding && c.outdates(q.ownTerm, q.decidedUntil)
}

// sentTerm returns the term of the buckets in a handoff.
func (p *Parcel) sentTerm() Term {
	if p.Stale {
		return p.Term
	}
	return max(p.Term, 1) - 1
}

// decidedUntil is partition.decidedUntil for the buckets of a handoff that arrives at now.
func (p *Parcel) decidedUntil(now bucket.Instant) bucket.Instant {
	return now - bucket.Instant(max(p.StoppedFor, 0))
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
	dropsSentExempting
	dropsOwnExempting // if the time of the cold start, which only one parcel has, confirms it
)

// filterFor returns the filter for the handoff to n that pl belongs to.
func filterFor(n *Core, now bucket.Instant, pl *Parcel) handoffFilter {
	p, sent := int(pl.Partition), pl.sentTerm()
	switch q := &n.parts[p]; {
	case q.state == away || n.agreement.IsMerging(now):
	case pl.Stale && q.coldStartIn(n.Store, p, q.ownTerm).outdates(sent, pl.decidedUntil(now)):
		return dropsSentExempting
	case q.state != holding && q.ownTerm < pl.LostTerm:
		return dropsOwnExempting
	case pl.Stale && q.state == holding && predatesLoss(n, now, p, version{sent, anyWhole}):
		return dropsSentRates
	case pl.Fenced && isOutdated(sent, q.ownTerm) && (q.state == holding || q.completeTerm >= q.ownTerm):
		return dropsSentSteps
	case q.isSupersededBy(sent) && slices.ContainsFunc(n.Store.Export(now, p), hasSteps):
		return dropsOwnSteps
	}
	return keepsAll
}

// applyFilter applies the filter of the incoming handoff, whose last parcel is pl. isWhole is false if its sender lacks buckets.
func (q *partition) applyFilter(now bucket.Instant, pl *Parcel, config *Config, isWhole bool) {
	switch c, p, own := q.incoming, int(pl.Partition), config.Store; {
	case c.filter == dropsSentExempting:
		c.dropExempting(own.Export(now, p), config.Journal != nil)
	case c.filter == dropsOwnExempting && c.cold && q.isOutdatedBy(q.coldStartIn(own, p, pl.Term)):
		dropStoredExempting(now, p, config, c.states)
	case c.filter == dropsSentRates:
		c.dropRates()
	case c.filter == dropsSentSteps:
		c.dropSteps(own.Export(now, p))
	case c.filter == dropsOwnSteps && isWhole:
		dropStoredSteps(now, p, own, c.states)
	}
}
