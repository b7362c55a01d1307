package core

import (
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core/internal/quorum"
	"github.com/noriahq/noria/ring"
)

// A Stage is how far the admission of a run has come. It matters only while the voter set is open.
type Stage uint8

// The stages. The zero value is Admitted.
const (
	Admitted Stage = iota // the run votes
	Applying              // reserved: no node sends it
	Joining               // the run neither votes nor counts
	stages
)

const (
	// maxGatewayBytes limits the list Gates of one message. The next message has the rest.
	maxGatewayBytes = 16 << 10

	// runBytes is the largest size of an encoded Run without its name.
	runBytes = 17
)

// A reporter writes this node's knowledge of the members into messages and replies, and reads that of others.
type reporter struct {
	self      ring.Member
	roster    *quorum.Table
	agreement *quorum.Agreement
	nextStray int // the index of the first run in the next list Gates
}

func (p *reporter) stage() Stage {
	if p.roster.Electorate().Votes(p.self) {
		return Admitted
	}
	return Joining
}

// missed returns the list Missed.
func (p *reporter) missed(now bucket.Instant) []Run {
	return convertRuns[Run](p.roster.Electorate().Absent(now))
}

// strays returns the list Gates.
func (p *reporter) strays(now bucket.Instant) []Run {
	all := convertRuns[Run](p.roster.Strays(now))
	if len(all) == 0 {
		return nil
	}
	from, size := p.nextStray%len(all), 0
	all = slices.Concat(all[from:], all[:from])
	for i, r := range all {
		size += runBytes + len(r.ID)
		if size > maxGatewayBytes {
			p.nextStray = from + i
			return all[:i]
		}
	}
	return all
}

// newBeat returns a beat for m.
func (p *reporter) newBeat(now bucket.Instant, m *member) *Message {
	msg := &Message{Kind: Beat, Missed: p.missed(now), Gone: convertRuns[Run](append(p.roster.Announced(now), p.roster.EndedAmong(now, m.misses)...))}
	msg.Quorum = p.agreement.Status(m.id)
	m.misses = nil
	return msg
}

// learnAbsent records the lists of a beat or a reply, and returns the runs that its sender misses. With an agreed set, the sender's
// voters only tell since when they are absent: it may not know of their removal yet.
func (p *reporter) learnAbsent(now bucket.Instant, missed, gates, gone []Run) []quorum.Run {
	voters, strays := convertRuns[quorum.Run](missed), convertRuns[quorum.Run](gates)
	misses := slices.Concat(voters, strays)
	if !p.roster.Set().IsOpen() {
		voters = slices.DeleteFunc(voters, func(r quorum.Run) bool { return !p.roster.Electorate().Votes(r.ID) })
	}
	p.roster.Miss(now, voters, true)
	p.roster.Miss(now, strays, false)
	p.roster.Exit(now, convertRuns[quorum.Run](gone)...)
	return misses
}

// onBeat records the beat of a holder or gateway of the view, and adds this node's knowledge to the reply.
func (p *reporter) onBeat(now bucket.Instant, from ring.Member, msg *Message, r *Reply) {
	p.agreement.Observe(now, from, msg.Quorum)
	misses := p.learnAbsent(now, msg.Missed, msg.Gates, msg.Gone)
	r.Missed, r.Gone = p.missed(now), convertRuns[Run](append(p.roster.Announced(now), p.roster.EndedAmong(now, misses)...))
	r.Stage, r.Left = p.stage(), convertRuns[Run](p.roster.LeftAmong(misses))
	r.Quorum = p.agreement.Status(from)
}

// onMessage makes r, the reply to any message of the holder m, a vote for m.
func (p *reporter) onMessage(now bucket.Instant, m *member, msg *Message, r *Reply) {
	inherits := msg.hasStage() && p.roster.HearStage(m.id, msg.Stage != Joining)
	if msg.Kind == Beat {
		p.onBeat(now, m.id, msg, r)
	} else {
		r.Quorum = p.agreement.Digest()
	}
	if p.roster.Set().IsOpen() {
		r.Missed = p.missed(now)
	}
	r.Stage, r.Inherits, r.Meeting = p.stage(), inherits && msg.Stage != Admitted, m.ownMeeting
}

// onReply records the members that m's reply reports.
func (p *reporter) onReply(now bucket.Instant, m *member, r *Reply) {
	p.roster.HearStage(m.id, r.Stage != Joining)
	if r.Inherits {
		p.roster.HearStage(p.self, true)
	}
	if misses := p.learnAbsent(now, r.Missed, r.Gates, r.Gone); len(misses) > 0 {
		m.misses = misses
	}
	p.roster.Leave(now, convertRuns[quorum.Run](r.Left))
}

// hasStage reports whether the field Stage of m is valid. Core.Copy does not set it.
func (m *Message) hasStage() bool { return m.Kind != Replicate }
