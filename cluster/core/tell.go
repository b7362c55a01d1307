package core

import (
	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// Tell handles a message and returns the reply. It ignores a message that is not valid.
func (n *Core) Tell(now bucket.Instant, from ring.Member, msg *Message) *Reply {
	n.checkFence(now)
	r := &Reply{Boot: n.Boot, Epoch: n.epoch, Founded: n.founded}
	defer n.followQuorum(now)
	m := n.members[from]
	if m == nil || m.boot < msg.Boot {
		n.onGatewayBeat(now, from, msg, r)
		if !r.Known {
			n.onStranger(now, from, msg, r)
		}
		return r
	}
	if m.boot != msg.Boot || !n.isValid(msg) || n.Gateway { // a gateway does not vote, even if m sees it as a holder already
		return r
	}
	if n.Journal != nil && msg.Epoch != n.epoch && n.replicas.lacksLineage(msg) {
		return r
	}
	r.Known = true
	m.answeredAt, m.epoch, m.hasSpoken = now, msg.Epoch, true
	m.hasFiles = m.hasFiles || msg.Inherits
	n.learnFleet(msg.Fleet)
	if msg.Kind != Beat {
		defer n.fence.endRest()
	}
	n.reporter.onMessage(now, m, msg, r)
	switch msg.Kind {
	case Beat:
		if len(n.order) <= togetherMost { // if there is no other work, all nodes then wake up at the same moments, and less often
			n.sendBeats(now, n.beatInterval(now)/2)
		}
	case Claim:
		r.Places, r.Over = n.onClaim(m, msg), n.replicas.report(msg.Wanted)
		r.fitReports()
		r.UpgradeHolders = n.upgradeHolders
		if (n.roster.OthersMayDecide(now) || n.lacksNamed()) && len(msg.Wanted) > 0 {
			r.Epoch = 0 // with the epoch 0 the claimer does not start orphans yet
		}
		n.sendQueued(now, m)
		n.claimEarly(now)
	case Handoff:
		n.onHandoff(now, m, msg, r)
	case Fetch:
		n.onFetch(m, msg)
		n.sendQueued(now, m)
	case Replicate:
		r.Over = n.onReplicate(now, m, msg)
	case Release:
		n.onRelease(now, m, msg)
	case Merge:
		n.onMerge(now, m, msg, r)
	}
	return r
}

// onGatewayBeat replies to a gateway's beat with the voters and the missing members. A gateway sends no other messages.
func (n *Core) onGatewayBeat(now bucket.Instant, from ring.Member, msg *Message, r *Reply) {
	g, _, ok := n.roster.Gateway(from)
	if !ok || g.Boot != msg.Boot || n.Gateway || msg.Kind != Beat {
		return
	}
	n.reporter.onBeat(now, from, msg, r)
	n.roster.HearGateway(now, from, msg.Epoch == n.epoch)
	r.Known, r.Gates = true, n.reporter.strays(now)
}

// onStranger replies to a node that is not in this node's view, or not yet. That node gets no partitions. But it learns the
// holders of the partitions that it claims, because other new nodes already send it requests for them.
func (n *Core) onStranger(now bucket.Instant, from ring.Member, msg *Message, r *Reply) {
	n.strangerAt = now
	if msg.Quorum != "" && n.rings.table != nil {
		r.Quorum = n.agreement.Status("") // it may have to learn that it has stepped down
	}
	if msg.Kind == Claim && n.isValid(msg) && !n.Gateway {
		r.Places = n.onClaim(&member{id: from}, msg)
	}
}

// isValid reports whether the partitions, terms and chunk numbers of msg are in range.
func (n *Core) isValid(msg *Message) bool {
	for _, p := range msg.Wanted {
		if int(p) >= len(n.parts) {
			return false
		}
	}
	for i := range msg.Parts {
		pl := &msg.Parts[i]
		if int(pl.Partition) >= len(n.parts) || pl.Term > maxTerm || pl.Chunks < 0 || pl.Chunks > maxChunks || pl.Chunk < 0 || pl.Chunks > 0 && pl.Chunk >= pl.Chunks {
			return false
		}
		if msg.Kind == Handoff && pl.Chunks == 0 {
			return false
		}
	}
	return true
}

// Done records the result of a message from Outbox. r is the reply, nil if there was none.
func (n *Core) Done(now bucket.Instant, o Out, r *Reply) {
	n.checkFence(now)
	if o.Msg != nil && o.Msg.Kind == Replicate && !o.uncounted { // an Out from Copy may have no message
		n.feed.replicating--
	}
	if o.Msg != nil && o.Msg.Kind == Replicate {
		n.feed.onDone(o.Msg, r)
	}
	if o.uncounted {
		defer deferChanges(n.Store, o.Msg, false)
	}
	if o.uncounted && n.Journal != nil {
		defer func(r *Reply) {
			for i := range o.Msg.Parts {
				n.awaitWatermark(o, &o.Msg.Parts[i], r)
			}
			o.notices.await(n, now, r)
			for _, m := range n.order {
				n.sendWatermarks(now, m)
			}
		}(r)
	}
	m := n.members[o.To]
	if m == nil || m.boot != o.Boot {
		return
	}
	if o.Msg.Kind != Beat {
		defer n.fence.endRest()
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
		r = nil // the reply comes from another run of the member
	}
	if r != nil {
		n.learnMeeting(now, m, r)
		n.agreement.Observe(now, m.id, r.Quorum)
	}
	if r != nil && r.Known {
		n.learnReply(now, m, o, r)
	}
	n.followQuorum(now)
	known := r
	if r != nil && !r.Known {
		known = nil // the member ignored the message
	}
	m.backOff(now, o, known != nil, &n.Config)
	switch o.Msg.Kind {
	case Claim:
		n.onClaimReply(now, m, &Message{Round: max(o.Msg.Round, o.askedRound), Wanted: o.Msg.Wanted}, r)
	case Handoff:
		n.onHandoffReply(now, m, o.Msg, known)
	case Replicate:
		m.recordAck(now, o.Sent, known != nil)
		n.onReplicateReply(now, m, o.Msg, known, o.formerOnly)
	case Release:
		n.onReleaseReply(now, m, o.Msg, known != nil)
	case Merge:
		n.onMergeReply(now, m, o.Msg, known)
	default: // beats and fetches need nothing more
	}
	if known != nil { // if the member has refused the message, it gets more only at the next Tick
		n.sendQueued(now, m)
	}
}

// learnReply records that m has answered o. It also records the members that the reply r reports.
func (n *Core) learnReply(now bucket.Instant, m *member, o Out, r *Reply) {
	n.reporter.onReply(now, m, r)
	if n.isPromoted && o.Msg.Kind == Beat && r.Epoch != n.epoch && r.Meeting == 0 {
		// m may take this node for a gateway, and then does not wait for its fence. Only a holder's claim gets a known reply.
		n.queueMessage(now, m, &Message{Kind: Claim})
	} else {
		m.heardAt = max(m.heardAt, o.Sent)
		n.agreement.Confirm(m.id, o.Sent, r.Quorum)
	}
	m.epoch, m.hasSpoken = r.Epoch, true
	m.upgradeHolders = max(m.upgradeHolders, r.UpgradeHolders)
	n.founded = n.founded || r.Founded
	if !n.IsAdmitted() {
		n.updateFence(now)
	}
}

func isBulky(k Kind) bool { return k == Handoff || k == Replicate || k == Merge }
