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
	// maxGatewayBytes limits Message.MissingNonVoters. The next message continues the list.
	maxGatewayBytes = 16 << 10

	// incarnationBytes bounds an encoded Incarnation, excluding its name.
	incarnationBytes = 17
)

// A reporter piggybacks membership information on messages and replies.
type reporter struct {
	self         ring.Member
	roster       *quorum.Table
	agreement    *quorum.Agreement
	nextNonVoter int // where the next MissingNonVoters list starts
}

func (p *reporter) stage() Stage {
	if p.roster.Electorate().Votes(p.self) {
		return Admitted
	}
	return Joining
}

func (p *reporter) missingVoters(now bucket.Instant) []Incarnation {
	return convertIncarnations[Incarnation](p.roster.Electorate().Absent(now))
}

func (p *reporter) missingNonVoters(now bucket.Instant) []Incarnation {
	all := convertIncarnations[Incarnation](p.roster.MissingNonVoters(now))
	if len(all) == 0 {
		return nil
	}
	from, size := p.nextNonVoter%len(all), 0
	all = slices.Concat(all[from:], all[:from])
	for i, r := range all {
		size += incarnationBytes + len(r.ID)
		if size > maxGatewayBytes {
			p.nextNonVoter = from + i
			return all[:i]
		}
	}
	return all
}

func (p *reporter) newHeartbeat(now bucket.Instant, m *member) *Message {
	// Exited has recent exits (Table.Announced), and known exits among those that m reported
	// missing.
	msg := &Message{
		Kind: Heartbeat, MissingVoters: p.missingVoters(now),
		Exited: convertIncarnations[Incarnation](append(p.roster.Announced(now), p.roster.EndedAmong(now, m.misses)...)),
	}
	msg.Quorum = p.agreement.Status(m.id)
	m.misses = nil
	return msg
}

// learnAbsent records the members that a peer reports as missing or exited, and returns the missing
// ones. Once a voter set is agreed, the peer cannot add voters, since it may not know of their removal.
func (p *reporter) learnAbsent(now bucket.Instant, missingVoters, missingNonVoters, exited []Incarnation) []quorum.Incarnation {
	voters, nonVoters := convertIncarnations[quorum.Incarnation](missingVoters), convertIncarnations[quorum.Incarnation](missingNonVoters)
	misses := slices.Concat(voters, nonVoters)
	if !p.roster.Set().IsOpen() { // open: no voter set is agreed yet
		voters = slices.DeleteFunc(voters, func(r quorum.Incarnation) bool { return !p.roster.Electorate().Votes(r.ID) })
	}
	p.roster.MarkMissing(now, voters, true)
	p.roster.MarkMissing(now, nonVoters, false)
	p.roster.Exit(now, convertIncarnations[quorum.Incarnation](exited)...)
	return misses
}

func (p *reporter) onHeartbeat(now bucket.Instant, from ring.Member, msg *Message, r *Reply) {
	p.agreement.Observe(now, from, msg.Quorum)
	misses := p.learnAbsent(now, msg.MissingVoters, msg.MissingNonVoters, msg.Exited)
	r.MissingVoters, r.Exited = p.missingVoters(now), convertIncarnations[Incarnation](append(p.roster.Announced(now), p.roster.EndedAmong(now, misses)...))
	r.Stage, r.Left = p.stage(), convertIncarnations[Incarnation](p.roster.LeftAmong(misses))
	r.Quorum = p.agreement.Status(from)
}

// onMessage fills in the membership fields of r, which m counts as a vote toward its quorum.
func (p *reporter) onMessage(now bucket.Instant, m *member, msg *Message, r *Reply) {
	p.roster.Fences().OnAck(now, m.id)
	inherits := msg.hasStage() && p.roster.ObserveAdmission(m.id, msg.Stage != Joining)
	if msg.Kind == Heartbeat {
		p.onHeartbeat(now, m.id, msg, r)
	} else {
		r.Quorum = p.agreement.Digest()
	}
	if p.roster.Set().IsOpen() {
		r.MissingVoters = p.missingVoters(now)
	}
	// Inherits lets m keep the vote of its previous incarnation. SessionID changes if this node drops
	// m from its view.
	r.Stage, r.Inherits, r.SessionID = p.stage(), inherits && msg.Stage != Admitted, m.localSession
}

func (p *reporter) onReply(now bucket.Instant, m *member, r *Reply) {
	p.roster.ObserveAdmission(m.id, r.Stage != Joining)
	if r.Inherits {
		p.roster.ObserveAdmission(p.self, true)
	}
	if misses := p.learnAbsent(now, r.MissingVoters, r.MissingNonVoters, r.Exited); len(misses) > 0 {
		m.misses = misses
	}
	p.roster.Leave(now, convertIncarnations[quorum.Incarnation](r.Left))
}

// hasStage reports whether m.Stage is valid. Core.Copy does not set it.
func (m *Message) hasStage() bool { return m.Kind != Replicate }
