package core

import (
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// Gone records that a run of a member has left, or that its process has certainly ended, because its address refuses
// connections. Neither that run nor an older one counts for the majority afterwards. But if the view still has one of these runs
// as a member, Gone does nothing: the process that ended may have used the name of a living member.
func (n *Core) Gone(now bucket.Instant, r Run) {
	m, was := n.members[r.ID], n.gone[r.ID]
	if r.ID == n.Self || m != nil && m.boot <= r.Boot || was.boot >= r.Boot || len(n.gone) >= maxAbsent {
		return
	}
	n.gone[r.ID] = absence{r.Boot, now - bucket.Instant(r.For)}
	if l, ok := n.lingering[r.ID]; ok && l.boot <= r.Boot && !l.sawOthers {
		delete(n.lingering, r.ID)
	}
	if was, ok := n.settled[r.ID]; ok && was.boot <= r.Boot {
		delete(n.settled, r.ID)
	}
	n.leavers.remove(r)
	n.gateways.remove(r)
	n.updateFence(now)
}

// addAbsent records a run that is dead but still counts for the majority, as other members have reported. It keeps the earliest
// time at which a member missed the run. Otherwise the record would never expire, because the members keep reporting it to each
// other.
func (n *Core) addAbsent(now bucket.Instant, r Run) {
	if was, ok := n.gone[r.ID]; ok && was.boot >= r.Boot || n.members[r.ID] != nil || r.ID == n.Self {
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

// maxAbsent limits both the dead members that count for the majority and the members known to be gone. Even with the longest
// names, that many fit into one message.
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

// learnMissed is addAbsent for a run that another member reported.
func (n *Core) learnMissed(now bucket.Instant, r Run) {
	before := len(n.settled)
	if n.addAbsent(now, r); len(n.settled) > before {
		n.keepFence(now)
	}
}

// absentRuns returns the runs in the given map, sorted by ID. It rounds their durations up, so that these do not shrink when
// members pass them on.
func absentRuns(now bucket.Instant, absent map[ring.Member]absence) []Run {
	if len(absent) == 0 {
		return nil
	}
	list := make([]Run, 0, len(absent))
	for _, id := range keysOf(absent) {
		list = append(list, Run{id, absent[id].boot, now.Sub(absent[id].since).Truncate(time.Millisecond) + time.Millisecond})
	}
	return list
}

// Absent returns the members that disappeared without leaving and still count. First come those that count for the majority, and
// then gateways. A holder is left out if a later run of its name is a gateway.
func (n *Core) Absent(now bucket.Instant) []Run {
	return append(slices.DeleteFunc(absentRuns(now, n.settled), n.gateways.hasLaterRun), absentRuns(now, n.gateways.missed)...)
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
	return n.gone[id].boot >= was.boot
}
