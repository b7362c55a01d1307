package quorum

import (
	"cmp"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// This file chooses which change to the voter set to propose: admit a node, remove one, or let a
// holder with a failed disk or link step down, giving up its partitions. The set is open until the
// first one is agreed, and its Target is its intended size. doc.go has the numbered rules.

const (
	// replaceFences times Config.Fence is how long a voter must be absent to be replaced.
	replaceFences = 4

	// growthAfter is when new voters count as growth instead of replacements.
	growthAfter = 10 * time.Minute

	// A stepped-down holder returns after being healthy for minReturn. That doubles per step-down,
	// up to maxReturn, and resets after backoffResetAfter.
	minReturn         = 5 * time.Second
	maxReturn         = 5 * time.Minute
	backoffResetAfter = 10 * time.Minute
)

// A planner picks the next set change. Any single change is safe, so it affects only availability.
type planner struct {
	table     *Table
	resizedAt bucket.Instant
	shrunkAt  bucket.Instant // resizedAt, or Never if the set grew

	lastDown    Voter
	unhealthyAt bucket.Instant // of lastDown, while down
	backoff     time.Duration
}

func (p *planner) onAdopt(now bucket.Instant, s *Set) {
	old := p.table.set
	if len(s.Voters) != len(old.Voters) {
		p.resizedAt, p.shrunkAt = now, Never
	}
	if len(s.Voters) < len(old.Voters) {
		p.shrunkAt = now
	}
	if s.Down == old.Down || s.Down.ID == "" {
		return
	}
	p.backoff = min(2*p.backoff, maxReturn)
	if s.Down != p.lastDown || now.Sub(p.unhealthyAt) > backoffResetAfter {
		p.backoff = minReturn
	}
	p.lastDown, p.unhealthyAt = s.Down, now
}

func (p *planner) responds(now bucket.Instant, m *member) bool {
	return m.isHolder() && p.table.fences.isRecent(now, m.confirmedAt, m)
}

// coordinator returns the first holder with a quorum, preferring staying voters, or nil. Dueling
// coordinators only delay each other.
func (p *planner) coordinator(now bucket.Instant) (first *member) {
	for _, m := range p.table.holders {
		if !p.responds(now, m) || !m.status.hasQuorum {
			continue
		}
		if m.counts && !m.Draining {
			return m
		}
		first = cmp.Or(first, m)
	}
	return first
}

func (p *planner) next(now bucket.Instant, isSettled bool) *Set {
	if p.table.set.IsOpen() {
		return p.closeSet(isSettled)
	}
	for _, change := range [...]func(bucket.Instant) *Set{p.removeExcluded, p.admit, p.stepDown, p.removeDeparted, p.raiseTarget} {
		if s := change(now); s != nil {
			return s
		}
	}
	return nil
}

// closeSet proposes the first explicit set: see rule 8.
func (p *planner) closeSet(isSettled bool) *Set {
	t := p.table
	members := t.electorate.members
	if !isSettled || len(members) == 0 || slices.ContainsFunc(t.holders, func(m *member) bool { return m.statusAt == Never }) {
		return nil
	}
	s := t.set.successor()
	for _, m := range members[:min(len(members), maxVoters)] {
		s.Voters = append(s.Voters, Voter{m.ID, m.Boot, m.status.durable || !m.isHolder() && t.config.Durable})
	}
	s.Target, s.Grown = len(s.Voters), t.isGrown
	s.Origin = cmp.Or(s.Origin, s.hash()|1)
	return s
}

func (p *planner) removeExcluded(bucket.Instant) *Set {
	t := p.table
	if i := slices.IndexFunc(t.voters, func(m *member) bool { return !m.counts }); i >= 0 && len(t.voters) > 1 {
		return t.set.without(t.voters[i].ID)
	}
	return nil
}

// admit adds an applicant, or updates a voter's incarnation.
func (p *planner) admit(now bucket.Instant) *Set {
	t := p.table
	for _, m := range t.holders {
		if m.voter == m.asVoter() || !m.status.applies || m.Draining || m.status.resigns || m.status.isStopping || !p.responds(now, m) {
			continue
		}
		if s := t.set.with(m.asVoter()); m.counts || len(s.Voters) <= maxVoters && p.isViable(now, s) {
			return s
		}
	}
	return nil
}

// removeDeparted removes a leaver, or a voter that has a replacement and is silent or has restarted as
// a gateway.
func (p *planner) removeDeparted(now bucket.Instant) *Set {
	t := p.table
	hasReplacement := len(t.voters) > max(t.set.Target, minVoters)
	for _, m := range t.voters {
		isAbsent := m.state != present && !t.self.status.isStopping
		isSilent := isAbsent && now.Sub(m.since) >= replaceFences*t.config.Fence
		isGatewayNow := m.state == present && m.Gateway && m.Boot > m.voter.Boot && !t.isProtected(m)
		if m.status.resigns || m.isRetired || isAbsent && m.Draining || (isSilent || isGatewayNow) && hasReplacement {
			if s := t.set.without(m.ID); p.isViableSince(now, s, p.neededSince(now, m)) && p.isInformed(now, s) {
				return s
			}
		}
	}
	return nil
}

// neededSince returns since when the others must have responded before m is removed. While m still
// votes, a voter that is too slow for this node's fence cannot take its place: the fence would lapse
// before it is extended. A response that has just arrived must leave time for the next one, so only
// half of the fence counts.
func (p *planner) neededSince(now bucket.Instant, m *member) bucket.Instant {
	if !p.responds(now, m) {
		return m.resignedAt
	}
	return max(m.resignedAt, now-bucket.Instant(p.table.fences.Timeout()/2))
}

// isInformed reports whether s has a quorum without voters that just returned. After a network
// partition, those must first learn which replicas are current.
func (p *planner) isInformed(now bucket.Instant, s *Set) bool {
	t := p.table
	return 2*count(t.holders, func(m *member) bool {
		return s.voter(m.ID).ID != "" && (!m.hasReturned || now.Sub(m.since) >= t.config.Fence)
	}) > len(s.Voters)
}

func (p *planner) raiseTarget(now bucket.Instant) *Set {
	t := p.table
	if t.set.Target >= len(t.voters) || now.Sub(p.resizedAt) < growthAfter || t.electorate.Seen() < len(t.voters) {
		return nil
	}
	s := t.set.successor()
	s.Target = len(s.Voters)
	return s
}

// isViable reports whether the healthy voters of s are a quorum of it.
func (p *planner) isViable(now bucket.Instant, s *Set) bool { return p.isViableSince(now, s, Never) }

// isViableSince also requires a response to a message sent at or after since. A voter that has just
// stalled still looks healthy, and a removal that relies on it would cost the quorum.
func (p *planner) isViableSince(now bucket.Instant, s *Set, since bucket.Instant) bool {
	t, size, healthy := p.table, 0, 0
	for _, v := range s.Voters {
		m := t.roster.all[v.ID]
		isNew := m.voter != v
		if isNew || m.counts {
			size++
		}
		if (isNew || t.electorate.votes(m)) && p.responds(now, m) && m.confirmedAt >= since && !m.status.diskFailed && v.ID != s.Down.ID {
			healthy++
		}
	}
	return 2*healthy > size
}

// faults scores id for a step-down. A disk outweighs all links. On a one-way failure, the
// unreachable end scores higher.
func (p *planner) faults(now bucket.Instant, id ring.Member) (rating int) {
	t := p.table
	for _, m := range t.holders {
		switch s := &m.status; {
		case m.statusAt <= now-bucket.Instant(t.config.Fence+t.config.GatewayHeartbeat):
		case m.ID == id && s.diskFailed:
			rating += 8 * maxVoters
		case m.ID == id:
			rating += 2 * len(s.unreachable)
		case slices.Contains(s.unreachable, id):
			rating += 3
		}
	}
	return rating
}

func (p *planner) watchDown(now bucket.Instant) {
	if id := p.table.set.Down.ID; id != "" && p.faults(now, id) > 0 {
		p.unhealthyAt = now
	}
}

func (p *planner) worst(now bucket.Instant) (worst *member) {
	holders := p.table.holders
	if !slices.ContainsFunc(holders, func(m *member) bool { return m.status.diskFailed || len(m.status.unreachable) > 0 }) {
		return nil
	}
	most := 1
	for _, m := range holders {
		if rating := p.faults(now, m.ID); rating >= most {
			worst, most = m, rating
		}
	}
	return worst
}

// stepDown grants or ends a step-down. A healthy holder returns early to make room. A bad disk
// displaces a broken link whose traffic is relayed.
func (p *planner) stepDown(now bucket.Instant) *Set {
	t := p.table
	down, worst := t.set.Down, p.worst(now)
	if down.ID == "" && worst == nil {
		return nil
	}
	s := t.set.successor()
	if down.ID == "" {
		s.Down = (Voter{ID: worst.ID, Boot: worst.Boot})
		if p.isViable(now, s) {
			return s
		}
		return nil
	}
	m, healthyFor := t.roster.all[down.ID], now.Sub(p.unhealthyAt)
	hasRestarted := m != nil && m.state == present && m.Boot > down.Boot
	if hasRestarted || healthyFor >= p.backoff || healthyFor > 0 && worst != nil {
		s.Down = Voter{}
		return s
	}
	isRelayed := m != nil && !m.status.diskFailed && p.responds(now, m)
	if isRelayed && worst != nil && worst.status.diskFailed {
		s.Down = Voter{ID: worst.ID, Boot: worst.Boot}
		if p.isViable(now, s) {
			return s
		}
	}
	return nil
}
