package cluster

import (
	"context"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/holds"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A check that fails must return the tokens that it has taken. A group, the check's requests to one
// holder, can be refunded if it has a hold: an ID for its charge (protocol.Request.Hold).

// rollBack refunds all charges, including uncertain ones, and waits for the holders that are not
// late. holds.Refunds retries unconfirmed refunds, at whichever member then holds the partition.
func (mc *multiCheck) rollBack(ctx context.Context) {
	type sentRefund struct {
		g       *group
		request *protocol.Request
	}
	var replicas []replica
	sent := make([]sentRefund, 0, len(mc.groups))
	for i := range mc.groups {
		switch g := &mc.groups[i]; {
		case g.state == stateSent:
			mc.abandon(g)
		case g.hold == 0:
		case g.request != nil:
			sent = append(sent, sentRefund{g, mc.sendRefund(g)})
		case mc.checker.holder.refundLocal(mc.checker.self.now(), holds.ID{From: mc.checker.self.name, Number: g.hold},
			mc.appendChecks(nil, g), g.holds):
			mc.onRefunded(g)
			if mc.checker.journal.IsEnabled() {
				replicas = mc.checker.holder.addRefunded(replicas, mc.appendChecks(nil, g))
			}
		default:
			mc.refundLater(g)
		}
	}
	mc.restoreDecisions()
	mc.returnToLeases()
	if len(replicas) > 0 {
		mc.checker.holder.replicateAll(ctx, replicas)
	}
	for _, r := range sent {
		if awaitRequest(ctx, r.request) != nil {
			mc.refundLater(r.g) // the outcome is unknown
			continue
		}
		if mc.checker.peers.Classify(r.g.m, r.request) == peers.Decided {
			mc.onRefunded(r.g)
		} else {
			mc.refundLater(r.g)
		}
		mc.checker.peers.ReleaseRequest(r.request)
	}
	for i := range mc.groups {
		mc.closeHold(&mc.groups[i])
	}
}

// abandon stops waiting for g's peer request. The holder may still execute it, so a hold gets a
// refund.
func (mc *multiCheck) abandon(g *group) {
	g.endTrace(protocol.Decided, protocol.ErrPeerSilent)
	mc.refundLater(g)
	mc.closeHold(g)
	g.state, g.request, g.isFinished, mc.needsHolds = stateUndecided, nil, false, true
}

func (mc *multiCheck) sendRefund(g *group) *protocol.Request {
	req := mc.checker.peers.NewRequest(protocol.OpRefund)
	mc.checker.forwarder.setWaits(req, mc.checker.self.now(), &retryBudget{deadline: mc.budget.deadline})
	req.Hold, req.Epoch = g.hold, mc.v.Table.Epoch()
	req.Checks = mc.appendChecks(req.Checks, g)
	g.m.Conn.Send(req)
	return req
}

// refundLater retries the refund of g's hold in the background. Without a hold, any charge stays,
// and a resend may add to it: see multiCheck.
func (mc *multiCheck) refundLater(g *group) {
	if g.hold == 0 {
		return
	}
	mc.hasRefunds = true
	for _, check := range mc.appendChecks(nil, g) {
		if check.Request.Cost > 0 {
			mc.checker.refunds.Add(mc.checker.self.now(), holds.Refund{Hold: g.hold, Check: check, Local: g.holds})
		}
		if check.Request.Cost > 0 && check.Request.ID == "" && mc.retakeUntil == 0 { // a holder recognizes a repeated ID
			mc.retakeUntil = max(g.sent, mc.began) + bucket.Instant(timing.RetakeFor)
		}
	}
}

// sendQueuedRefund implements holds.Config.SendRefund.
func (h *holder) sendQueuedRefund(to ring.Member, r *holds.Refund) (await func(context.Context) bool) {
	v := h.peers.View()
	if v == nil || to == h.self.name || v.Member(to) == nil {
		return func(context.Context) bool {
			now := h.self.now()
			return to == h.self.name && h.driver.Decides(now) &&
				h.refundLocal(now, holds.ID{From: to, Number: r.Hold}, []protocol.Check{r.Check}, r.Local)
		}
	}
	req, m, sent := h.peers.NewRequest(protocol.OpRefund), v.Member(to), h.self.now()
	req.Hold, req.Epoch, req.Wait, req.MaxWait = r.Hold, v.Table.Epoch(), h.self.config.PeerWait, timing.MoveWait
	req.Checks = append(req.Checks, r.Check)
	if r.Check.Request.Durability == bucket.Sync {
		req.Timeout = timing.MaxAttempt // it may be queued behind takes that wait for their heir
	}
	m.Conn.Send(req)
	return func(ctx context.Context) bool {
		return h.forwarder.awaitSlowRequest(ctx, m, req, sent, m.IsHealthyPeer) && h.forwarder.onRefundResponse(m, req, sent)
	}
}

// onRefundResponse reports whether m's response completes the refund, and releases q. A redirect
// updates the routes.
func (f *forwarder) onRefundResponse(m *peers.Member, q *protocol.Request, sent bucket.Instant) bool {
	defer f.peers.ReleaseRequest(q)
	reply := f.peers.Classify(m, q)
	if reply == peers.NotHolder {
		f.onNotHolder(m.ID, q, "")
		return false
	}
	f.recordHealth(m, q, sent)
	if reply == peers.Gone {
		f.onExit(m.ID, q)
	}
	return reply != peers.Gone && reply != peers.NoResponse
}

// onRefunded records that g's current holder has confirmed the refund.
func (mc *multiCheck) onRefunded(g *group) {
	for _, i := range g.reqs {
		r := &mc.reqs[i]
		if r.Cost == 0 || r.Durability != bucket.Sync { // no replica records this attempt, so a new holder needs no refund
			continue
		}
		mc.checker.refunds.Confirm(mc.checker.self.now(),
			holds.Refund{Hold: g.hold, Check: protocol.Check{Partition: mc.partition(i), Request: *r}, Local: g.holds})
	}
}

func restoreLevel(d *bucket.Decision, r *bucket.Request) {
	d.Remaining = min(d.Remaining+r.Cost, r.Limit.Burst)
	switch {
	case d.Remaining == r.Limit.Burst:
		d.ResetAfter = 0
	case d.ResetAfter != bucket.Never:
		d.ResetAfter = max(0, d.ResetAfter-r.Limit.Refill(r.Cost))
	}
}

// restoreDecisions corrects the levels in the decisions after a rollback.
func (mc *multiCheck) restoreDecisions() {
	for i := range mc.groups {
		g := &mc.groups[i]
		for _, k := range g.reqs {
			d := &mc.decisions[k]
			switch g.state {
			case stateTaken:
				restoreLevel(d, &mc.reqs[k])
			case stateDenied:
			default: // no member decided on the request
				*d = bucket.Decision{Allowed: true}
			}
		}
	}
}
