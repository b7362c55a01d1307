package core

import (
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A node records the runs that are gone, so that other members cannot report them as missing again. A deployment may add a
// thousand, most of them gateways. So beats carry only the few in Core.gone. A member hears of one in Core.goneQuietly when it
// reports that run as missing.
const (
	maxGoneInBeats = 16
	maxGoneQuietly = 2 * maxMissedGateways
)

// Gone records that a run of a member has left, or that its process has ended: its address refuses connections, and its gossip
// is silent. Neither that run nor an older one counts for the majority afterwards. But if the view still has one of these runs
// as a member, Gone does nothing: the process that ended may have used the name of a living member.
func (n *Core) Gone(now bucket.Instant, r Run) {
	m := n.members[r.ID]
	if r.ID == n.Self || m != nil && m.boot <= r.Boot || n.lastGone(r.ID).boot >= r.Boot {
		return
	}
	n.recordGone(r.ID, absence{r.Boot, now - bucket.Instant(r.For)}, n.isAbsentHolder(r.ID))
	if l, ok := n.lingering[r.ID]; ok && l.boot <= r.Boot && !l.sawOthers {
		delete(n.lingering, r.ID)
	}
	if was, ok := n.settled[r.ID]; ok && was.boot <= r.Boot {
		n.dropAbsent(now, r.ID)
	}
	n.leavers.remove(r)
	n.gateways.remove(r)
	n.updateFence(now)
}

// isAbsentHolder reports whether id has disappeared as a holder, and still has an effect on the majority or on orphans.
func (n *Core) isAbsentHolder(id ring.Member) bool {
	return max(n.settled[id].boot, n.lingering[id].boot, n.leavers.answering[id].boot, n.leavers.silent[id].boot) > 0
}

// lastGone returns the last run of id that is gone, or the zero value.
func (n *Core) lastGone(id ring.Member) absence {
	if a, ok := n.gone[id]; ok {
		return a
	}
	return n.goneQuietly[id]
}

// recordGone replaces the record of id by a. If a map is full, its oldest record moves from n.gone to n.goneQuietly, or is evicted.
func (n *Core) recordGone(id ring.Member, a absence, isInBeats bool) {
	n.dropGone(id)
	if isInBeats {
		if n.gone[id] = a; len(n.gone) <= maxGoneInBeats {
			return
		}
		id, a = takeOldest(n.gone)
	}
	if len(n.goneQuietly) >= maxGoneQuietly {
		takeOldest(n.goneQuietly)
	}
	n.goneQuietly[id] = a
}

// dropGone removes the record of id.
func (n *Core) dropGone(id ring.Member) {
	delete(n.gone, id)
	delete(n.goneQuietly, id)
}

// takeOldest removes the oldest record from a map that is not empty, and returns it.
func takeOldest(of map[ring.Member]absence) (id ring.Member, oldest absence) {
	for other, a := range of {
		if id == "" || a.since < oldest.since || a.since == oldest.since && other < id {
			id, oldest = other, a
		}
	}
	delete(of, id)
	return id, oldest
}

// quietlyGoneAmong returns the names of those reported runs that n.goneQuietly shows to be gone.
func (n *Core) quietlyGoneAmong(missed, gateways []Run) (ids []ring.Member) {
	for _, r := range slices.Concat(missed, gateways) {
		if a, ok := n.goneQuietly[r.ID]; ok && a.boot >= r.Boot && len(ids) < maxAbsent-maxGoneInBeats {
			ids = append(ids, r.ID)
		}
	}
	return ids
}

// goneRuns returns the field Gone of a beat or its reply. The receiver has reported the given members as missing.
func (n *Core) goneRuns(now bucket.Instant, reported []ring.Member) []Run {
	runs := absentRuns(now, n.gone)
	for _, id := range reported {
		if a, ok := n.goneQuietly[id]; ok {
			runs = append(runs, a.run(now, id))
		}
	}
	return runs
}
