package quorum

import (
	"cmp"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/ring"
)

// This file tracks members outside the gossip view, and when they stop counting toward the quorum.
// An Incarnation is one process lifetime of a member, and "the set" is the agreed voter set. A
// protected voter has a disk, in a cluster that has had three voters; it counts even after its
// exit. A holder's fence is the deadline at which it stops serving. doc.go has the numbered rules.

func (t *Table) forgetAfter() time.Duration { return cmp.Or(t.config.ForgetAfter, timing.ForgetAfter) }

// MarkMissing records incarnations that a peer or the journal reports missing. If areVoters, they
// also count as voters here until a set is agreed. The earliest time wins, or mutual reports would
// keep a record alive.
func (t *Table) MarkMissing(now bucket.Instant, incarnations []Incarnation, areVoters bool) {
	isChanged := false
	for _, r := range incarnations {
		m, since := t.roster.all[r.ID], now-bucket.Instant(r.For)
		switch {
		case r.For >= t.forgetAfter(), m == nil && t.roster.inState[missing] >= MaxMissing:
			continue
		case m == nil:
			m, isChanged = t.roster.add(Peer{ID: r.ID, Boot: r.Boot, Gateway: !areVoters}, since), true
		case m.state == present || m.Boot > r.Boot || m.Boot == r.Boot && m.state != missing:
			continue
		case m.Boot < r.Boot:
			m.Peer, m.since, m.presumed, m.announced, isChanged = Peer{ID: r.ID, Boot: r.Boot, Gateway: !areVoters}, since, m.counts, false, true
			t.roster.setState(m, missing)
		}
		m.since = min(m.since, since)
		if areVoters && !m.presumed && len(t.voters)+len(incarnations) <= 2*maxVoters {
			m.presumed, isChanged = true, true
		}
	}
	if isChanged {
		t.reindex()
	}
}

// UnmarkMissing undoes MarkMissing for members outside the set.
func (t *Table) UnmarkMissing(incarnations []Incarnation) {
	for _, r := range incarnations {
		if m := t.roster.all[r.ID]; m != nil && m.state == missing && m.voter.ID == "" {
			m.presumed = false
			t.roster.remove(m)
		}
	}
	t.reindex()
}

// Exit records evidence of process exits.
func (t *Table) Exit(now bucket.Instant, incarnations ...Incarnation) {
	t.end(now, exited, incarnations)
}

// Leave records departures that a peer observed.
func (t *Table) Leave(now bucket.Instant, incarnations []Incarnation) { t.end(now, left, incarnations) }

// Forget excludes a member at an operator's request. It returns false unless id is missing or an
// absent voter.
func (t *Table) Forget(now bucket.Instant, id ring.Member) bool {
	m := t.roster.all[id]
	if m == nil || m.state == present || !t.countsAsMissing(m) && !m.counts {
		return false
	}
	t.end(now, forgotten, []Incarnation{{ID: id, Boot: m.Boot}})
	return true
}

// end advances the state of these and earlier incarnations. It skips members in the view, since the
// exited process may have duplicated a live name.
func (t *Table) end(now bucket.Instant, to state, incarnations []Incarnation) {
	isChanged := false
	for _, r := range incarnations {
		m := t.roster.all[r.ID]
		switch {
		case r.For >= t.forgetAfter():
			continue
		case m == nil:
			t.roster.setState(t.roster.add(Peer{ID: r.ID, Boot: r.Boot, Draining: to == left}, now-bucket.Instant(r.For)), to)
			continue
		case m.state == present || m.Boot > r.Boot || m.Boot == r.Boot && m.state >= to:
			continue
		}
		if to == exited {
			m.exitedUnseen = t.wasOutOfContact(m, now-bucket.Instant(r.For))
		}
		if to == exited && m.exitedUnseen && m.counts {
			t.distrustGateways()
		}
		if to == forgotten || !m.counts || !t.isProtected(m) {
			m.since = now - bucket.Instant(r.For)
		}
		if to == forgotten || to == exited && !t.isProtected(m) {
			m.extension = peerExtension{isKnown: true}
			if !m.mayHaveMoved {
				m.fencedAt = 0
			}
		}
		m.Boot, m.Draining, m.announced = r.Boot, m.Draining || to == left, to == forgotten || to == exited && (!m.Gateway || m.counts)
		t.roster.setState(m, max(to, m.state))
		isChanged = true
	}
	if isChanged {
		t.reindex()
	}
}

// distrustGateways discards the gateways' reports of which holders they see, which may predate the
// admission of further holders.
func (t *Table) distrustGateways() {
	for _, m := range t.roster.all {
		m.sawHolders = false
	}
}

// wasOutOfContact reports whether m was silent for longer than a heartbeat interval plus crash detection.
func (t *Table) wasOutOfContact(m *member, endedAt bucket.Instant) bool {
	if m.state == left {
		endedAt = min(endedAt, m.since)
	}
	return endedAt.Sub(m.heardAt) >= t.config.Fence*3/4
}

// Expire forgets members absent for longer than Config.ForgetAfter.
func (t *Table) Expire(now bucket.Instant) {
	if t.roster.inState[present] == len(t.roster.all) {
		return
	}
	isChanged := false
	for _, m := range t.roster.all {
		switch {
		case m.state == present || now.Sub(m.since) <= t.forgetAfter() || now < m.fencedAt:
		case m.counts && (t.config.ForgetAfter > 0 || !t.isProtected(m)):
			t.roster.setState(m, forgotten)
			m.since, isChanged = now, true
		case !m.counts && m.voter.ID == "":
			t.roster.remove(m)
			isChanged = true
		}
	}
	if isChanged {
		t.reindex()
	}
}

// MissingNonVoters returns the missing members without a vote, sorted by ID.
func (t *Table) MissingNonVoters(now bucket.Instant) []Incarnation {
	return incarnationsOf(now, t.missingNonVoters)
}

// EndedAmong returns the reported members that are known to have exited. It omits those in
// Announced, and voters and holders only seen to leave.
func (t *Table) EndedAmong(now bucket.Instant, reported ...[]Incarnation) (ended []Incarnation) {
	for _, r := range slices.Concat(reported...) {
		m := t.roster.all[r.ID]
		if m != nil && m.Boot >= r.Boot && !m.announced && len(ended) < maxVoters &&
			(m.state > left || m.state == left && m.Gateway && !m.counts) {
			ended = append(ended, m.incarnation(now))
		}
	}
	return ended
}

// LeftAmong returns the reported members that were seen to leave.
func (t *Table) LeftAmong(reported ...[]Incarnation) (gone []Incarnation) {
	for _, r := range slices.Concat(reported...) {
		if m := t.roster.all[r.ID]; m != nil && m.Boot == r.Boot && m.state == left && !m.Gateway {
			gone = append(gone, r)
		}
	}
	return gone
}

// Announced returns the recent holder exits, which every heartbeat reports.
func (t *Table) Announced(now bucket.Instant) []Incarnation { return incarnationsOf(now, t.announced) }

// HasChurn reports whether a voter is absent or a holder exited after the given time.
func (t *Table) HasChurn(after bucket.Instant) bool {
	return t.electorate.Seen() < t.electorate.Size() || len(t.announced) > 0 && t.announced[len(t.announced)-1].since > after
}

// AwaitFence records that a disappearing holder may serve until the given time. Evidence of its
// exit ends the wait, unless it is protected (rule 4) or may have handed off to unseen members.
// See hasOnlyKnownSuccessors for the latter.
//
// A leaver without partitions or a vote delays nobody, so that a rollout does not postpone failovers.
func (t *Table) AwaitFence(id ring.Member, until bucket.Instant, mayHaveMoved bool) {
	m := t.roster.all[id]
	if m.status.isEmpty && !m.counts && !mayHaveMoved {
		return
	}
	m.fencedAt, m.mayHaveMoved = max(until, m.statusAt+bucket.Instant(t.config.Fence)), mayHaveMoved
}

// OthersMayDecide reports whether a member outside the view may still be serving.
func (t *Table) OthersMayDecide(now bucket.Instant) bool {
	delays := func(m *member) bool { return now < m.fencedAt && (!m.isSealed() || t.hasRunningAbsentee()) }
	return slices.ContainsFunc(t.unfenced, delays) || t.fences.othersMayDecide()
}

// hasOnlyKnownSuccessors reports whether m has exited, and a quorum has chosen a set without it.
// Whoever received its partitions was admitted to an earlier set, so every quorum has a voter that
// sees that holder or waits for its fence.
func (t *Table) hasOnlyKnownSuccessors(m *member) bool {
	return m.state == exited && m.isVotedOut && !t.isProtected(m)
}
