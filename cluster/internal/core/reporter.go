package core

import (
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core/internal/quorum"
	"github.com/noriahq/noria/ring"
)

// A Stage is a node's progress toward admission as a voter, a member that counts toward the quorum.
// It matters only before the first voter set is agreed.
type Stage uint8

// Admission stages. The zero value is Admitted.
const (
	Admitted Stage = iota // votes
	Applying              // reserved; never sent
	Joining               // neither votes nor counts
	stages
)

const (
	// maxGatewayBytes limits Message.Gates. The next message continues the list.
	maxGatewayBytes = 16 << 10

	// runBytes bounds an encoded Run, excluding its name.
	runBytes = 17
)

// A reporter piggybacks membership information on messages and replies.
type reporter struct {
	self         ring.Member
	roster       *quorum.Table
	agreement    *quorum.Agreement
	nextNonVoter int // where the next Gates list starts
}

func (p *reporter) stage() Stage {
	if p.roster.Electorate().Votes(p.self) {
		return Admitted
	}
	return Joining
}

func (p *reporter) missingVoters(now bucket.Instant) []Run {
	return convertRuns[Run](p.roster.Electorate().Absent(now))
}

func (p *reporter) missingNonVoters(now bucket.Instant) []Run {
	all := convertRuns[Run](p.roster.MissingNonVoters(now))
	if len(all) == 0 {
		return nil
	}
	from, size := p.nextNonVoter%len(all), 0
	all = slices.Concat(all[from:], all[:from])
	for i, r := range all {
		size += runBytes + len(r.ID)
		if size > maxGatewayBytes {
			p.nextNonVoter = from + i
			return all[:i]
		}
	}
	return all
}

func (p *reporter) newHeartbeat(now bucket.Instant, m *member) *Message {
	// Gone has recent exits (Announced), and known exits among those that m reported missing.
	msg := &Message{
		Kind: Beat, Missed: p.missingVoters(now),
		Gone: convertRuns[Run](append(p.roster.Announced(now), p.roster.EndedAmong(now, m.misses)...)),
	}
	msg.Quorum = p.agreement.Status(m.id)
	m.misses = nil
	return msg
}

// learnAbsent records a peer's lists, and returns the members that it reports missing. Once a set
// is agreed, the peer cannot add voters, since it may not know of their removal.
func (p *reporter) learnAbsent(now bucket.Instant, missed, gates, gone []Run) []quorum.Run {
	voters, nonVoters := convertRuns[quorum.Run](missed), convertRuns[quorum.Run](gates)
	misses := slices.Concat(voters, nonVoters)
	if !p.roster.Set().IsOpen() { // open: no voter set is agreed yet
		voters = slices.DeleteFunc(voters, func(r quorum.Run) bool { return !p.roster.Electorate().Votes(r.ID) })
	}
	p.roster.MarkMissing(now, voters, true)
	p.roster.MarkMissing(now, nonVoters, false)
	p.roster.Exit(now, convertRuns[quorum.Run](gone)...)
	return misses
}

func (p *reporter) onHeartbeat(now bucket.Instant, from ring.Member, msg *Message, r *Reply) {
	p.agreement.Observe(now, from, msg.Quorum)
	misses := p.learnAbsent(now, msg.Missed, msg.Gates, msg.Gone)
	r.Missed, r.Gone = p.missingVoters(now), convertRuns[Run](append(p.roster.Announced(now), p.roster.EndedAmong(now, misses)...))
	r.Stage, r.Left = p.stage(), convertRuns[Run](p.roster.LeftAmong(misses))
	r.Quorum = p.agreement.Status(from)
}

// onMessage makes the reply r a vote for the holder m.
func (p *reporter) onMessage(now bucket.Instant, m *member, msg *Message, r *Reply) {
	p.roster.Fences().OnAck(now, m.id)
	inherits := msg.hasStage() && p.roster.ObserveAdmission(m.id, msg.Stage != Joining)
	if msg.Kind == Beat {
		p.onHeartbeat(now, m.id, msg, r)
	} else {
		r.Quorum = p.agreement.Digest()
	}
	if p.roster.Set().IsOpen() {
		r.Missed = p.missingVoters(now)
	}
	// Inherits lets m keep its previous run's vote. Meeting is a session ID, which changes if this
	// node drops m from its view.
	r.Stage, r.Inherits, r.Meeting = p.stage(), inherits && msg.Stage != Admitted, m.localSession
}

func (p *reporter) onReply(now bucket.Instant, m *member, r *Reply) {
	p.roster.ObserveAdmission(m.id, r.Stage != Joining)
	if r.Inherits {
		p.roster.ObserveAdmission(p.self, true)
	}
	if misses := p.learnAbsent(now, r.Missed, r.Gates, r.Gone); len(misses) > 0 {
		m.misses = misses
	}
	p.roster.Leave(now, convertRuns[quorum.Run](r.Left))
}

// hasStage reports whether m.Stage is valid. Core.Copy does not set it.
func (m *Message) hasStage() bool { return m.Kind != Replicate }
