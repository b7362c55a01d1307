package core

import (
	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// This file routes incoming messages and replies to their handlers; message.go describes each kind.
// A Claim requests partitions, and a Release lets the receiver drop replicas.

// Receive handles an incoming message and returns the reply. It ignores invalid messages.
func (n *Core) Receive(now bucket.Instant, from ring.Member, msg *Message) *Reply {
	n.checkFence(now) // stops serving if no quorum has responded in time
	r := &Reply{Boot: n.Boot, Epoch: n.epoch, Founded: n.bootstrapped}
	defer n.advanceQuorum(now)
	if !msg.IsDescribed() {
		return r
	}
	if msg.isEvacuation {
		EvacuationOf(n).onEvacuation(now, from, msg, r)
		return r
	}
	m := n.members[from]
	if m == nil || m.boot < msg.Boot {
		n.onGatewayHeartbeat(now, from, msg, r)
		if !r.Known {
			n.onNonMember(now, from, msg, r)
		}
		return r
	}
	if m.boot != msg.Boot || !n.isValid(msg) || n.Gateway { // a gateway never votes, even if m already sees a holder
		return r
	}
	if msg.Epoch != n.epoch && n.replicas.lacksLineage(msg) {
		return r
	}
	r.Known = true // the sender is in this node's view
	m.respondedAt, m.heardAt = now, now
	m.epoch, m.lastEpoch, m.hasContact = msg.Epoch, msg.Epoch, true
	m.hasFiles = m.hasFiles || msg.Inherits // m is restarting the cluster from disk
	n.learnClusterID(msg.Fleet)
	if msg.Kind != Heartbeat {
		defer n.afterMessage(now, msg.hasChanges())
	}
	n.reporter.onMessage(now, m, msg, r)
	switch msg.Kind {
	case Heartbeat:
		m.mergeState, m.mergeEpoch = msg.mergeState, msg.Epoch
		if len(n.order) <= maxAlignedPeers { // aligned heartbeats wake idle nodes less often
			n.sendHeartbeats(now, n.heartbeatInterval(now)/2)
		}
	case Claim:
		n.distrustOutlivedCopies()
		r.Partitions = n.onClaim(m, msg) // one status per requested partition
		r.reports = n.replicas.report(msg.Wanted)
		r.fitReports()
		r.UpgradeHolders = n.upgradeHolders // the holder count in a pre-journal snapshot
		r.defersFailover = (n.roster.OthersMayDecide(now) || n.lacksRestartQuorum()) && len(msg.Wanted) > 0
		n.sendQueued(now, m)
		n.claimEarly(now)
	case Handoff:
		n.onHandoff(now, m, msg, r)
	case Fetch:
		n.onFetch(m, msg)
		n.sendQueued(now, m)
	case Replicate:
		n.onReplicate(now, m, msg, r)
	case Release:
		n.onRelease(now, m, msg)
	case Merge:
		n.onMerge(now, m, msg, r)
	}
	return r
}

// onGatewayHeartbeat handles the only message that gateways send.
func (n *Core) onGatewayHeartbeat(now bucket.Instant, from ring.Member, msg *Message, r *Reply) {
	g, _, ok := n.roster.Gateway(from)
	if !ok || g.Boot != msg.Boot || n.Gateway || msg.Kind != Heartbeat {
		return
	}
	n.reporter.onHeartbeat(now, from, msg, r)
	n.roster.ObserveGateway(now, from, msg.Epoch == n.epoch)
	r.Known, r.MissingNonVoters = true, n.reporter.missingNonVoters(now)
}

// onNonMember hands nothing off, but reports the holders of claimed partitions, because other new
// nodes already forward requests to the sender.
func (n *Core) onNonMember(now bucket.Instant, from ring.Member, msg *Message, r *Reply) {
	n.nonMemberAt = now
	if msg.Quorum != "" && n.rings.table != nil {
		r.Quorum = n.agreement.Status("") // it may need to learn that it must give up its partitions
	}
	if msg.Kind == Claim && n.isValid(msg) && !n.Gateway {
		r.Partitions = n.onClaim(&member{id: from}, msg)
	}
}

func (n *Core) isValid(msg *Message) bool {
	for _, p := range msg.Wanted {
		if int(p) >= len(n.parts) {
			return false
		}
	}
	for i := range msg.Parts {
		pl := &msg.Parts[i]
		if int(pl.Partition) >= len(n.parts) || pl.Term > maxTerm || pl.Chunks < 0 || pl.Chunks > maxChunks ||
			pl.Chunk < 0 || pl.Chunks > 0 && pl.Chunk >= pl.Chunks {
			return false
		}
		if msg.Kind == Handoff && pl.Chunks == 0 || !pl.hasValidDescription() {
			return false
		}
	}
	return true
}

// Done records the reply to a message from Outbox, or nil if there was none.
func (n *Core) Done(now bucket.Instant, o Envelope, r *Reply) {
	n.checkFence(now)
	if o.Msg == nil { // from Core.Copy, if there is nothing to send
		return
	}
	if o.Msg.Kind == Replicate && !o.uncounted {
		n.feed.replicating--
	}
	if o.Msg.Kind == Replicate {
		n.feed.onDone(o.Msg, r)
	}
	if o.uncounted { // a Batch: changes that requests wait for, exempt from in-flight limits
		defer deferChanges(n.Store, o.Msg, false)
		defer func(r *Reply) {
			for i := range o.Msg.Parts {
				n.awaitWatermark(o, &o.Msg.Parts[i], r)
			}
			o.notices.await(n, now, r) // handed-off changes wait until a quorum knows of the handoff
			if r != nil && o.withheld != nil {
				r.unconfirmed = append(r.unconfirmed, *o.withheld...)
			}
			for _, m := range n.order {
				n.sendWatermarks(now, m)
			}
		}(r)
	}
	m := n.members[o.To]
	if m == nil || m.boot != o.Boot {
		return
	}
	if o.Msg.Kind != Heartbeat {
		defer n.afterMessage(now, o.Msg.hasChanges() && r.confirmsAll())
	}
	if !o.uncounted {
		m.inflight--
		if isBulky(o.Msg.Kind) {
			m.bulk--
		}
		if o.Msg.hasChanges() {
			m.changing--
		}
	}
	if r != nil && r.Boot != m.boot {
		r = nil // from another incarnation
	}
	if r != nil {
		n.learnSession(now, m, r) // detects whether m had dropped this node from its view
		n.agreement.Observe(now, m.id, r.Quorum)
	}
	if r != nil && r.Known {
		n.learnReply(now, m, o, r)
	}
	n.advanceQuorum(now)
	known := r
	if r != nil && !r.Known {
		known = nil // the member ignored the message
	}
	m.backOff(now, o, known != nil, &n.Config)
	switch o.Msg.Kind {
	case Claim:
		n.onClaimReply(now, m, &Message{Round: max(o.Msg.Round, o.queryRound), Wanted: o.Msg.Wanted}, r)
	case Handoff:
		n.onHandoffReply(now, m, o.Msg, known)
	case Replicate:
		m.recordAck(now, o.Sent, known != nil)
		n.onReplicateReply(now, m, o.Msg, known, o.formerOnly)
	case Release:
		n.onReleaseReply(now, m, o.Msg, known != nil)
	case Merge:
		n.onMergeReply(now, m, o.Msg, known)
	default:
	}
	if known != nil { // after a rejection, wait for the next Tick
		n.sendQueued(now, m)
	}
}

// learnReply records m's response and the membership that it reports.
func (n *Core) learnReply(now bucket.Instant, m *member, o Envelope, r *Reply) {
	n.reporter.onReply(now, m, r)
	n.blindSpot.onInformed(o.Sent, Incarnation{ID: m.id, Boot: m.boot})
	switch {
	case o.Msg.Kind != Heartbeat:
		m.ackedAt = max(m.ackedAt, o.Sent)
		n.agreement.Confirm(m.id, o.Sent, r.Quorum)
	case n.isPromoted && r.Epoch != n.epoch && r.SessionID == 0: // SessionID is 0 until m sees a holder
		// m may still see a gateway, whose fencing it would not await. Probe with a claim, which
		// only holders may send.
		n.queueMessage(now, m, &Message{Kind: Claim})
	default:
		m.ackedAt = max(m.ackedAt, o.Sent)
		n.agreement.ConfirmHeartbeat(now, m.id, o.Sent, r.Quorum)
	}
	m.heardAt = max(m.heardAt, o.Sent)
	if n.Gateway { // holders send it nothing else, so after a late reply m would seem silent until the next heartbeat
		m.heardAt = now
	}
	m.epoch, m.lastEpoch, m.hasContact = r.Epoch, r.Epoch, true
	if r.defersFailover { // its view does not count as agreed, or claimEarly would try in vain
		m.epoch = 0
	}
	m.upgradeHolders = max(m.upgradeHolders, r.UpgradeHolders)
	n.bootstrapped = n.bootstrapped || r.Founded
	if !n.IsAdmitted() {
		n.updateFence(now)
	}
}

// isBulky reports whether messages of kind k count toward member.bulk.
func isBulky(k Kind) bool { return k == Handoff || k == Replicate || k == Merge }
