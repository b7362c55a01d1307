package quorum

import (
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A voter is excluded when it stops counting without consensus, as after evidence of its exit. A
// gateway is a member without partitions or a vote. doc.go has the numbered rules.

// An Electorate counts the responses of the voters that are not excluded (rule 5).
type Electorate struct {
	table   *Table
	members []*member
	times   []bucket.Instant // buffer of quorumAt
}

// Size returns the number of voters, including absent ones.
func (e *Electorate) Size() int { return len(e.members) }

// Seen returns how many voters are present holders.
func (e *Electorate) Seen() int { return count(e.members, (*member).isHolder) }

// Incarnations returns all voters, sorted by ID. The durations are zero.
func (e *Electorate) Incarnations() (incarnations []Incarnation) {
	for _, m := range e.members {
		incarnations = append(incarnations, Incarnation{ID: m.ID, Boot: m.Boot})
	}
	return incarnations
}

// Absent returns the voters that are not in the view, sorted by ID.
func (e *Electorate) Absent(now bucket.Instant) (incarnations []Incarnation) {
	for _, m := range e.members {
		if m.state != present {
			incarnations = append(incarnations, m.incarnation(now))
		}
	}
	return incarnations
}

// Votes reports whether id counts, and is not known to have lost its disk.
func (e *Electorate) Votes(id ring.Member) bool {
	m := e.table.roster.all[id]
	return m != nil && e.votes(m)
}

func (e *Electorate) votes(m *member) bool {
	hasLostDisk := m.voter.Durable && e.table.isGrown && m.status.diskSince > m.voter.Boot
	return m.counts && !hasLostDisk && !m.isRenouncing()
}

// IsInView reports whether the present holders are a quorum.
func (e *Electorate) IsInView() bool { return e.isQuorum(func(*member) bool { return true }) }

// IsEvenSplit reports whether the view has exactly half of the voters, and the other half cannot
// have a later set.
func (e *Electorate) IsEvenSplit() bool {
	return e.Size() > 0 && 2*e.Seen() == e.Size() && !slices.ContainsFunc(e.table.holders, (*member).hasAccepted)
}

// ConfirmedAt returns when a quorum last heard this node: possibly Never, or Always if it is a
// quorum alone. An optional filter selects the peers that count.
func (e *Electorate) ConfirmedAt(filter func(ring.Member) bool) bucket.Instant {
	return e.quorumAt(func(m *member) bucket.Instant {
		if filter != nil && m != e.table.self && !filter(m.ID) {
			return Never
		}
		return m.confirmedAt
	})
}

func (e *Electorate) isQuorum(match func(*member) bool) bool {
	return e.quorumAt(func(m *member) bucket.Instant {
		if match(m) {
			return Always
		}
		return Never
	}) == Always
}

// isRealQuorum makes no exception for excluded voters or lost disks.
func (e *Electorate) isRealQuorum(match func(*member) bool) bool {
	return 2*count(e.members, func(m *member) bool { return m.isHolder() && e.votes(m) && match(m) }) > len(e.table.voters)
}

// quorumAt returns the latest time since which a quorum has responded.
func (e *Electorate) quorumAt(respondedAt func(*member) bucket.Instant) bucket.Instant {
	if len(e.members) == 0 {
		return e.withoutVotersAt(respondedAt)
	}
	if 2*e.unseenExits() > len(e.table.voters) && e.awaitsGateway() { // those voters could have replaced themselves
		return Never
	}
	all := Always
	e.times = e.times[:0]
	for _, m := range e.members {
		at := Never
		if m.isHolder() {
			at = respondedAt(m)
		}
		all = min(all, at)
		if !e.votes(m) {
			at = Never
		}
		e.times = append(e.times, at)
	}
	slices.Sort(e.times)
	return max(all, e.times[e.maxSilent()])
}

// maxSilent returns how many voters a quorum may lack: see rule 9.
func (e *Electorate) maxSilent() int {
	minority := (len(e.members) - 1) / 2
	return min(minority, max(0, len(e.table.voters)/2-e.unseenExits()))
}

// unseenExits counts the excluded voters that were out of contact before their exit.
func (e *Electorate) unseenExits() int {
	t := e.table
	if len(e.members) == len(t.voters) || t.set.IsOpen() {
		return 0
	}
	return count(t.voters, func(m *member) bool { return !m.counts && m.state == exited && m.exitedUnseen })
}

// awaitsGateway reports whether a gateway has yet to confirm that it knows no further holders.
func (e *Electorate) awaitsGateway() bool {
	for _, m := range e.table.roster.all {
		if m.state == present && m.Gateway && m != e.table.self && !m.sawHolders {
			return true
		}
	}
	return false
}

// withoutVotersAt requires responses from all holders, even missing ones, and a report from every
// gateway, since only a gateway may know of voters.
func (e *Electorate) withoutVotersAt(respondedAt func(*member) bucket.Instant) bucket.Instant {
	all := Always
	for _, m := range e.table.roster.all {
		switch {
		case m.isHolder():
			all = min(all, respondedAt(m))
		case m.state == missing && !m.Gateway, m.state == present && !m.sawHolders:
			return Never
		}
	}
	return all
}
