package core

import (
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// Ownership needs a quorum, but data does not (rule 18 in doc.go). A leaving node that cannot hand
// off sends its copies to a staying member, which need not share its view or be a holder yet. That
// member sets them aside as saved buckets (savedCopy), which a failover finds, or which it offers
// to their holder.

// An Evacuation is the sender's side. It requires exclusive access to the Core.
type Evacuation struct{ core *Core }

// EvacuationOf returns n's Evacuation.
func EvacuationOf(n *Core) Evacuation { return Evacuation{n} }

// RejectOthers makes the node reject other nodes' evacuations, because it is about to leave.
func (e Evacuation) RejectOthers() { e.core.saved.isClosed = true }

// HasSilentHolder reports whether a holder has recently disappeared without leaving or exiting. It
// may return, and take this node's partitions.
func (e Evacuation) HasSilentHolder(now bucket.Instant) bool {
	return e.core.roster.HasSilentStayer(now)
}

// IsMissing reports whether the member id has disappeared without evidence of its exit.
func (e Evacuation) IsMissing(id ring.Member) bool { return e.core.roster.IsMissing(id) }

// CanHandOff reports whether this node has a quorum, and hears a holder that stays.
func (e Evacuation) CanHandOff(now bucket.Instant) bool {
	n := e.core
	return n.fence.isDeciding(now) && slices.ContainsFunc(n.order, func(m *member) bool { return !m.draining && n.IsResponsive(now, m.id) })
}

// Progress returns how many partitions this node has ever handed off, and how many it still serves.
func (e Evacuation) Progress() (handedOff uint64, held int) {
	return e.core.stats.counts.Moved[HandedOver], e.core.held
}

// Remaining returns the partitions whose copies here may have spend that no staying member has.
// Those without another copy at a staying heir or live holder come first, and unreplicated is their
// count.
func (e Evacuation) Remaining() (all []ring.Partition, unreplicated int) {
	var replicated []ring.Partition
	for p := range e.core.parts {
		q := &e.core.parts[p]
		switch heir := q.replication.get().heir; {
		case q.saved().get().Exists(), q.replica.get().maybeLastCopy, q.state != absent && (heir == nil || heir.draining):
			all = append(all, ring.Partition(p))
		case q.state != absent, e.core.isReplicaNeeded(p): // after a pause, the other copy may be gone already
			replicated = append(replicated, ring.Partition(p))
		}
	}
	return append(all, replicated...), len(all)
}

// Abandon stops serving permanently, and returns the partitions of Remaining that may lose spend when
// this node exits. It relies on another member's copy only while that member responds, because a pause
// leaves the view outdated.
func (e Evacuation) Abandon(now bucket.Instant) []ring.Partition {
	n := e.core
	n.Seal(now)
	// A member that shares the view knows that this node is leaving, and reports its own exit if need be.
	isReliable := func(m *member) bool {
		return n.leaving && m.lastEpoch == n.epoch && now.Sub(m.ackedAt) < n.roster.Fences().TimeoutOf(m.id)
	}
	all, unreplicated := e.Remaining()
	replicated := slices.DeleteFunc(all[unreplicated:], func(p ring.Partition) bool {
		q := &n.parts[p]
		if q.state == absent {
			return isReliable(q.holder)
		}
		return isReliable(q.replication.get().heir) && q.equalsHeirReplica()
	})
	return all[:unreplicated+len(replicated)]
}

// maxEvacuationMessages is the message count at which Pack stops, so that it delays no heartbeat.
const maxEvacuationMessages = 16

// Pack stops serving permanently, and returns the messages for the first partitions of queue, and
// the rest of queue. Each copy appears in Reply.Taken once it has arrived whole, and copies is
// their number.
func (e Evacuation) Pack(now bucket.Instant, queue []ring.Partition) (all []*Message, copies int, rest []ring.Partition) {
	n := e.core
	n.Seal(now)
	n.hasEvacuated = true
	k := packer{maxParcels: n.sizes.messageParcels, send: func(parts []Parcel) { all = append(all, e.newMessage(parts)) }}
	for ; len(queue) > 0 && len(all) < maxEvacuationMessages; queue = queue[1:] {
		for _, from := range n.parts[queue[0]].placesToEvacuate(now) {
			n.seq++
			k.add(n.exportTransfer(now, from, Merge, Parcel{Partition: queue[0], Round: n.seq})...)
			copies++
		}
	}
	k.flush()
	return all, copies, queue
}

func (q *partition) placesToEvacuate(now bucket.Instant) (all []place) {
	if q.saved().get().Exists() {
		all = append(all, inSaved)
	}
	if newest, ok := q.newestPlace(now); ok {
		all = append(all, newest)
	}
	return all
}

func (e Evacuation) newMessage(parts []Parcel) *Message {
	return &Message{Kind: Merge, Boot: e.core.Boot, Parts: parts, isEvacuation: true}
}

// LastMessages returns what the staying voters must not lose with this node: its watermarks
// (minimum replica versions for a failover), the resignations from the vote that it has accepted,
// and its own, which may be nil. There are none if nobody has resigned or been silent, because the
// holders then inform the staying voters themselves.
func (e Evacuation) LastMessages(resignation *Message) (all []*Message) {
	if accepted := e.core.roster.Renounced(); len(accepted) > 0 {
		relay := e.newMessage(nil)
		relay.Exited, relay.Quorum = convertIncarnations[Incarnation](accepted), e.core.agreement.Status("")
		all = append(all, relay)
	}
	if resignation != nil {
		all = append(all, resignation)
	}
	if len(all) == 0 && !e.core.roster.HasSilence() {
		return nil
	}
	return append(e.watermarks(), all...)
}

// watermarks returns the messages that say which replicas are outdated. Without the leavers, a quorum
// may have no other member that knows (rule 17).
func (e Evacuation) watermarks() (all []*Message) {
	var parcels []Parcel
	for p := range e.core.parts {
		if f := e.core.parts[p].floor.get(); f.highest().Term > 0 {
			parcels = append(parcels, watermarkParcel(ring.Partition(p), f.highest()))
		}
	}
	for some := range slices.Chunk(parcels, maxReleases) {
		all = append(all, e.newMessage(some))
	}
	return all
}

// Resignation gives up this node's vote without a quorum, if the staying voters need that. It returns
// the message that tells them, or nil. Poll it until isDone: the decision is saved first, and it
// waits for silent voters that may return, or after Pack for any.
func (e Evacuation) Resignation(now bucket.Instant) (msg *Message, isDone bool) {
	n := e.core
	if n.rings.table == nil || n.Gateway {
		return nil, true
	}
	if !n.agreement.Renounce(now) {
		return nil, !n.voters.Votes(n.Self) || !n.sealed && !n.agreement.AwaitsSilentVoter(now)
	}
	n.Seal(now)
	if !n.agreement.IsSaved() {
		return nil, false
	}
	msg = e.newMessage(nil)
	msg.resigns, msg.Quorum = true, n.agreement.Status("")
	return msg, true
}

// onEvacuation is the receiver's side. r.Known means that it has accepted msg.
func (e Evacuation) onEvacuation(now bucket.Instant, from ring.Member, msg *Message, r *Reply) {
	n := e.core
	if n.rings.table == nil || n.saved.isClosed || !n.isValid(msg) {
		return
	}
	r.Known = true
	defer n.fence.endIdle()
	defer n.updateFence(now) // reports the copies together with the resignation
	if msg.resigns {         // sent after its copies
		n.blindSpot.onInformed(now, Incarnation{ID: from, Boot: msg.Boot})
		n.agreement.OnRenounced(now, from, msg.Boot, msg.Quorum)
	}
	for _, r := range msg.Exited {
		n.agreement.OnRenounced(now, r.ID, r.Boot, msg.Quorum)
	}
	if len(msg.Parts) > 0 && msg.Parts[0].Watermark {
		n.recorder.recordReleases(msg)
	}
	for i := range msg.Parts {
		pl := &msg.Parts[i]
		if pl.Watermark {
			n.parts[pl.Partition].floor.edit().raiseWatermark(pl.version())
		}
		if pl.Chunks == 0 || pl.Term == 0 {
			continue
		}
		if a := n.assemblies.add(now, Incarnation{ID: from, Boot: msg.Boot}, pl); a != nil {
			e.keep(now, from, int(pl.Partition), a.whole(Merge))
			r.Taken = append(r.Taken, pl.Partition)
		}
	}
}

// keep adds c to the saved buckets of p.
func (e Evacuation) keep(now bucket.Instant, from ring.Member, p int, c *wholeCopy) {
	n := e.core
	q, term := &n.parts[p], c.Term()
	// Claims and fetches prefer a replica, which must not hide the newer copy.
	if r := q.replica.get(); r.Exists() && r.Term() <= term && (r.Term() < term || r.maybeLastCopy || r.from.name() == from) {
		n.stashReplica(now, p)
	}
	n.mergeCopy(now, p, inSaved, c)
	if q.state == absent {
		n.recordTerm(p, term)
		n.routes.publish(p)
	}
	n.claim.orphans = slices.DeleteFunc(n.claim.orphans, func(i int) bool { return n.claim.wanted[i] == p }) // claim it again
}
