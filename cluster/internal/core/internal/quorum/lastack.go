package quorum

import (
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// An extended fence ends one extension after the last acknowledgment by a quorum (extension.go). No
// single node knows that time, because a member that one node cannot hear may still reach the
// others. So each voter reports its own last acknowledgment, and the reports of most voters bound
// it. They say nothing about views, so a change of view does not move the bound.
//
// Those voters overlap every quorum of their set and its predecessor. For earlier sets, the bound is
// carried forward at each change, and new voters take it from their peers.
//
// The reports also tell a new holder what remains of a normal fence that began before its start.

// reportFor exceeds the time by which one node may drop a member before the others.
const reportFor = 15 * time.Second

// maxUnasked limits unsolicited reports, to keep heartbeats small while a large cluster restarts. A
// new holder that lacks a report waits a whole fence.
const maxUnasked = 8

// An ackReport says when its sender last acknowledged a member, that is, responded to it as a holder.
// It has ages, because clocks differ. A delayed report thus overstates the times, which is safe.
type ackReport struct {
	id         ring.Member
	age        time.Duration
	earlierAge time.Duration // of peerExtension.earlierAck; 0 unless isAwaited
	isAwaited  bool          // the sender wants the receiver's report
}

// OnAck records that this node acknowledges a message from a present holder.
func (f *Fences) OnAck(now bucket.Instant, id ring.Member) { f.table.roster.all[id].lastAck = now }

// ownLastAck returns the time that this node reports for m, which may be nil. Until this incarnation
// is admitted, it also speaks for earlier ones. From then on, peerExtension.earlierAck covers them.
func (f *Fences) ownLastAck(m *member) bucket.Instant {
	t, at := f.table, Never
	if t.self.voter.Boot != t.self.Boot {
		at = t.startedAt
	}
	if m != nil {
		at = max(at, m.lastAck)
	}
	if m != nil && m.isUnseen && f.advancedAt < m.fencedAt {
		at = max(at, m.fencedAt-bucket.Instant(t.config.Fence))
	}
	return at
}

// inheritFences shortens the wait for each voter that was already absent when this node started, to
// the time that remains of its fence.
func (f *Fences) inheritFences() {
	t := f.table
	for _, m := range t.unfenced {
		if !m.isUnseen || m.fencedAt <= f.advancedAt {
			continue
		}
		if lastAck := f.quorumLastAck(m, t.startedAt); lastAck != Always {
			m.fencedAt = min(m.fencedAt, lastAck+bucket.Instant(withDrift(t.config.Fence)))
		}
	}
}

// reportsFor returns the reports on the quiet members (see isQuiet), and on those that the
// recipient, to, is waiting for. A new holder waits for all absent voters. It gets their reports
// unasked, before its admission changes the set.
func (f *Fences) reportsFor(to *member) (reports []ackReport) {
	ageOf := func(at bucket.Instant) time.Duration { return min(max(f.advancedAt.Sub(at), 0), maxReportedFence) }
	for _, m := range f.quiet {
		reports = append(reports, ackReport{m.ID, ageOf(f.ownLastAck(m)), ageOf(m.extension.earlierAck), true})
	}
	for _, r := range to.status.acks {
		if m := f.table.roster.all[r.id]; r.isAwaited && !slices.Contains(f.quiet, m) {
			reports = append(reports, ackReport{id: r.id, age: ageOf(f.ownLastAck(m))})
		}
	}
	if to.Gateway || f.advancedAt.Sub(to.since) >= f.table.config.Fence {
		return reports
	}
	for _, m := range f.table.voters {
		isReported := func(r ackReport) bool { return r.id == m.ID }
		if m.state != present && len(reports) < maxUnasked && !slices.ContainsFunc(reports, isReported) {
			reports = append(reports, ackReport{id: m.ID, age: ageOf(f.ownLastAck(m))})
		}
	}
	return reports
}

// isQuiet reports whether m has or just had an extension, and may have stopped sending heartbeats.
func (f *Fences) isQuiet(now bucket.Instant, m *member) bool {
	t, e := f.table, &m.extension
	return (e.length > 0 || now < e.reportUntil) && (!m.isHolder() || !t.self.Gateway && now.Sub(m.lastAck) >= t.config.Fence)
}

// quorumLastAck returns a time after which most voters have not acknowledged m, or Always. It uses
// only reports that were written at or after writtenSince, and for the current set.
func (f *Fences) quorumLastAck(m *member, writtenSince bucket.Instant) bucket.Instant {
	t := f.table
	var times []bucket.Instant
	for _, v := range t.voters {
		switch i := slices.IndexFunc(v.status.acks, func(r ackReport) bool { return r.id == m.ID }); {
		case v == t.self:
			times = append(times, f.ownLastAck(m))
		case v != m && i >= 0 && v.status.digest == t.self.status.digest && v.statusSince >= writtenSince:
			times = append(times, v.statusAt-bucket.Instant(v.status.acks[i].age))
		}
	}
	if 2*len(times) <= len(t.voters) {
		return Always
	}
	slices.Sort(times)
	return times[len(t.voters)/2]
}

// hasLapsed reports whether the reports show that no quorum has acknowledged m for its whole extension.
func (f *Fences) hasLapsed(now bucket.Instant, m *member) bool {
	for lastAck := max(m.extension.earlierAck, m.lastAck); lastAck != Always; {
		deadline := lastAck + bucket.Instant(withDrift(m.extension.length))
		if now <= deadline {
			break
		}
		reported := f.quorumLastAck(m, deadline)
		if reported <= lastAck {
			return true
		}
		lastAck = reported
	}
	return false
}

// carryForward updates every peerExtension.earlierAck just before next replaces the current set.
func (f *Fences) carryForward(now bucket.Instant, next *Set) {
	if f.isIdle() {
		return
	}
	t := f.table
	isSuccessor := next.Origin == t.set.Origin && next.Forced == t.set.Forced && next.Number == t.set.Number+1
	appearedAt := Never // of the incarnation that next admits; the reports must cover its predecessors
	for _, v := range next.Voters {
		switch m := t.roster.all[v.ID]; {
		case v == t.set.voter(v.ID):
		case m != nil && m.state == present && m.Boot == v.Boot:
			appearedAt = max(appearedAt, m.since)
		default:
			appearedAt = now
		}
	}
	for _, m := range t.roster.all {
		lastAck := now
		if isSuccessor && slices.Contains(f.quiet, m) {
			lastAck = min(now, f.quorumLastAck(m, appearedAt))
		}
		m.extension.earlierAck = max(m.extension.earlierAck, lastAck)
	}
}

// inherit adopts the earlier bounds of a peer with the same set, where they are tighter.
func (f *Fences) inherit(peer *member) {
	if peer.status.digest != f.table.self.status.digest {
		return
	}
	for _, r := range peer.status.acks {
		if m := f.table.roster.all[r.id]; m != nil {
			m.extension.earlierAck = min(m.extension.earlierAck, peer.statusAt-bucket.Instant(r.earlierAge))
		}
	}
}
