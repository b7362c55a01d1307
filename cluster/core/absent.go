package core

import (
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// addAbsent records a run that is dead but still counts for the majority, as other members have reported. It keeps the earliest
// time at which a member missed the run. Otherwise the record would never expire, because the members keep reporting it to each
// other.
func (n *Core) addAbsent(now bucket.Instant, r Run) {
	if was := n.lastGone(r.ID); was.boot > 0 && was.boot >= r.Boot || n.members[r.ID] != nil || r.ID == n.Self {
		return
	}
	recordAbsent(n.settled, now, r, maxAbsent)
	n.gateways.remove(r) // it may have been a stray
}

// recordAbsent adds r to the map, unless the map already has the given maximum of entries. A later run of a member replaces an
// earlier one. If a run is reported with several times, the earliest time stays.
func recordAbsent(of map[ring.Member]absence, now bucket.Instant, r Run, most int) {
	since := now - bucket.Instant(r.For)
	was, ok := of[r.ID]
	switch {
	case ok && was.boot > r.Boot || !ok && len(of) >= most:
	case ok && was.boot == r.Boot:
		of[r.ID] = absence{r.Boot, min(was.since, since)}
	default:
		of[r.ID] = absence{r.Boot, since}
	}
}

// maxAbsent limits each record of absent holders, and the lists Missed and Gone of a message. Even with the longest names, both
// lists fit into one message.
const maxAbsent = 800

// learnAbsent records the absent members that another member reported. The missed ones come first, because Gone computes the
// fence.
func (n *Core) learnAbsent(now bucket.Instant, missed, gone []Run) {
	for _, r := range missed {
		if r.For < n.Forget {
			n.learnMissed(now, r)
		}
	}
	for _, r := range gone {
		if r.For < n.Forget {
			n.Gone(now, r)
		}
	}
}

// learnMissed is addAbsent for a run that another member reported. If this node saw the run leave, it knows better.
func (n *Core) learnMissed(now bucket.Instant, r Run) {
	if n.leavers.sawLeave(r) {
		return
	}
	before := len(n.settled)
	if n.addAbsent(now, r); len(n.settled) > before {
		n.keepFence(now)
	}
}

// absentRuns returns the runs in the given map, sorted by ID.
func absentRuns(now bucket.Instant, absent map[ring.Member]absence) []Run {
	if len(absent) == 0 {
		return nil
	}
	list := make([]Run, 0, len(absent))
	for _, id := range keysOf(absent) {
		list = append(list, absent[id].run(now, id))
	}
	return list
}

// run returns a as a Run of id. It rounds the duration up, so that it does not shrink when members pass it on.
func (a absence) run(now bucket.Instant, id ring.Member) Run {
	return Run{id, a.boot, now.Sub(a.since).Truncate(time.Millisecond) + time.Millisecond}
}

// Absent returns the members that disappeared without leaving and still count: first AbsentHolders, and then gateways.
func (n *Core) Absent(now bucket.Instant) []Run {
	return append(n.AbsentHolders(now), absentRuns(now, n.gateways.missed)...)
}

// AbsentHolders returns the absent members that count for the majority, sorted by ID. A holder is left out if a later run of its
// name is a gateway.
func (n *Core) AbsentHolders(now bucket.Instant) []Run {
	return slices.DeleteFunc(absentRuns(now, n.settled), n.gateways.hasLaterRun)
}

// ForgetMember makes an absent member stop counting: here at once, and at all other members with the next beats. It is for an
// operator who knows that the member's process has ended. It returns false if id was not absent or still counts. A later run of
// id is a normal member.
func (n *Core) ForgetMember(now bucket.Instant, id ring.Member) bool {
	was, ok := n.settled[id]
	if !ok {
		was, ok = n.gateways.missed[id]
	}
	if !ok {
		return false
	}
	n.Gone(now, Run{ID: id, Boot: was.boot})
	a := n.lastGone(id)
	if a.boot < was.boot {
		return false
	}
	n.recordGone(id, a, true) // also of a gateway, because the operator waits for the effect
	return true
}
