package scenario

import (
	"errors"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

// This file has the exceptions to the guarantees. Each quotes docs/background/promises.md, or
// failures.md where the guarantees link to it.

// touches reports whether f hit the node that received c, or a holder, heir or next holder of one of
// its keys, between the start of f and the end of s. The manual says "other keys are unaffected".
func (m *model) touches(f *fault, c *Call, s span) bool {
	return f.node == c.Node || m.involves(c, f.node, span{f.from, s.to})
}

func (m *model) involves(c *Call, node string, s span) bool {
	return slices.ContainsFunc(c.Requests, func(r bucket.Request) bool { return m.keys[r.Key].involves(m.setOf(node), s) })
}

// isTouched reports whether a fault touched c during s: until the node was replaced, for as long as
// a key was assigned to it, and while it rejoined.
func (m *model) isTouched(c *Call, s span) bool {
	return slices.ContainsFunc(m.faults, func(f *fault) bool {
		if (span{f.from, f.repaired}).overlaps(s) && m.touches(f, c, s) {
			return true
		}
		active := f.span
		if !f.isFatal() {
			active = m.untilHealed(f.span)
		}
		return active.overlaps(s) && (f.node == c.Node || m.involves(c, f.node, s))
	})
}

// untilHealed extends s by the time "until each key has one holder", or until the cluster has been
// stable for a fence.
func (m *model) untilHealed(s span) span {
	if s.to < forever {
		s.to = min(s.to+healTime, m.next(s.to+1, is(replicated))+fenceTime)
	}
	return s
}

// lacksQuorum reports whether a node that matches may have lacked a quorum during s.
func (m *model) lacksQuorum(s span, matches func(node string) bool) bool {
	return slices.ContainsFunc(m.outages, func(o *outage) bool { return m.untilRecovered(o).overlaps(s) && matches(o.node) })
}

// untilRecovered is untilHealed for an outage. A fenced holder needs a reply from every member before
// it serves again, and a slow one "adds up to 10 s to these bounds".
func (m *model) untilRecovered(o *outage) span {
	s := o.span
	if s.to < forever && m.isSlow(span{s.to, s.to}) {
		s.to = min(s.to+maxFenceTime, m.next(s.to+1, is(replicated))-1)
	}
	return m.untilHealed(s)
}

func anyNode(string) bool { return true }

func only(node string) func(string) bool { return func(o string) bool { return o == node } }

// isDisturbed reports whether a fault touched c during s, or one of its nodes lacked a quorum. No
// other check is ever excused, except while both sides of a split brain decide.
func (m *model) isDisturbed(c *Call, s span) bool {
	return m.isTouched(c, s) || m.awaitsEvacuee(c, s) || slices.ContainsFunc(m.splitBrains, s.overlaps) ||
		m.lacksQuorum(s, func(node string) bool { return node == c.Node || m.involves(c, node, s) })
}

// An excuse permits a check to be rejected without its holder.
type excuse struct {
	name    string
	applies func(*Call) bool
}

func (m *model) rejectionExcuses() []excuse {
	whileDisturbed := func(applies func(*Call) bool) func(*Call) bool {
		return func(c *Call) bool { return applies(c) && m.isDisturbed(c, c.span) }
	}
	return []excuse{
		// "The minority uses on_lost." Guarantee 13 holds while "a quorum can replace" the holder.
		{"no quorum", func(c *Call) bool { return m.lacksQuorum(c.span, only(c.Node)) }},
		// "Both sides of a network partition can also decide", for 10 s after they reconnect.
		{"split brain", func(c *Call) bool { return slices.ContainsFunc(m.splitBrains, c.overlaps) }},
		{"evacuation", func(c *Call) bool { return m.awaitsEvacuee(c, c.span) }},
		{"unknown spend", m.awaitsUnknownSpend},
		// Guarantee 13 excludes "deadlines that expire while the holder is unresponsive". The default
		// wait outlasts the time bounds, which hold for one failure with normal fences.
		{"short deadline", whileDisturbed(func(c *Call) bool { return c.Timeout > 0 })},
		{"gateway failed too", whileDisturbed(func(c *Call) bool { return m.awaitsGateway(c.span) })},
		{"extended fence", whileDisturbed(func(c *Call) bool { return m.awaitsExtendedFence(c.span) })},
		{"second failure", m.missesRecovery},
		// A slow node can cost "latency, and undecided checks once that exceeds their deadline".
		{"slow node", whileDisturbed(func(c *Call) bool { return m.isSlow(c.span) })},
	}
}

func (m *model) mayBeRejected(c *Call) bool {
	return slices.ContainsFunc(m.rejectionExcuses(), func(e excuse) bool { return e.applies(c) })
}

// missesRecovery reports whether c waited through one failure, and another one touched it before its next
// retry was due. Retries are "up to 0.8 s apart", and both failovers together can outlast the default wait.
// The last retry leaves time for its response, so the second failover must end before that one.
func (m *model) missesRecovery(c *Call) bool {
	recovered, lastRetry := m.next(c.from, is(replicated)), c.to-2*peerWait
	return recovered < c.to && m.isDisturbed(c, span{c.from, c.from}) && slices.ContainsFunc(m.faults, func(f *fault) bool {
		return f.from >= recovered && f.from < min(recovered+maxBackoff, c.to) && f.repaired >= lastRetry && m.touches(f, c, c.span)
	})
}

// awaitsEvacuee reports whether a key of c was on a leaver that a stall kept from handing off. "Slow
// nodes can delay checks" during a leave, and "its keys are unavailable until they fail over".
func (m *model) awaitsEvacuee(c *Call, s span) bool {
	return slices.ContainsFunc(m.evacuations, func(o outage) bool { return m.untilHealed(o.span).overlaps(s) && m.involves(c, o.node, s) })
}

// awaitsUnknownSpend follows "Limits with sync or on_lost: deny follow on_lost instead, for at most
// a minute". With empty, and by default for copies on disks, requests are undecided while their spend
// is unknown.
func (m *model) awaitsUnknownSpend(c *Call) bool {
	return slices.ContainsFunc(c.Requests, func(r bucket.Request) bool {
		k := m.keys[r.Key]
		return isStrict(&k.Request) && slices.ContainsFunc(k.marks, func(mark *mark) bool {
			s := m.explain(mark).missing
			if k.ColdStart != bucket.Empty && !m.awaitsDisks(k) {
				s.to = min(s.to, mark.seenAt+recoveryWait)
			}
			return s.overlaps(c.span)
		}) && slices.ContainsFunc(k.during(c.span), func(p Placement) bool { return p.IsUnknown })
	})
}

// isStrict reports whether r waits for silent copies, instead of starting cold.
func isStrict(r *bucket.Request) bool {
	return r.Durability == bucket.Sync || r.OnLost == bucket.Deny || r.AwaitsCopies
}

// awaitsDisks reports whether k stays undecided until a copy returns. No script gives one up.
func (m *model) awaitsDisks(k *keyHistory) bool { return m.State && k.AwaitsCopies }

// awaitsGateway reports whether a gateway failed together with all holders. A new holder serves
// once every other gateway has reported to it or been declared dead.
func (m *model) awaitsGateway(s span) bool {
	open := filter(m.faults, func(f *fault) bool { return span{f.from, min(f.repaired, f.from+detectionTime)}.overlaps(s) })
	return slices.ContainsFunc(open, func(f *fault) bool { return f.isLast }) &&
		slices.ContainsFunc(open, func(f *fault) bool { return !f.isHolder })
}

func (m *model) isSlow(s span) bool {
	return slices.ContainsFunc(m.faults, func(f *fault) bool { return f.verb == Slow && m.untilHealed(f.span).overlaps(s) })
}

// awaitsFence reports whether f's failover waits out a fence. Only evidence of an exit, without
// state, ends the wait early.
func (m *model) awaitsFence(f *fault) bool { return f.verb != Slow && (f.verb != Kill || m.State) }

// isExtendedBySlowNode reports whether f's failover may wait for a fence that slow heartbeats have
// extended: "It shrinks again within 10 s".
func (m *model) isExtendedBySlowNode(f *fault) bool {
	return m.awaitsFence(f) && slices.ContainsFunc(m.faults, func(slow *fault) bool {
		return slow.verb == Slow && slow.extended(fenceShrinkTime).overlaps(span{f.from, f.from})
	})
}

// isExtendedByWave reports whether f's failover may wait for a fence that is extended "while three or
// more holders of the role auto hand off concurrently". Gossip reports the end of a wave as late as
// the failure of a leaver's host.
func (m *model) isExtendedByWave(f *fault) bool {
	return m.awaitsFence(f) && f.isHolder &&
		slices.ContainsFunc(m.waves, func(w span) bool { return w.extended(hostFailover).overlaps(span{f.from, f.from}) })
}

// awaitsExtendedFence reports whether such a failover is pending during s. After a wave, a wait that
// outlasts the failover's bound has no excuse.
func (m *model) awaitsExtendedFence(s span) bool {
	return slices.ContainsFunc(m.faults, func(f *fault) bool {
		isInTime := s.to <= f.from+hostFailover+maxFenceTime+m.transit()
		return span{f.from, f.repaired}.overlaps(s) && (m.isExtendedBySlowNode(f) || m.isExtendedByWave(f) && isInTime)
	})
}

// mayExceed reports whether a share's admission may come on top of the limit: "during a network
// partition", if a holder is disconnected and "keeps deciding", or if the admitting node fails, since
// "the next holder skips nodes that do not respond".
func (m *model) mayExceed(c *Call) bool {
	return slices.ContainsFunc(m.faults, func(f *fault) bool {
		return !f.isFatal() && f.extended(healTime).overlaps(c.span) ||
			f.node == c.Node && f.from >= c.from && f.from <= m.next(c.to, is(replicated))
	})
}

// mayCostExtra reports whether a check may take tokens besides those of its admission. mayCost
// decides that for one that was never admitted.
func (m *model) mayCostExtra(k *keyHistory, c keyCall, mayCost func(*keyHistory, *Call) bool) bool {
	switch {
	case k.isAdmitted[c.id()]: // "A retry consumes tokens from each share that it reaches."
		return m.mayForgetID(k, c.Call) || c.decision.Allowed && c.decision.Degraded
	case c.isAdmitted(): // "A request without an ID can be charged twice if the connection breaks, or the holder is replaced."
		return m.mayAwaitRefund(k, c.Call)
	}
	return mayCost(k, c.Call)
}

// extraCharges is the number of charges that mayCostExtra permits. A check whose node crashes may stay
// charged, and without an ID it may have been "charged twice" by then, if its holder has failed too.
func (m *model) extraCharges(c keyCall) int64 {
	hasFailed := func(f *fault) bool { return f.node != c.Node && f.overlaps(c.span) && m.touches(f, c.Call, c.span) }
	if errors.Is(c.Err, errKilled) && c.id() == "" && slices.ContainsFunc(m.faults, hasFailed) {
		return 2
	}
	return 1
}

// mayForgetID follows "IDs survive handoffs, and with sync also crashes and network partitions".
// They are lost with their buckets.
func (m *model) mayForgetID(k *keyHistory, c *Call) bool {
	// "Reservations from before the loss cannot be settled meanwhile."
	isLost := func(mark *mark) bool { return c.Began <= mark.seenAt && m.explain(mark).missing.overlaps(c.span) }
	if c.IsSettlement && slices.ContainsFunc(k.marks, isLost) {
		return true
	}
	return k.Durability != bucket.Sync && m.isDisturbed(c, c.attempts().extended(journalLag+m.transit())) ||
		slices.ContainsFunc(m.totalLosses(k), func(l loss) bool { return l.spent.overlaps(c.attempts()) && l.missing.overlaps(c.attempts()) })
}

// awaitsSharedID reports whether only shares have admitted the ID of c, on nodes that may not have
// delivered the charge yet. The holder "learns the ID only with the charge".
func (m *model) awaitsSharedID(k *keyHistory, c keyCall) bool {
	admitted := filter(k.checks, func(o keyCall) bool { return o.id() == c.id() && o.isAdmitted() })
	return !slices.ContainsFunc(admitted, func(o keyCall) bool { return o.isDecided() || !m.isDisturbed(o.Call, c.span) })
}

// mayAwaitRefund reports whether a fault may have delayed the outcome of c, which "sets its tokens
// aside until all its limits have decided".
func (m *model) mayAwaitRefund(_ *keyHistory, c *Call) bool {
	return m.isDisturbed(c, c.extended(journalLag+m.transit())) || m.awaitsUnknownSpend(c)
}

// maySkipWait reports whether k may have denied c for tokens that another check had set aside. Only "a request
// that lacks only those tokens waits for the outcome", so another of its limits must have denied it too.
func (m *model) maySkipWait(k *keyHistory, c keyCall) bool {
	denials := filter(c.Decisions, func(d bucket.Decision) bool { return !d.Allowed })
	return len(denials) > 1 && slices.ContainsFunc(k.checks, func(other keyCall) bool {
		return other.Call != c.Call && len(other.Requests) > 1 && other.overlaps(c.span)
	})
}

// mayStayCharged reports whether a check that was not admitted may keep its tokens for good.
func (m *model) mayStayCharged(k *keyHistory, c *Call) bool {
	// "If it has a single limit and no reservation, the holder may still charge it." "Without sync,
	// that can also happen if a holder crashes or is replaced during the check."
	isRefunded := (len(c.Requests) > 1 || reserves(k.Request)) && k.Durability == bucket.Sync
	// "A denied check may stay charged if the receiving node crashes, or is stalled or cut off from the
	// holder's quorum for 10 s."
	losesRefund := func(f *fault) bool {
		return f.node == c.Node && f.overlaps(c.extended(refundTime)) && (f.isFatal() || f.to-f.from >= refundTime)
	}
	return m.mayAwaitRefund(k, c) && (!isRefunded || slices.ContainsFunc(m.faults, losesRefund) || m.leavesWithoutQuorum(c))
}

// leavesWithoutQuorum reports whether the node that received c had no quorum for 10 s afterward, and
// was leaving for that long too. A node that stays would deliver the refund once there is a quorum.
func (m *model) leavesWithoutQuorum(c *Call) bool {
	stop := m.next(m.last(Start, c.Node, c.from), func(e Event) bool { return e.Verb == Stop && e.Node == c.Node })
	exit := m.next(stop, func(e Event) bool { return e.Verb == exited && e.Node == c.Node })
	return slices.ContainsFunc(m.outages, func(o *outage) bool {
		return o.node == c.Node && o.from <= c.to && min(m.untilHealed(o.span).to, exit)-max(c.to, stop) >= refundTime
	})
}

// mayUndoSettlement reports whether the reservation's charge may have been missing when it was settled.
// Otherwise "a settlement of the last two minutes keeps its refund", even if an older copy returns.
func mayUndoSettlement(c keyCall, settlement *Call) bool {
	return slices.ContainsFunc(c.losses, func(l loss) bool { return l.missing.from <= settlement.to })
}

// A loss is spend that the cluster may forget.
type loss struct {
	spent    span // when it was admitted
	missing  span // when responses may lack it
	isMarked bool // so cold_start applies
}

// totalLosses returns the periods in which a key may lack any earlier spend: those that the product
// has marked, and those that no node can know of.
func (m *model) totalLosses(k *keyHistory) (all []loss) {
	for _, s := range m.splitBrains {
		all = append(all, loss{spent: span{0, s.to}, missing: s})
	}
	for _, at := range m.resets { // "All nodes stop: everything resets."
		all = append(all, loss{spent: span{0, at}, missing: span{at, forever}})
	}
	if m.awaitsDisks(k) {
		return all
	}
	for _, mark := range k.marks {
		e := m.explain(mark)
		if isStrict(&k.Request) { // it waits for a copy that is only silent
			e.missing.from = max(mark.from, min(mark.from+recoveryWait, e.silentUntil))
		}
		if e.missing.from <= e.missing.to {
			all = append(all, loss{spent: span{0, mark.seenAt}, missing: e.missing, isMarked: true})
		}
	}
	return all
}

// An explanation is what became of the copies that a partition had before a mark.
type explanation struct {
	survivor    string        // a node that had a copy and did not fail, if any
	silentUntil time.Duration // when the last process with a copy ended, or forever
	missing     span          // when the mark excuses missing spend
}

// explain follows "A cold start, if a key's holder and heir are both silent" or crash: its spend is
// missing until "either node returns", and lost if neither can.
func (m *model) explain(mark *mark) (e explanation) {
	e.missing = mark.span
	for _, node := range filter(m.Nodes, func(node string) bool { return mark.before.Copies&m.setOf(node) != 0 }) {
		absence, ended, hasFailed := span{mark.before.At, mark.seenAt}, forever, false
		for _, f := range m.faults {
			if f.node != node || !f.extended(healTime).overlaps(absence) {
				continue
			}
			hasFailed, absence.to = true, max(absence.to, f.to+healTime)
			if f.isFatal() {
				ended = min(ended, f.from)
			}
			if f.isFatal() && (!m.State || f.isWiped) {
				absence.to = forever
			}
		}
		if !hasFailed {
			e.survivor = node
		}
		e.silentUntil, e.missing.to = max(e.silentUntil, ended), min(e.missing.to, max(absence.to, mark.seenAt+healTime))
	}
	return e
}

// lossesOf returns the losses that may include a charge. With async, a failed holder also loses
// "what the heir had not received". After a crash, that is at most 20 ms "plus the network delay".
func (m *model) lossesOf(k *keyHistory, c keyCall) []loss {
	all := filter(m.totalLosses(k), func(l loss) bool { return l.spent.overlaps(c.attempts()) })
	if k.Durability == bucket.Sync {
		return all
	}
	exposed, lag := span{c.Began, forever}, asyncLag+m.transit()
	later := k.during(span{c.to, forever})
	if i := slices.IndexFunc(later, func(p Placement) bool { return p.At > c.to && p.IsReplicated }); i >= 0 {
		exposed.to = later[i].At - 1
	}
	if m.State { // both may crash, and changes "are journaled within about 40 ms"
		lag = journalLag + m.transit()
		exposed.to = max(exposed.to, c.to+lag)
	}
	for _, f := range m.faults {
		isTooLate := f.from > c.to+lag && !m.isDisturbed(c.Call, span{c.Began, f.from - 1})
		if f.isFatal() && (f.from < c.Began || isTooLate) || !f.extended(m.transit()).overlaps(exposed) {
			continue
		}
		// A share or an earlier attempt may have been charged at any holder.
		if f.node == c.decision.Node || (c.decision.Degraded || c.IsRetry) && m.touches(f, c.Call, span{c.Began, max(f.from, c.to)}) {
			all = append(all, loss{spent: c.span, missing: span{max(f.from, c.Began), forever}})
		}
	}
	for _, o := range m.outages {
		if o.node == c.decision.Node && o.overlaps(exposed) && m.isReplacedAfter(k, o) {
			all = append(all, loss{spent: c.span, missing: span{o.to, forever}})
		}
	}
	return all
}

// isReplacedAfter reports whether another node decided for k when the quorum returned. A holder
// whose quorum was paused was "cut off" from it, and loses "its unreplicated usage" if it "is replaced".
func (m *model) isReplacedAfter(k *keyHistory, o *outage) bool {
	return slices.ContainsFunc(k.checks, func(c keyCall) bool {
		return c.isDecided() && c.decision.Node != o.node && c.to >= o.to && c.to <= m.untilHealed(o.span).to
	})
}
