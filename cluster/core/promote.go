package core

import (
	"maps"
	"math"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A promotion is the state of a holder that has been a gateway in this run: see rule 15.
type promotion struct {
	isDone bool // this node was a gateway, and is a holder

	// The gateways of the view at the promotion, until each has sent a beat with the same holders in its view. A gateway may be the
	// only node on this side of a cut that knows of missing holders.
	unheard map[ring.Member]Member
}

// isPromotedBy reports whether this node is a gateway, and v names it as a holder.
func (n *Core) isPromotedBy(v View) bool {
	return n.Gateway && slices.ContainsFunc(v.Members, func(m Member) bool { return m.ID == n.Self && !m.Gateway })
}

// promote turns this gateway into a holder that waits for its admission, before it takes the view v. It keeps its record of
// the members, but not their answers: those to a gateway were no votes.
func (n *Core) promote(now bucket.Instant, v View) {
	n.Gateway, n.stopped, n.admission.stage = false, true, Joining
	n.promotion = promotion{isDone: true, unheard: map[ring.Member]Member{}}
	for _, m := range v.Members {
		if m.Gateway {
			n.promotion.unheard[m.ID] = m
		}
	}
	for _, m := range n.order {
		m.heardAt, m.answeredAt, m.beatAt = -bucket.Instant(n.Fence), now, math.MinInt64/2
		m.epoch, m.rechecked = 0, false
	}
	for id, c := range n.gateways.contacts { // a gateway gets no beats, so their silence so far shows no cut
		n.gateways.contacts[id] = contact{joinedAt: c.joinedAt, heardAt: now}
	}
}

// awaitsGateways reports whether a gateway may still report missing holders to this promoted node.
func (n *Core) awaitsGateways() bool {
	maps.DeleteFunc(n.promotion.unheard, func(id ring.Member, m Member) bool { return n.gateways.seen[id].Boot != m.Boot })
	return len(n.promotion.unheard) > 0
}

// hearGateway advances this node's admission with msg, a beat of the given gateway.
func (n *Core) hearGateway(now bucket.Instant, from ring.Member, msg *Message) {
	if n.IsAdmitted() {
		return
	}
	if msg.Epoch == n.epoch {
		delete(n.promotion.unheard, from)
	}
	if msg.Inherits {
		n.admission.stage = Admitted
	}
	n.updateFence(now)
}

// promotionFences is how long a restarted node may stay a gateway and still take the place of its earlier run, in units of
// Config.Fence.
const promotionFences = 4

// retireEarlierRun applies rule 16 to the gateway m, which has just sent a beat.
//
// If the earlier run stopped counting at once, one side of a cut could count without it, while the other side sees only the
// promoted run and gives it that place.
func (n *Core) retireEarlierRun(now bucket.Instant, m Member) {
	was, ok := n.settled[m.ID]
	if ok && was.boot < m.Boot && now.Sub(n.gateways.contacts[m.ID].joinedAt) >= promotionFences*n.Fence {
		n.Gone(now, Run{ID: m.ID, Boot: was.boot})
	}
}

// mayAnswerGateway reports whether the sender of r, the reply to o, may have taken this node for a gateway. Such a reply is no
// vote, because its sender does not wait for this node's fence. Only the same epoch proves the opposite.
func (n *Core) mayAnswerGateway(o Out, r *Reply) bool {
	return n.promotion.isDone && o.Msg.Kind == Beat && r.Epoch != n.epoch
}

// askForVote sends m a claim of no partitions. Nodes of all releases answer it with Reply.Known only for a holder.
func (n *Core) askForVote(now bucket.Instant, m *member) {
	n.queueMessage(now, m, &Message{Kind: Claim})
}
