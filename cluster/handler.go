package cluster

import (
	"context"
	"errors"
	"fmt"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/holds"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/ring"
)

// Hello implements Handler: it refuses nodes that do not fit this cluster.
func (n *Node) Hello(h Hello) error {
	mine := n.self.hello()
	switch {
	case !protocol.HaveCommonVersion(h, mine):
		return fmt.Errorf("%w: %s uses protocol %s, %s uses %s", ErrMismatch, h.ID, protocol.Versions(h), mine.ID, protocol.Versions(mine))
	case h.Label != mine.Label:
		return fmt.Errorf("%w: %s belongs to cluster %q, %s to %q", ErrMismatch, h.ID, h.Label, mine.ID, mine.Label)
	case h.Ring != mine.Ring:
		return fmt.Errorf("%w: %s has the ring %q, %s has %q", ErrMismatch, h.ID, h.Ring, mine.ID, mine.Ring)
	}
	return nil
}

// Answer implements Handler: it decides on the asks of another node. It reads the clock once for all of them.
func (n *Node) Answer(from ring.Member, asks []Ask) {
	defer n.catchAnswers(asks)
	now := n.self.now()
	v := n.peers.View()
	if len(asks) > 1 && v != nil {
		n.holder.prefetch(asks)
	}
	var awaited []int
	mustCommit := false
	for i := range asks {
		a := &asks[i]
		switch {
		case a.Op == OpTell:
			a.Answer = Answer{}
			isAwaited, isMoved := n.driver.OnTell(from, a)
			if mustCommit = mustCommit || isAwaited || isMoved; isAwaited && n.journal.IsEnabled() {
				awaited = append(awaited, i)
			}
		case a.Op == OpReport:
			a.Answer = Answer{}
			n.onReport(a)
		case a.Op == protocol.OpLedger:
			a.Answer = Answer{}
			n.ledger.Answer(from, a)
		case a.Op == protocol.OpSchedule:
			a.Answer = answerSchedule(n.scheduler, from, a.Body)
		case v == nil:
			a.Answer = Answer{Status: NotHolder}
		default:
			n.holder.answerAsk(now, v, from, a)
		}
	}
	if mustCommit {
		n.commitTells(asks, awaited)
	}
	if v != nil {
		n.checker.counts.peers.AddCount(countTakes(asks))
		n.holder.replicateAnswers(asks)
	}
}

// prefetch starts to load the routes that the given asks need. With many keys, waiting for these one by one takes
// longer than deciding.
func (h *holder) prefetch(asks []Ask) {
	for i := range asks {
		if checks := asks[i].Checks; len(checks) > 0 && int(checks[0].Partition) < h.driver.Partitions() {
			h.driver.Holds(checks[0].Partition) // in a short loop these loads overlap
		}
	}
}

// countTakes returns how many checks of the given asks this node has decided, by outcome.
func countTakes(asks []Ask) (c telemetry.Count) {
	for i := range asks {
		a := &asks[i]
		if a.Op != OpTake || a.Answer.Status != Decided || a.Answer.Ticket != 0 && !isAllAllowed(a.Checks) {
			continue
		}
		for k := range a.Checks {
			if a.Checks[k].Decision.Allowed {
				c.Allowed++
			} else {
				c.Denied++
			}
		}
	}
	return c
}

// replicateAnswers is replicateAll for asks of other nodes. It stops early enough for the answers to reach them in time.
func (h *holder) replicateAnswers(asks []Ask) {
	type settled struct {
		ask     *Ask
		outcome *bucket.Decision
	}
	var all []replica
	var settlements []settled
	for i := range asks {
		a := &asks[i]
		if a.Answer.Status != Decided {
			continue
		}
		if a.Op == OpRefund {
			all = h.addRefunded(all, a.Checks)
		}
		isTaken := a.Op != OpTake || isAllAllowed(a.Checks)
		for k := range a.Checks {
			c := &a.Checks[k]
			switch a.Op {
			case OpTake, OpGive, OpDrain:
				if (isTaken || c.Decision.BanBegan) && needsReplica(a.Op, &c.Request, &c.Decision) {
					all = append(all, replica{part: c.Partition, op: a.Op, req: &c.Request, d: &c.Decision, end: h.replicaDeadline(a)})
				}
			case OpCharge, OpBlock:
				if isSyncCost(&c.Request) || a.Op == OpBlock && c.Request.Durability == bucket.Sync {
					outcome := new(bucket.Decision)
					all = append(all, replica{part: c.Partition, op: a.Op, req: &c.Request, d: outcome, end: h.replicaDeadline(a)})
					settlements = append(settlements, settled{a, outcome})
				}
			case OpSettle:
				s := settlementOf(c)
				var outcome *bucket.Decision
				if all, outcome = h.addSettled(all, c.Partition, &s, h.replicaDeadline(a)); outcome != nil {
					settlements = append(settlements, settled{a, outcome})
				}
			default:
			}
		}
	}
	if len(all) > 0 {
		h.replicateAll(context.Background(), all)
	}
	for _, s := range settlements {
		if s.outcome.Degraded { // the asker repeats the settlements, the cost or the block, here or at the next holder
			s.ask.Answer.Status = NotHolder
		}
	}
}

// isAllAllowed reports whether the decisions on all the given checks allow them.
func isAllAllowed(checks []Check) bool {
	for i := range checks {
		if !checks[i].Decision.Allowed {
			return false
		}
	}
	return true
}

// replicaDeadline returns until when the answer to the given ask may wait for replicas.
func (h *holder) replicaDeadline(a *Ask) bucket.Instant {
	return h.self.now() + bucket.Instant(min(timing.MaxAttempt, a.Wait-min(a.Wait/8, timing.MoveWait/2)))
}

// settlementOf returns the settlement that c, a check of an OpSettle, stands for.
func settlementOf(c *Check) bucket.Settlement {
	r := &c.Request
	return bucket.Settlement{Key: r.Key, ID: r.ID, Cost: r.Cost, Renew: r.Reserve, Outcome: c.Outcome}
}

// answerAsk decides on an ask from another node.
func (h *holder) answerAsk(now bucket.Instant, v *peers.View, from ring.Member, a *Ask) {
	a.Answer = Answer{Epoch: v.Table.Epoch()}
	if reason := h.checkAsk(a); reason != "" {
		a.Answer.Status, a.Answer.Reason, a.Answer.Flaw = Invalid, reason, FlawOther
		return
	}
	if a.Op == OpForget {
		for i := range a.Checks {
			h.onForget(a.Checks[i].Request.Key, a.Checks[i].BlockFor)
		}
		a.Answer.Status, a.Answer.Holder = Decided, h.self.name
		return
	}
	if a.Op == OpInquire {
		if a.Answer.Status, a.Answer.Holder = Decided, h.self.name; h.refunds.MayRefund(a.Checks[0].Request.Key, a.Hold) {
			a.Answer.Held = 1
		}
		return
	}
	if a.Op == OpCollect {
		h.onCollect(from, a)
		return
	}
	if p, ok := h.firstNotHeld(now, a); ok {
		a.Answer.Status = NotHolder
		if a.Answer.Holder, a.Answer.Term = h.driver.Route(p); a.Answer.Holder == h.self.name && !h.driver.Decides(now) {
			a.Answer.Holder = ""
		}
		return
	}
	_, a.Answer.Term = h.driver.Route(a.Checks[0].Partition)
	switch err := h.doOperation(now, from, a); {
	case err == nil:
		a.Answer.Status, a.Answer.Holder = Decided, h.self.name
	case errors.Is(err, bucket.ErrMoved): // the members are changing, and the next holder will be known soon
		a.Answer.Status = NotHolder
	default:
		a.Answer.Status, a.Answer.Reason, a.Answer.Flaw = Invalid, err.Error(), protocol.FlawOf(err)
	}
}

// doOperation carries out the ask's operation. This node must hold the ask's partitions.
func (h *holder) doOperation(now bucket.Instant, from ring.Member, a *Ask) error {
	switch a.Op {
	case OpTake:
		return h.onTake(now, holds.ID{From: from, Number: a.Hold}, a)
	case OpRefund:
		return h.onRefund(now, holds.ID{From: from, Number: a.Hold}, a)
	case OpReset:
		return eachCheck(a, func(c *Check) error {
			_, err := h.resetHere(c.Partition, c.Request.Key)
			return err
		})
	case OpBlock:
		return eachCheck(a, func(c *Check) error { return h.store.Block(now, int(c.Partition), &c.Request, c.BlockFor) })
	case OpLend:
		return h.onLend(now, from, a)
	case OpSettle:
		return eachCheck(a, func(c *Check) (err error) {
			s := settlementOf(c)
			var dropped <-chan struct{}
			c.Settled, dropped, err = h.settleHere(now, c.Partition, &s)
			a.Answer.Denying = a.Answer.Denying || dropped != nil
			return err
		})
	case OpCharge:
		return eachCheck(a, func(c *Check) error { return h.chargeHere(now, c.Partition, &c.Request) })
	case OpGive, OpDrain:
		if len(a.Checks) != 1 {
			return fmt.Errorf("a refund or drain requires exactly one check, not %d", len(a.Checks))
		}
		return eachCheck(a, func(c *Check) (err error) {
			var dropped <-chan struct{}
			c.Decision, dropped, err = h.giveOrDrain(now, a.Op, c.Partition, &c.Request)
			a.Answer.Denying = dropped != nil
			return err
		})
	default:
		return fmt.Errorf("unknown operation %d", a.Op)
	}
}

// eachCheck calls the given function for each check of the ask, and stops at the first error.
func eachCheck(a *Ask, do func(c *Check) error) error {
	for i := range a.Checks {
		if err := do(&a.Checks[i]); err != nil {
			return err
		}
	}
	return nil
}

// checkAsk describes what is wrong with the number of the ask's checks or with their partitions. It returns "" if they are valid.
// The store checks the requests themselves.
func (h *holder) checkAsk(a *Ask) string {
	if len(a.Checks) == 0 || len(a.Checks) > MaxChecks {
		return fmt.Sprintf("%d checks, expected 1 to %d", len(a.Checks), MaxChecks)
	}
	for i := range a.Checks {
		c := &a.Checks[i]
		if int(c.Partition) >= h.driver.Partitions() {
			return fmt.Sprintf("partition %d, expected 0 to %d", c.Partition, h.driver.Partitions()-1)
		}
	}
	return ""
}

// firstNotHeld returns the first of the ask's partitions on which this node may not decide, and whether there is one.
func (h *holder) firstNotHeld(now bucket.Instant, a *Ask) (ring.Partition, bool) {
	decides := h.driver.Decides(now)
	for i := range a.Checks {
		if c := &a.Checks[i]; !decides || !h.driver.Holds(c.Partition) && !h.mayAnswerEarly(now, a.Op, c) {
			h.driver.Await(c.Partition)
			return c.Partition, true
		}
	}
	return 0, false
}

// mayAnswerEarly reports whether this node holds c's partition, and need not wait for the charges of shares to carry out op.
func (h *holder) mayAnswerEarly(now bucket.Instant, op Op, c *Check) bool {
	switch op {
	case OpCharge:
		return h.driver.IsHolder(c.Partition)
	case OpTake, OpRefund:
		return h.fallback.mayTake(now, c.Partition, &c.Request.Limit)
	default:
		h.driver.ResolveDoubt(c.Partition)
		return false
	}
}
