package cluster

import (
	"context"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/holds"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/ring"
)

// giveBack gives back the tokens that groups took, or may have taken. It waits for the holders to confirm that, unless they are
// late. Without a confirmation, holds.Refunds retries later at the member that then holds the partition.
func (j *jointCheck) giveBack(ctx context.Context) {
	type sentRefund struct {
		g   *group
		ask *Ask
	}
	var replicas []replica
	sent := make([]sentRefund, 0, len(j.groups))
	for i := range j.groups {
		switch g := &j.groups[i]; {
		case g.state == stateAsked:
			j.abandon(g)
		case g.hold == 0:
		case g.ask != nil:
			sent = append(sent, sentRefund{g, j.sendRefund(g)})
		case j.checker.holder.refundHere(j.checker.self.now(), holds.ID{From: j.checker.self.name, Number: g.hold}, j.appendChecks(nil, g), g.holds):
			if j.onRefunded(g); j.checker.journal.IsEnabled() {
				replicas = j.checker.holder.addRefunded(replicas, j.appendChecks(nil, g))
			}
		default:
			j.refundLater(g)
		}
	}
	j.restoreDecisions()
	j.returnToLeases()
	if len(replicas) > 0 {
		j.checker.holder.replicateAll(ctx, replicas)
	}
	for _, r := range sent {
		if awaitAsk(ctx, r.ask) != nil {
			j.refundLater(r.g) // the holder may have given the tokens back, but this is not known
			continue
		}
		if j.checker.peers.Classify(r.g.m, r.ask) == peers.Decided {
			j.onRefunded(r.g)
		} else {
			j.refundLater(r.g)
		}
		j.checker.peers.ReleaseAsk(r.ask)
	}
	for i := range j.groups {
		j.closeHold(&j.groups[i])
	}
}

// abandon stops waiting for the answer to g's ask, which its member may still carry out. Tokens under a hold then get a refund.
func (j *jointCheck) abandon(g *group) {
	g.endTrace(Decided, ErrPeerSilent)
	j.refundLater(g)
	j.closeHold(g)
	g.state, g.ask, g.isFinished, j.needsHolds = stateOpen, nil, false, true
}

// sendRefund asks the holder of g to give the tokens back.
func (j *jointCheck) sendRefund(g *group) *Ask {
	a := j.checker.peers.NewAsk(OpRefund)
	j.checker.asker.setWaits(a, j.checker.self.now(), &search{until: j.search.until})
	a.Hold, a.Epoch = g.hold, j.v.Table.Epoch()
	a.Checks = j.appendChecks(a.Checks, g)
	g.m.Conn.Ask(a)
	return a
}

// refundLater makes this node ask again, in the background, until the tokens under g's hold are given back.
func (j *jointCheck) refundLater(g *group) {
	if g.hold == 0 {
		return
	}
	j.hasRefunds = true
	for _, check := range j.appendChecks(nil, g) {
		if check.Request.Cost > 0 {
			j.checker.refunds.Add(j.checker.self.now(), holds.Refund{Hold: g.hold, Check: check, Local: g.holds})
		}
		if check.Request.Cost > 0 && check.Request.ID == "" && j.retakeUntil == 0 { // a holder recognizes a repeated ID
			j.retakeUntil = max(g.sent, j.began) + bucket.Instant(timing.RetakeFor)
		}
	}
}

// sendQueuedRefund implements holds.Config.SendRefund.
func (h *holder) sendQueuedRefund(to ring.Member, r *holds.Refund) (await func(context.Context) bool) {
	v := h.peers.View()
	if v == nil || to == h.self.name || v.Member(to) == nil {
		return func(context.Context) bool {
			now := h.self.now()
			return to == h.self.name && h.driver.Decides(now) && h.refundHere(now, holds.ID{From: to, Number: r.Hold}, []Check{r.Check}, r.Local)
		}
	}
	a, m, sent := h.peers.NewAsk(OpRefund), v.Member(to), h.self.now()
	a.Hold, a.Epoch, a.Wait, a.Most = r.Hold, v.Table.Epoch(), h.self.config.PeerWait, timing.MoveWait
	if a.Checks = append(a.Checks, r.Check); r.Check.Request.Durability == bucket.Sync {
		a.Patience = timing.MaxAttempt // it may be queued behind takes that wait for their heir
	}
	m.Conn.Ask(a)
	return func(ctx context.Context) bool {
		return h.asker.awaitSlowAsk(ctx, m, a, sent, m.IsHealthyPeer) && h.asker.onRefundAnswer(m, a, sent)
	}
}

// onRefundAnswer reports whether m's answer completes the refund, and releases q. If m is not the holder, it records the holder
// that m names.
func (a *asker) onRefundAnswer(m *peers.Member, q *Ask, sent bucket.Instant) bool {
	defer a.peers.ReleaseAsk(q)
	reply := a.peers.Classify(m, q)
	if reply == peers.NotHolder {
		a.onNotHolder(m.ID, q, "")
		return false
	}
	if a.recordHealth(m, q, sent); reply == peers.Gone {
		a.onExit(m.ID, q)
	}
	return reply != peers.Gone && reply != peers.Unanswered
}

// onRefunded records that the present holder of g has given the tokens back.
func (j *jointCheck) onRefunded(g *group) {
	for _, i := range g.reqs {
		r := &j.reqs[i]
		if r.Cost == 0 || r.Durability != bucket.Sync { // no replica records this attempt, so the refund needs no review
			continue
		}
		j.checker.refunds.Confirm(j.checker.self.now(), holds.Refund{Hold: g.hold, Check: Check{Partition: j.partition(i), Request: *r}, Local: g.holds})
	}
}

// restoreLevel corrects the level in d, the decision that allowed r, because r's cost was given back.
func restoreLevel(d *bucket.Decision, r *bucket.Request) {
	d.Remaining = min(d.Remaining+r.Cost, r.Limit.Burst)
	switch {
	case d.Remaining == r.Limit.Burst:
		d.ResetAfter = 0
	case d.ResetAfter != bucket.Never:
		d.ResetAfter = max(0, d.ResetAfter-r.Limit.Refill(r.Cost))
	}
}

// restoreDecisions corrects the levels in the decisions after all tokens were given back.
func (j *jointCheck) restoreDecisions() {
	for i := range j.groups {
		g := &j.groups[i]
		for _, k := range g.reqs {
			d := &j.decisions[k]
			switch g.state {
			case stateTaken:
				restoreLevel(d, &j.reqs[k])
			case stateDenied:
			default: // no member decided on the request
				*d = bucket.Decision{Allowed: true}
			}
		}
	}
}
