package quorum

import (
	"cmp"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/ring"
)

func (t *Table) forgetAfter() time.Duration { return cmp.Or(t.config.Forget, timing.ForgetAfter) }

// Miss records runs that another member or this node's files report as missing. If they are voters there, they are voters of an
// open set here. The earliest time stays, or else members would keep a record alive by reporting it to each other.
func (t *Table) Miss(now bucket.Instant, runs []Run, areVoters bool) {
	isChanged := false
	for _, r := range runs {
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
		if areVoters && !m.presumed && len(t.voters)+len(runs) <= 2*maxVoters {
			m.presumed, isChanged = true, true
		}
	}
	if isChanged {
		t.reindex()
	}
}

// Unmiss undoes Miss for runs that are not in the set.
func (t *Table) Unmiss(runs []Run) {
	for _, r := range runs {
		if m := t.roster.all[r.ID]; m != nil && m.state == missing && m.voter.ID == "" {
			m.presumed = false
			t.roster.remove(m)
		}
	}
	t.reindex()
}

// Exit records evidence that the processes of the runs have exited.
func (t *Table) Exit(now bucket.Instant, runs ...Run) { t.end(now, exited, runs) }

// Leave records that another member saw the runs leave.
func (t *Table) Leave(now bucket.Instant, runs []Run) { t.end(now, left, runs) }

// Forget excuses an absent member for an operator. It returns false if id is neither an absent voter nor missing.
func (t *Table) Forget(now bucket.Instant, id ring.Member) bool {
	m := t.roster.all[id]
	if m == nil || m.state == present || !t.isStray(m) && !m.counts {
		return false
	}
	t.end(now, forgotten, []Run{{ID: id, Boot: m.Boot}})
	return true
}

// end raises the states of runs, and of earlier runs of their members. It leaves members of the view alone: the process that ended
// may have used the name of a living one.
func (t *Table) end(now bucket.Instant, to state, runs []Run) {
	isChanged := false
	for _, r := range runs {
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
		if to == forgotten || !m.counts || !t.isProtected(m) {
			m.since = now - bucket.Instant(r.For)
		}
		if !m.mayHaveMoved && (to == forgotten || to == exited && !t.isProtected(m)) {
			m.lingersUntil = 0
		}
		m.Boot, m.Draining, m.announced = r.Boot, m.Draining || to == left, to == forgotten || to == exited && (!m.Gateway || m.counts)
		t.roster.setState(m, max(to, m.state))
		isChanged = true
	}
	if isChanged {
		t.reindex()
	}
}

// wasOutOfContact reports whether m had been silent at its end for longer than a heartbeat interval and the detection of a crash.
func (t *Table) wasOutOfContact(m *member, endedAt bucket.Instant) bool {
	if m.state == left {
		endedAt = min(endedAt, m.since)
	}
	return endedAt.Sub(m.heardAt) >= t.config.Fence*3/4
}

// Expire gives up on members that have been absent for longer than Config.Forget.
func (t *Table) Expire(now bucket.Instant) {
	if t.roster.inState[present] == len(t.roster.all) {
		return
	}
	isChanged := false
	for _, m := range t.roster.all {
		switch {
		case m.state == present || now.Sub(m.since) <= t.forgetAfter() || now < m.lingersUntil:
		case m.counts && (t.config.Forget > 0 || !t.isProtected(m)):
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

// Strays returns the missing members that do not vote, sorted by ID.
func (t *Table) Strays(now bucket.Instant) []Run { return runsOf(now, t.strays) }

// EndedAmong returns those runs that another member reports as missing and that have ended. It leaves out voters and holders that
// were only seen to leave, which is no evidence of an exit, and runs that Announced returns.
func (t *Table) EndedAmong(now bucket.Instant, reported ...[]Run) (ended []Run) {
	for _, r := range slices.Concat(reported...) {
		m := t.roster.all[r.ID]
		if m != nil && m.Boot >= r.Boot && !m.announced && len(ended) < maxVoters && (m.state > left || m.state == left && m.Gateway && !m.counts) {
			ended = append(ended, m.run(now))
		}
	}
	return ended
}

// LeftAmong returns those runs that another member reports as missing and that were seen to leave.
func (t *Table) LeftAmong(reported ...[]Run) (gone []Run) {
	for _, r := range slices.Concat(reported...) {
		if m := t.roster.all[r.ID]; m != nil && m.Boot == r.Boot && m.state == left && !m.Gateway {
			gone = append(gone, r)
		}
	}
	return gone
}

// Announced returns the last holders that have ended, which each heartbeat reports.
func (t *Table) Announced(now bucket.Instant) []Run { return runsOf(now, t.announced) }

// HasNews reports whether a voter is absent, or a holder has ended after the given Instant.
func (t *Table) HasNews(after bucket.Instant) bool {
	return t.electorate.Seen() < t.electorate.Size() || len(t.announced) > 0 && t.announced[len(t.announced)-1].since > after
}

// Linger records that a holder of the view, which is about to disappear, may decide until the given Instant. Evidence of its exit
// ends that, unless it is protected or may have moved partitions to members that this node does not see.
func (t *Table) Linger(id ring.Member, until bucket.Instant, mayHaveMoved bool) {
	m := t.roster.all[id]
	m.lingersUntil, m.mayHaveMoved = max(until, m.statusAt+bucket.Instant(t.config.Fence)), mayHaveMoved
}

// OthersMayDecide reports whether a member outside of the view may still decide.
func (t *Table) OthersMayDecide(now bucket.Instant) bool {
	return slices.ContainsFunc(t.lingering, func(m *member) bool { return now < m.lingersUntil })
}
