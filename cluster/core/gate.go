package core

import (
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A gatewaySet has the gateways: members that hold no partitions. They count only where a node computes how many nodes may answer
// for a missing holder.
type gatewaySet struct {
	seen     map[ring.Member]Member  // without this node
	contacts map[ring.Member]contact // for each of seen
	missed   map[ring.Member]absence // gateways and joining members that disappeared, and may still live behind a network cut
	nextSent int                     // the index of the first missed gateway in the next message
}

// A contact has the times at which a gateway joined the view, and at which it last sent a beat to this node or else joined.
type contact struct {
	joinedAt, heardAt bucket.Instant
	hasSpoken         bool // it has sent a beat
}

func newGatewaySet() gatewaySet {
	return gatewaySet{seen: map[ring.Member]Member{}, contacts: map[ring.Member]contact{}, missed: map[ring.Member]absence{}}
}

const (
	// maxMissedGateways limits the missed gateways that count.
	maxMissedGateways = 4096

	// maxGatewayBytes limits the missed gateways in one message. The next message has the others.
	maxGatewayBytes = 16 << 10
)

// updateGateways records the gateways among the given members. A gateway that has disappeared still counts, unless it was
// draining and could be heard until then.
func (n *Core) updateGateways(now bucket.Instant, members []Member) {
	g, count := &n.gateways, 0
	for _, m := range members {
		if g.missed[m.ID].boot <= m.Boot {
			delete(g.missed, m.ID)
		}
		if !m.Gateway || m.ID == n.Self {
			continue
		}
		count++
		if was := g.seen[m.ID]; was != m {
			if was.ID == "" || was.Boot != m.Boot {
				g.contacts[m.ID] = contact{joinedAt: now, heardAt: now}
			}
			if was.ID == "" && n.lastGone(m.ID).boot == m.Boot { // it had not left after all
				n.dropGone(m.ID)
			}
			g.seen[m.ID] = m
		}
	}
	if len(g.seen) != count {
		n.dropGateways(now, members)
	}
}

// dropGateways removes the gateways that are not among the given members, or have become holders.
func (n *Core) dropGateways(now bucket.Instant, members []Member) {
	isGateway := make(map[ring.Member]bool, len(members))
	for _, m := range members {
		isGateway[m.ID] = m.Gateway
	}
	for id, m := range n.gateways.seen {
		stays, isMember := isGateway[id]
		if stays {
			continue
		}
		delete(n.gateways.seen, id)
		switch {
		case isMember:
		case !m.Draining || n.mayBeCutOff(now, id):
			n.addMissedGateway(now, Run{ID: id, Boot: m.Boot})
		case n.gateways.contacts[id].hasSpoken: // a node that has just started, or has missed some gossip, may report it as missing
			n.recordGone(id, absence{m.Boot, now}, false)
		}
		delete(n.gateways.contacts, id)
	}
}

// mayBeCutOff reports whether a network cut may separate this node from the given gateway, because it has sent no beat for
// Config.Fence. Gateways get no beats, and learn of a cut from the holders. So a gateway assumes one if no holder answers it.
func (n *Core) mayBeCutOff(now bucket.Instant, gateway ring.Member) bool {
	since := now - bucket.Instant(n.Fence)
	if n.Gateway {
		return !slices.ContainsFunc(n.order, func(m *member) bool { return m.heardAt > since })
	}
	return n.gateways.contacts[gateway].heardAt <= since
}

// addMissedGateway records that a gateway has disappeared and still counts, from the time when the first member missed
// it.
func (n *Core) addMissedGateway(now bucket.Instant, r Run) {
	g := &n.gateways
	m := n.members[r.ID]
	if _, ok := g.seen[r.ID]; ok || r.ID == n.Self || m != nil && m.boot >= r.Boot || max(n.lastGone(r.ID).boot, n.settled[r.ID].boot) >= r.Boot {
		return
	}
	recordAbsent(g.missed, now, r, maxMissedGateways)
}

// learnGateways records the missing gateways that another member reported.
func (n *Core) learnGateways(now bucket.Instant, missed []Run) {
	for _, r := range missed {
		if r.For < n.Forget {
			n.addMissedGateway(now, r)
		}
	}
}

// remove makes the missing gateway r stop counting. It has certainly ended.
func (g *gatewaySet) remove(r Run) {
	if was, ok := g.missed[r.ID]; ok && was.boot <= r.Boot {
		delete(g.missed, r.ID)
	}
}

// hasLaterRun reports whether a later run of r's member is a gateway.
func (g *gatewaySet) hasLaterRun(r Run) bool { return g.seen[r.ID].Boot > r.Boot }

// countGateways returns how many gateways count, this node among them if it is one.
func (n *Core) countGateways() int {
	count := len(n.gateways.seen) + len(n.gateways.missed)
	if n.Gateway {
		count++
	}
	return count
}

// hasSameHolders reports whether v has the same members and rings as this node's view, apart from gateways.
func (n *Core) hasSameHolders(v View) bool {
	if n.table == nil || n.table.Epoch() != v.Table.Epoch() || n.epoch != v.epoch() {
		return false
	}
	if (n.heirs == nil) != (v.Heirs == nil) || n.heirs != nil && n.heirs.Epoch() != v.Heirs.Epoch() {
		return false
	}
	for _, m := range v.Members {
		if was := n.members[m.ID]; !m.Gateway && m.ID != n.Self && was.draining != m.Draining {
			return false
		}
	}
	return true
}

// sendBeat asks m whether it hears this node, and reports the missing members. One beat in each Config.Call also reports the
// missing gateways.
func (n *Core) sendBeat(now bucket.Instant, m *member) {
	m.beatAt = now
	msg := &Message{Kind: Beat, Missed: absentRuns(now, n.settled), Gone: n.goneRuns(now, m.missesGone)}
	m.missesGone = nil
	if now-m.gatewaysAt >= bucket.Instant(n.Call) {
		m.gatewaysAt = now
		msg.Gates = n.nextGateways(now)
	}
	n.queueMessage(now, m, msg)
}

// nextGateways returns missing gateways for one message. If they do not all fit, the next call continues with the others.
func (n *Core) nextGateways(now bucket.Instant) []Run {
	all := absentRuns(now, n.gateways.missed)
	if len(all) == 0 {
		return nil
	}
	from := n.gateways.nextSent % len(all)
	size := 0
	for i := range all {
		r := &all[(from+i)%len(all)]
		if size += runBytes + len(r.ID); size > maxGatewayBytes {
			n.gateways.nextSent = from + i
			return slices.Concat(all[from:min(from+i, len(all))], all[:max(0, from+i-len(all))])
		}
	}
	return all
}

// runBytes is the largest size of an encoded Run without its name.
const runBytes = 17

// onGatewayBeat replies to a gateway's beat with the missing members. A gateway sends no other messages.
func (n *Core) onGatewayBeat(now bucket.Instant, from ring.Member, msg *Message, r *Reply) {
	m, ok := n.gateways.seen[from]
	if !ok || m.Boot != msg.Boot || n.Gateway || msg.Kind != Beat {
		return
	}
	r.Known = true
	if !m.Legacy {
		r.Stage = n.admission.stage
	}
	n.gateways.contacts[from] = contact{n.gateways.contacts[from].joinedAt, now, true}
	n.learnAbsent(now, msg.Missed, msg.Gone)
	n.retireEarlierRun(now, m)
	n.learnGateways(now, msg.Gates)
	n.hearGateway(now, from, msg)
	r.Missed, r.Gates = absentRuns(now, n.settled), n.nextGateways(now)
	r.Gone, r.Left = n.goneRuns(now, n.quietlyGoneAmong(msg.Missed, msg.Gates)), n.leftAmong(msg.Missed, m.Legacy)
}
