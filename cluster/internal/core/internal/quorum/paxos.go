package quorum

import (
	"cmp"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// Each Paxos instance chooses the next voter set. Its messages are fields of the status that every
// heartbeat carries. A change is forced if its quorum needed an exception, such as ignoring exited
// voters. A set is Grown once the cluster has had minVoters, and open while all holders count as
// voters. Config.Fence is how long a heartbeat response counts, and diskSince identifies the disk
// by the first incarnation that used it.

// A ballot is a Paxos proposal number. It includes the incarnation, so proposers persist nothing.
type ballot struct {
	round uint64
	id    ring.Member
	boot  uint64
}

func (b ballot) compare(o ballot) int {
	return cmp.Or(cmp.Compare(b.round, o.round), cmp.Compare(b.id, o.id), cmp.Compare(b.boot, o.boot))
}

// A vote is an acceptor's state in one Paxos instance.
type vote struct {
	promised, accepted ballot
	value              *Set // of accepted; sent only to a proposer that needs it
}

func (m *member) hasAccepted() bool { return m.status.accepted != ballot{} }

// An acceptor reveals its vote only once it is durable.
type acceptor struct {
	table *Table
	vote  vote
	seq   uint64 // of the last record
}

// onRequest handles a prepare or accept from m, which has the same set.
func (a *acceptor) onRequest(m *member) {
	s, before := &m.status, a.vote
	if s.ballot.compare(a.vote.promised) < 0 {
		return
	}
	a.vote.promised = s.ballot
	if s.proposal != nil && s.ballot != a.vote.accepted {
		a.vote.accepted, a.vote.value = s.ballot, s.proposal
	}
	if a.vote != before {
		a.save()
	}
}

func (a *acceptor) save() {
	t := a.table
	s := &t.self.status
	s.vote, s.isSaved = vote{}, false
	t.isGrown = t.isGrown || a.vote.value != nil && a.vote.value.Grown
	a.seq++
	longestFence := t.fences.onSave()
	if t.config.Save == nil {
		a.onSaved(a.seq)
		return
	}
	t.config.Save(record{s.diskSince, t.set, a.vote, longestFence}.encode(), a.seq)
}

func (a *acceptor) onSaved(seq uint64) {
	if seq != a.seq {
		return
	}
	t := a.table
	t.self.status.vote, t.self.status.isSaved = a.vote, true
	t.fences.onSaved()
	if m := t.roster.all[a.vote.promised.id]; m != nil {
		m.isDue = true
	}
}

// outbidWait, times a proposer's rank, is its backoff after a higher ballot.
const outbidWait = 100 * time.Millisecond

// A proposer's request is part of the status, so every heartbeat retries it.
type proposer struct {
	table   *Table
	round   uint64 // highest used or seen
	retryAt bucket.Instant
}

// reset withdraws the request until retryAt.
func (p *proposer) reset(retryAt bucket.Instant) {
	s := &p.table.self.status
	s.ballot, s.proposal, p.retryAt = ballot{}, nil, retryAt
}

func (p *proposer) notifyAll() {
	for _, m := range p.table.holders {
		m.isDue = true
	}
}

func (p *proposer) voteOf(m *member) vote {
	if m.status.digest != p.table.self.status.digest {
		return vote{}
	}
	return m.status.vote
}

// advance runs both phases, and returns the chosen set or nil. plan returns the desired successor
// or nil. Another node's unfinished proposal is always completed.
func (p *proposer) advance(now bucket.Instant, own *acceptor, plan func() *Set) *Set {
	t := p.table
	s := &t.self.status
	var highest ballot
	isUnfinished := false
	for _, m := range t.holders {
		v := p.voteOf(m)
		if v.promised.compare(highest) > 0 {
			highest = v.promised
		}
		isUnfinished = isUnfinished || v.accepted != ballot{} && t.fences.isRecent(now, m.confirmedAt, m)
	}
	switch {
	case s.ballot == ballot{}:
		if now < p.retryAt || !isUnfinished && plan() == nil {
			return nil
		}
		p.round = max(p.round, highest.round) + 1
		s.ballot = ballot{p.round, t.self.ID, t.self.Boot}
		p.notifyAll()
		own.onRequest(t.self)
	case highest.compare(s.ballot) > 0:
		p.reset(now + bucket.Instant(outbidWait)*bucket.Instant(1+slices.Index(t.holders, t.self)%10))
		return nil
	}
	if s.proposal == nil && t.electorate.isQuorum(p.hasPromised) {
		if s.proposal = p.pickValue(plan); s.proposal == nil {
			if !isUnfinished {
				p.reset(now)
			}
			return nil
		}
		p.notifyAll()
		own.onRequest(t.self)
	}
	if !t.electorate.isQuorum(func(m *member) bool { return p.voteOf(m).accepted == s.ballot }) {
		return nil
	}
	return s.proposal
}

func (p *proposer) hasPromised(m *member) bool {
	v := p.voteOf(m)
	return v.promised == p.table.self.status.ballot && (v.accepted == ballot{} || v.value != nil)
}

func (p *proposer) pickValue(plan func() *Set) *Set {
	t := p.table
	var best vote
	for _, m := range t.holders {
		if v := p.voteOf(m); p.hasPromised(m) && v.accepted.compare(best.accepted) > 0 {
			best = v
		}
	}
	if best.value != nil {
		return best.value
	}
	next := plan()
	if next != nil && !t.set.IsOpen() && !t.electorate.isRealQuorum(p.hasPromised) {
		next.Forced++
	}
	return next
}
