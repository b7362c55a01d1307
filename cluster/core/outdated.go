package core

import (
	"slices"

	"github.com/noriahq/noria/bucket"
)

// A merge keeps everything from both copies, with two exceptions. Penalties always survive.
//
// After a cold start, a copy older than the lost one drops its rates and sliding windows. They lack
// later admissions, and would exempt their keys from the cold start. Its quotas and fixed windows
// stay, and the partition stays unknown.
//
// A fenced holder's copy drops the sliding windows that a lossless successor has. The successor has
// every confirmed charge, and a retried unconfirmed one would count twice, because window steps
// merge as a union.

// contents is a copy of a partition outside a store.
type contents struct {
	states   []bucket.State
	ids      []bucket.Remembered
	reserved []bucket.Reserved
}

func exportContents(now bucket.Instant, p int, from *bucket.Store) contents {
	return contents{from.Export(now, p), from.ExportIDs(now, p), from.ExportReserved(now, p)}
}

// mergeInto skips entries that are invalid or do not fit.
func (c *contents) mergeInto(now bucket.Instant, p int, to *bucket.Store) {
	_ = to.Restore(now, p, c.states, c.reserved)
	_ = to.ImportIDs(now, p, c.ids)
}

// dropKeys removes all but the penalties of the selected keys, and reports whether any matched.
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

// outdate prepares a copy that is older than a lost one for a merge.
func (c *contents) outdate() {
	c.dropKeys(func(st *bucket.State) bool { return isRate(st) && !hasPenalty(st) && !bucket.IsBookkeeping(st.Key) })
	c.states = bucket.MarkOutdated(c.states)
}

// outdateStored is outdate for a frozen partition. It returns how many buckets it has touched.
func outdateStored(now bucket.Instant, p int, of *bucket.Store) (touched int) {
	touched = of.DropRates(p)
	states := of.Export(now, p)
	_ = of.Import(now, p, bucket.MarkOutdated(states)[len(states):]) // the mark always fits
	return touched + len(states)
}

func isRate(st *bucket.State) bool { return st.Limit.Tokens > 0 || st.Limit.Window == bucket.Sliding }

// hasPenalty reports whether st has ban state.
func hasPenalty(st *bucket.State) bool { return st.Penalty != bucket.Penalty{} }

// dropSteps drops the sliding windows that successor also has, and reports whether there were any.
func (c *contents) dropSteps(successor []bucket.State) bool {
	isKnown := map[string]bool{}
	for i := range successor {
		if hasSteps(successor[i]) {
			isKnown[successor[i].Key] = true
		}
	}
	return c.dropKeys(func(st *bucket.State) bool { return hasSteps(*st) && isKnown[st.Key] })
}

// hasSteps reports whether st is a sliding window with steps, its admissions over time.
func hasSteps(st bucket.State) bool { return st.Steps != "" }

// dropStoredSteps is dropSteps for a frozen partition.
func dropStoredSteps(now bucket.Instant, p int, of *bucket.Store, successor []bucket.State) {
	if !slices.ContainsFunc(successor, hasSteps) {
		return
	}
	if c := exportContents(now, p, of); c.dropSteps(successor) {
		c.replaceIn(now, p, of)
	}
}

// replaceIn overwrites the frozen partition p, keeping its cold mark.
func (c *contents) replaceIn(now bucket.Instant, p int, to *bucket.Store) {
	since, isCold := to.Cold(p)
	to.Drop(p)
	to.SetCold(p, since, isCold)
	c.mergeInto(now, p, to)
}

// predatesLoss reports whether p started cold and v is older than the lost copy.
func predatesLoss(n *Core, now bucket.Instant, p int, v version) bool {
	lost := version{term: n.parts[p].losses.own}
	if loss, isUnknown := n.Store.Unknown(p); isUnknown && loss.Term < maxTerm { // see Upgrade
		lost = version{Term(loss.Term), loss.Round}
	}
	return v.compare(lost) < 0 && !n.agreement.IsMerging(now)
}

// wasServedSinceLoss reports whether a saved copy was served after p's cold start. 0 means unknown.
func wasServedSinceLoss(of *bucket.Store, p int, decidedUntil bucket.Instant) bool {
	since, _ := of.Cold(p)
	return decidedUntil != 0 && decidedUntil >= since
}

// A coldStart is a failover that lost buckets; each limit says whether they restart full or empty. A
// copy that went through one is cold. The value is zero if there was none or its term is unknown.
type coldStart struct {
	lost  Term
	since bucket.Instant
}

func (q *partition) coldStartIn(store *bucket.Store, p int, term Term) coldStart {
	if since, isCold := store.Cold(p); isCold && q.losses.last < term {
		return coldStart{q.losses.last, since}
	}
	return coldStart{}
}

// outdates reports whether a copy is older than the lost one. Terms are not enough: in a split
// brain a lower term keeps serving, and its spend must count.
func (c coldStart) outdates(term Term, decidedUntil bucket.Instant) bool {
	return term < c.lost && decidedUntil < c.since
}

// hasPartOfLaterEra reports whether q has complete frozen buckets and a partial replica from after
// a cold start. Merged, they would count as incomplete and could not end the cold start.
func (q *partition) hasPartOfLaterEra() bool {
	own := q.replica.describe()
	return q.frozen.completeTerm >= q.ownTerm && !own.isFull(q.floor.announced) && q.replica.term.era() > q.ownTerm.era()
}

func (q *partition) isOutdatedBy(c coldStart) bool {
	return q.state != absent && q.state != holding && c.outdates(q.ownTerm, q.frozen.decidedUntil)
}

// sentTerm returns the term of the buckets in a handoff.
func (p *Parcel) sentTerm() Term {
	if p.Stale { // transfers no ownership; otherwise Term is the receiver's new term
		return p.Term
	}
	return max(p.Term, 1) - 1
}

// decidedUntil returns when the buckets were last served.
func (p *Parcel) decidedUntil(now bucket.Instant) bucket.Instant {
	return now - bucket.Instant(max(p.StoppedFor, 0))
}

// isSupersededBy reports whether q is a fenced holder's copy whose confirmed changes a full copy at
// term includes.
func (q *partition) isSupersededBy(term Term) bool {
	return q.frozen.wasFenced && q.state != holding && isOutdated(q.ownTerm, term)
}

// A handoffFilter selects what to drop when merging a handoff with local buckets.
type handoffFilter uint8

const (
	keepsAll       handoffFilter = iota
	outdatesSent                 // the sent copy predates a loss: see outdate
	outdatesOwn                  // subject to the cold start time, which only one chunk carries
	dropsSentSteps               // the sender was fenced: see dropSteps
	dropsOwnSteps                // this node was fenced
)

func filterFor(n *Core, now bucket.Instant, pl *Parcel) handoffFilter {
	p, sent := int(pl.Partition), pl.sentTerm()
	switch q := &n.parts[p]; {
	case q.state == absent || n.agreement.IsMerging(now): // merging clusters have unrelated terms
	case pl.Stale && q.coldStartIn(n.Store, p, q.ownTerm).outdates(sent, pl.decidedUntil(now)):
		return outdatesSent
	case q.state != holding && q.ownTerm < pl.LostTerm:
		return outdatesOwn
	case pl.Stale && q.state == holding && predatesLoss(n, now, p, version{sent, unknownSeq}):
		return outdatesSent
	case pl.Fenced && isOutdated(sent, q.ownTerm) && (q.state == holding || q.frozen.completeTerm >= q.ownTerm):
		return dropsSentSteps
	case q.isSupersededBy(sent) && slices.ContainsFunc(n.Store.Export(now, p), hasSteps):
		return dropsOwnSteps
	}
	return keepsAll
}
