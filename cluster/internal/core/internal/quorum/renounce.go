package quorum

import (
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// Removal from the set needs a quorum, which slow nodes may lack until the leavers are gone. A
// leaver (a draining node) can then renounce its vote: give it up without consensus (rule 12 in
// doc.go).

// Renounce gives up this leaving node's vote, and reports whether it has done so. It does not if
// the node has been removed, or if the staying voters would be no quorum anyway, so that they may
// need its next incarnation.
//
// From then on the node counts as having lost its disk, even if it has none, because it keeps
// responding while some members have forgotten it. Once IsSaved, so does its next incarnation, and
// the others may be told.
func (a *Agreement) Renounce(now bucket.Instant) bool {
	t := a.table
	s := &t.self.status
	if t.self.isRenouncing() {
		return true
	}
	if t.set.IsOpen() || !t.self.counts || !t.hasStayingQuorum(func(m *member) bool { return t.isResponding(now, m) }) {
		return false
	}
	s.diskSince = t.self.Boot + 1
	a.acceptor.save()
	a.proposer.notifyAll()
	return true
}

// AwaitsSilentVoter reports whether Renounce may succeed once silent voters respond again. If this
// node exited first, the staying ones would need evidence of that or, with a disk, an operator.
func (a *Agreement) AwaitsSilentVoter(now bucket.Instant) bool {
	t := a.table
	return !t.set.IsOpen() && t.hasStayingQuorum(func(m *member) bool {
		return m.isHolder() || m.isSilent(now) && now.Sub(m.since) < maxDrain
	})
}

func (t *Table) isResponding(now bucket.Instant, m *member) bool {
	return m.isHolder() && t.fences.isRecent(now, m.statusAt, m)
}

// hasStayingQuorum reports whether most staying voters are healthy and match, or none stays.
func (t *Table) hasStayingQuorum(match func(*member) bool) bool {
	stays := func(m *member) bool { return m != t.self && !m.isLeaving() && m.state != left }
	staying := count(t.electorate.members, stays)
	healthy := count(t.electorate.members, func(m *member) bool {
		return stays(m) && match(m) && !m.status.diskFailed && m.ID != t.set.Down.ID
	})
	return staying == 0 || 2*healthy > staying
}

// isRenouncing reports whether m's status shows that this incarnation has given up its vote.
func (m *member) isRenouncing() bool { return m.status.diskSince == m.Boot+1 }

// IsSaved reports whether the last record is durable.
func (a *Agreement) IsSaved() bool { return a.table.self.status.isSaved }

// OnRenounced records that an incarnation has renounced its vote. It is forgotten once it is absent.
//
// encoded is the sender's Status for a non-member. Its set must be adopted first: without the leavers, a
// minority of that set may be a quorum of an earlier one.
func (a *Agreement) OnRenounced(now bucket.Instant, id ring.Member, boot uint64, encoded string) {
	t, r := a.table, newReader(encoded[min(len(encoded), digestBytes):])
	r.Uint() // the sequence number
	s := r.status()
	if r.Failed || s.set == nil {
		return
	}
	if s.set.supersedes(s.hasQuorum, t.set, t.self.status.hasQuorum) {
		a.adopt(now, s.set)
	}
	m := t.roster.all[id]
	if m == nil || m == t.self || m.Boot != boot {
		return
	}
	m.hasRenounced = true
	if m.state != present {
		t.forgetRenounced(now, m)
		t.reindex()
	}
}

// Renounced returns the voters whose resignation this node has accepted. The durations are zero.
func (t *Table) Renounced() (incarnations []Incarnation) {
	for _, m := range t.voters {
		if m.hasRenounced {
			incarnations = append(incarnations, Incarnation{ID: m.ID, Boot: m.Boot})
		}
	}
	return incarnations
}

// forgetRenounced delays failover, because m's last responses may still extend another node's fence.
func (t *Table) forgetRenounced(now bucket.Instant, m *member) {
	t.roster.setState(m, forgotten)
	m.since, m.announced, m.extension = now, true, peerExtension{isKnown: true}
	m.fencedAt, m.isUnseen = max(m.fencedAt, now+bucket.Instant(t.config.Fence)), false
}

// isSealed reports whether m has renounced its vote, before which it stopped serving for good, and has
// no unseen successor.
func (m *member) isSealed() bool { return m.hasRenounced && m.state == forgotten && !m.mayHaveMoved }

// hasRunningAbsentee reports whether any absent member may be serving, whatever its own fence. Only
// such a member can depend on the last responses of one that has renounced.
func (t *Table) hasRunningAbsentee() bool {
	for _, m := range t.roster.all {
		hasEnded := m.state >= exited && !t.isProtected(m) || m.state == left && m.status.isEmpty
		if m.state != present && !m.isSealed() && (!hasEnded || m.mayHaveMoved) {
			return true
		}
	}
	return false
}

// HasSilentStayer reports whether a holder that was not leaving has recently disappeared without
// evidence of its exit.
func (t *Table) HasSilentStayer(now bucket.Instant) bool {
	isSilentStayer := func(m *member) bool { return m.isSilent(now) && !m.isLeaving() && now.Sub(m.since) < maxDrain }
	return slices.ContainsFunc(t.voters, isSilentStayer) || slices.ContainsFunc(t.missingNonVoters, isSilentStayer)
}

// IsMissing reports whether id is absent, but may still be running. A protected voter (one with a
// disk: see rule 4) that has exited is not, although it counts.
func (t *Table) IsMissing(id ring.Member) bool {
	m := t.roster.all[id]
	return m != nil && m.state == missing
}
