package core

import (
	"math"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A Stage is how far the admission of a run has come: see rule 13.
type Stage uint8

// The stages. The zero value is Admitted, because older releases send no stage.
const (
	Admitted Stage = iota // the run votes
	Applying              // a majority has heard the run, which asks the members to count it
	Joining               // the run neither votes nor counts
	stages
)

// An admissionState is the state of this node's own admission, and of those that it has witnessed.
type admissionState struct {
	stage      Stage
	heardSince bucket.Instant // when a majority began to hear this node, before it was admitted
	lastSeat   uint64         // the highest member.seat

	graceUntil bucket.Instant // see keepFence

	// Members that disappeared before this node was admitted, and did not count. They may vote without its knowledge.
	strays map[ring.Member]absence

	// Members that counted and have disappeared, with the last time at which they were not leaving: see isMissedByAbsent.
	former map[ring.Member]absence
}

// IsAdmitted reports whether this node votes. It is true before the first view, and for a gateway.
func (n *Core) IsAdmitted() bool { return n.admission.stage == Admitted }

// IsJoining reports whether id is this node or a member of its view, and does not count for the majority yet.
func (n *Core) IsJoining(id ring.Member) bool {
	if id == n.Self {
		return !n.IsAdmitted()
	}
	m := n.members[id]
	return m != nil && !m.counts()
}

// counts reports whether m is among the members of which a majority is needed.
func (m *member) counts() bool { return m.seat > 0 }

// beginAdmission makes this node wait for its admission, unless it is a founder of the fleet. It runs before the first view.
func (n *Core) beginAdmission() {
	if n.allHeld && !n.Gateway {
		n.admission.stage, n.stopped = Joining, true
		n.setFence(0)
	}
}

// keepFence keeps the present fence from shrinking when a majority needs one more member. If gossip is late, that member does not
// hear this node yet. The fence stays valid: the members that gave it wait for its end.
//
// A node that was a majority by itself has a fence without an end. It keeps as much of it as all members that count wait for.
func (n *Core) keepFence(now bucket.Instant) {
	until := bucket.Instant(n.fence.Load())
	if until == math.MaxInt64 {
		heardAt := now
		for _, m := range n.order {
			if m.counts() {
				heardAt = min(heardAt, m.heardAt)
			}
		}
		until = heardAt + bucket.Instant(n.Fence)
	}
	n.admission.graceUntil = until
}

// outlastLeaver keeps the fence of a node that joins if m is leaving or has left. The few members that hear this node may be no
// majority without m, and this node's own vote does not count yet.
func (n *Core) outlastLeaver(now bucket.Instant, m *member) {
	if m.isLeaving() && !n.IsAdmitted() {
		n.keepFence(now)
	}
}

// seat makes m count for the majority.
func (n *Core) seat(now bucket.Instant, m *member) {
	if !m.counts() {
		n.admission.lastSeat++
		m.seat = n.admission.lastSeat
		n.keepFence(now)
	}
}

// seatFresh makes m, which is new in the view v, count if it needs no admission. That is so if m is back from an absence or
// replaces a run that counted, in a new fleet, and beside nodes of an older release, which count all members.
func (n *Core) seatFresh(m *member, v View, wasLeaver bool) {
	was, isBack := n.settled[m.id]
	m.inherits = isBack && was.boot < m.boot || n.isMissedByAbsent(m)
	if isBack || m.inherits || wasLeaver || n.isFounder() || slices.ContainsFunc(v.Members, func(o Member) bool { return o.Legacy && !o.Gateway }) {
		n.admission.lastSeat++
		m.seat, m.votes = n.admission.lastSeat, true // it votes until its first reply
	}
	delete(n.admission.strays, m.id)
	delete(n.admission.former, m.id)
}

// isFounder reports whether this node votes in a fleet that it takes to be new.
func (n *Core) isFounder() bool { return !n.allHeld && !n.Gateway && !n.promotion.isDone }

// isMissedByAbsent reports whether members are missing, and an earlier run of m ended or began to leave only after all of them
// had disappeared. If they are alive behind a cut, they still count that run. So m can take its place.
func (n *Core) isMissedByAbsent(m *member) bool {
	was, ok := n.admission.former[m.id]
	if !ok || was.boot >= m.boot || len(n.settled) == 0 {
		return false
	}
	for _, a := range n.settled {
		if a.since >= was.since {
			return false
		}
	}
	return true
}

// addFormer records that m has disappeared, if it counted.
func (n *Core) addFormer(m *member) {
	if m.counts() {
		recordAbsent(n.admission.former, m.stayedAt, Run{ID: m.id, Boot: m.boot}, maxAbsent)
	}
}

// addStray records that m has disappeared before it counted. Like a gateway, it may still answer for missing holders.
func (n *Core) addStray(now bucket.Instant, m *member) {
	if m.isLeaving() && m.heardAt > now-bucket.Instant(n.Fence) {
		return
	}
	r := Run{ID: m.id, Boot: m.boot}
	n.addMissedGateway(now, r)
	if !n.IsAdmitted() || n.Gateway {
		recordAbsent(n.admission.strays, now, r, maxAbsent)
	}
}

// hasStrays reports whether a stray has been neither forgotten nor found to have ended.
func (n *Core) hasStrays() bool {
	for id, a := range n.admission.strays {
		if n.gateways.missed[id].boot == a.boot || n.gateways.seen[id].Boot == a.boot {
			return true
		}
	}
	return false
}

// hasStage reports whether the fields Stage and SeesJoining of m are valid. Core.Copy does not set them.
func (m *Message) hasStage() bool { return m.Kind != Replicate }

// describeAdmission adds the state of admissions to msg, a message for m.
func (n *Core) describeAdmission(m *member, msg *Message) {
	switch {
	case m.isLegacy || !msg.hasStage():
	case n.Gateway: // m may see this node as a holder already, and must not count it
		msg.Stage, msg.SeesJoining, msg.Inherits = Joining, true, m.inherits
	default:
		msg.Stage, msg.Inherits = n.admission.stage, n.restart.hasFiles && !n.allHeld
		msg.SeesJoining = slices.ContainsFunc(n.order, func(o *member) bool { return !o.counts() })
	}
}

// answerAdmission counts m if its message asks for that. It adds to r all members that count here and that m may not count yet,
// because r is this node's vote for m. Those that leave are in a list of their own, so that m does not take one that has just left
// for missing.
func (n *Core) answerAdmission(now bucket.Instant, m *member, msg *Message, r *Reply) {
	if msg.hasStage() && msg.Stage != Joining && !m.counts() {
		n.seat(now, m)
		n.updateFence(now)
	}
	r.Missed = absentRuns(now, n.settled)
	if m.isLegacy {
		return
	}
	r.Stage, r.Inherits = n.admission.stage, m.inherits && msg.Stage != Admitted
	r.Meeting = m.ownMeeting
	if msg.hasStage() && msg.Epoch == n.epoch && !msg.SeesJoining {
		m.knownSeats = n.admission.lastSeat
	}
	if msg.Stage != Admitted {
		r.Leaving = absentRuns(now, n.leavers.silent)
		r.Leaving = r.Leaving[:min(len(r.Leaving), maxAbsent-len(r.Missed))] // so that the reply fits into a message
	}
	if m.knownSeats == n.admission.lastSeat {
		return
	}
	for _, o := range n.order {
		switch {
		case o.seat <= m.knownSeats || o == m:
		case o.isLeaving():
			r.Leaving = append(r.Leaving, Run{ID: o.id, Boot: o.boot})
		default:
			r.Seated = append(r.Seated, Run{ID: o.id, Boot: o.boot})
		}
	}
}

// learnAdmission records what m's reply r to o says about admissions. It must run before the reply counts as a vote.
func (n *Core) learnAdmission(now bucket.Instant, m *member, o Out, r *Reply) {
	if r.Stage != Joining {
		n.seat(now, m)
	}
	if o.Sent >= m.heardAt {
		m.votes = r.Stage == Admitted || m.inherits
	}
	m.countsMe = m.countsMe || o.isApplication
	for _, run := range r.Seated {
		n.learnSeated(now, run)
	}
	for _, run := range r.Leaving {
		n.learnLeaving(now, run)
	}
	if r.Inherits {
		n.admission.stage = Admitted
	}
}

// learnLeaving is learnSeated for a run that leaves. If this node has not seen r, it counts among the silent leavers.
func (n *Core) learnLeaving(now bucket.Instant, r Run) {
	switch m := n.members[r.ID]; {
	case m != nil && m.boot == r.Boot:
		n.seat(now, m)
	case m == nil && r.ID != n.Self && r.For < n.Forget && !n.leavers.has(r) && max(n.lastGone(r.ID).boot, n.settled[r.ID].boot) < r.Boot:
		n.keepFence(now)
		recordAbsent(n.leavers.silent, now, r, maxAbsent)
		n.gateways.remove(r) // it may have been a stray
	}
}

// learnSeated makes r count, because another member counts it. If this node does not see r, it counts as missing.
func (n *Core) learnSeated(now bucket.Instant, r Run) {
	switch m := n.members[r.ID]; {
	case m == nil:
		n.learnMissed(now, r)
	case m.boot == r.Boot:
		n.seat(now, m)
	}
}

// advanceAdmission takes the next step of this node's admission. A majority hears this node. The argument isNew is true if it has
// just begun to do so.
//
// A node applies only after a majority has heard it. So a node that cannot be admitted never counts, and cannot take the majority
// from others. It first waits up to Config.Fence for the remaining members, which could not hear its vote.
func (n *Core) advanceAdmission(now bucket.Instant, isNew bool) {
	a := &n.admission
	if isNew {
		a.heardSince = now
		n.claimAll(now) // its claims so far were only questions
	}
	since := now - bucket.Instant(n.Fence)
	isDeaf := func(m *member) bool { return m.epoch == 0 || m.heardAt <= since }
	if a.stage == Joining && (a.heardSince <= since || !slices.ContainsFunc(n.order, isDeaf)) {
		a.stage = Applying
		n.sendBeats(now, 0)
	}
	if a.stage == Applying && n.lastMajority(whenCountsMe) > math.MinInt64 {
		a.stage = Admitted
		clear(a.strays)
		n.sendBeats(now, 0)
	}
}

// whenCountsMe is an argument for lastMajority that selects the members that have answered this node's application.
func whenCountsMe(m *member) bucket.Instant {
	if m.countsMe {
		return m.heardAt
	}
	return math.MinInt64
}
