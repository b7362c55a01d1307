package quorum

import (
	"cmp"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

const (
	// replaceFences is how long a voter must be absent before a replacement takes its place, in units of Config.Fence.
	replaceFences = 4

	// growthAfter is how long new voters may still turn out to be replacements. After that the cluster has grown.
	growthAfter = 10 * time.Minute

	// A holder that has stepped down returns after it has been healthy for minReturn. That time doubles with each further
	// step-down, up to maxReturn, unless the last one ended more than forgiveAfter ago.
	minReturn    = 5 * time.Second
	maxReturn    = 5 * time.Minute
	forgiveAfter = 10 * time.Minute
)

// A planner picks the next change of the set. Its choices affect only availability, because any single change is safe.
type planner struct {
	table     *Table
	resizedAt bucket.Instant
	shrunkAt  bucket.Instant // the same, or Never if the set has grown then

	lastDown Voter
	ailingAt bucket.Instant // when lastDown was last unhealthy while it was down
	backoff  time.Duration
}

// onAdopt records that s is about to replace the set.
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
	if s.Down != p.lastDown || now.Sub(p.ailingAt) > forgiveAfter {
		p.backoff = minReturn
	}
	p.lastDown, p.ailingAt = s.Down, now
}

func (p *planner) responds(now bucket.Instant, m *member) bool {
	return m.isHolder() && m.confirmedAt > now-bucket.Instant(p.table.config.Fence)
}

// coordinator returns the holder that should propose, or nil: the first one with a quorum, preferably a voter that stays. Two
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

// next returns the successor that the set should have, or nil.
func (p *planner) next(now bucket.Instant, isSettled bool) *Set {
	if p.table.set.IsOpen() {
		return p.closeSet(isSettled)
	}
	for _, change := range [...]func(bucket.Instant) *Set{p.removeExcused, p.admit, p.stepDown, p.removeDeparted, p.raiseTarget} {
		if s := change(now); s != nil {
			return s
		}
	}
	return nil
}

// closeSet turns the members that count in an open set into voters.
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

func (p *planner) removeExcused(bucket.Instant) *Set {
	t := p.table
	if i := slices.IndexFunc(t.voters, func(m *member) bool { return !m.counts }); i >= 0 && len(t.voters) > 1 {
		return t.set.without(t.voters[i].ID)
	}
	return nil
}

// admit adds an applicant, or records the new run of a voter.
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

// removeDeparted removes a leaver, or a silent voter that has a replacement.
func (p *planner) removeDeparted(now bucket.Instant) *Set {
	t := p.table
	hasReplacement := len(t.voters) > max(t.set.Target, minVoters)
	for _, m := range t.voters {
		isAbsent := m.state != present && !t.self.status.isStopping
		isSilent := isAbsent && now.Sub(m.since) >= replaceFences*t.config.Fence
		if m.status.resigns || m.isRetired || isAbsent && m.Draining || isSilent && hasReplacement {
			if s := t.set.without(m.ID); p.isViable(now, s) && p.isInformed(now, s) {
				return s
			}
		}
	}
	return nil
}

// isInformed reports whether a quorum of s is in the view without the voters that have just returned. After a network partition one
// side must first hear which replicas are current, because it may become a quorum of a smaller set.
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
func (p *planner) isViable(now bucket.Instant, s *Set) bool {
	t, size, healthy := p.table, 0, 0
	for _, v := range s.Voters {
		m := t.roster.all[v.ID]
		isNew := m.voter != v
		if isNew || m.counts {
			size++
		}
		if (isNew || t.electorate.votes(m)) && p.responds(now, m) && !m.status.diskFailed && v.ID != s.Down.ID {
			healthy++
		}
	}
	return 2*healthy > size
}

// faults rates the reasons for a step-down of id. A disk outweighs all links. Of a link that is broken in one direction, the end
// that cannot be reached is rated higher.
func (p *planner) faults(now bucket.Instant, id ring.Member) (rating int) {
	t := p.table
	for _, m := range t.holders {
		switch s := &m.status; {
		case m.statusAt <= now-bucket.Instant(t.config.Fence+t.config.Call):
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

// watchDown records whether the holder that has stepped down is still unhealthy.
func (p *planner) watchDown(now bucket.Instant) {
	if id := p.table.set.Down.ID; id != "" && p.faults(now, id) > 0 {
		p.ailingAt = now
	}
}

// worst returns the holder with the most faults, or nil if all are healthy.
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

// stepDown grants or ends a step-down. A healthy holder returns early if another one has to step down. One
// with a bad disk displaces one with a broken link that still responds, because relays carry its traffic.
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
	m, healthyFor := t.roster.all[down.ID], now.Sub(p.ailingAt)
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
