package chaos

import (
	"slices"
	"time"

	"github.com/noriahq/noria/e2e/oracle"
)

// A refusal is wrong if the ideal bucket of each of its keys had the tokens and the tolerance. Degraded and undecided
// refusals are judged like all others. Three kinds of degraded refusals are outside the promise:
//
//   - The asked node had no majority: it was frozen for longer than fenceWait, or faults kept it from half of the nodes
//     that hold keys. After a kill-all, only nodes that have their disks count.
//   - The caller's deadline came while a fault kept a holder or an heir silent. A node that a majority can replace counts
//     as silent for Plan.Detection at most, and one that must step down for stepDownWait.
//   - The request is sync, and a node with a full disk had not had stepDownWait to step down.
//
// Faults may also take tokens from a bucket. The judge charges these to the ideal bucket:
//
//	tokens                                      when
//	the burst, with cold_start: empty           all copies may be lost: the holder under durability none, or two nodes at once;
//	                                            never for a budget in a kill-all or a lose-disk
//	the refill of a second, if they are lent    a node is lost, and with it a lease
//	the refill while the bucket is on its way   it moves, or its heir takes over; nodes share no clock to measure that time
//	the cost of a request                       it has no answer, or was refused while a holder that got it was silent
//	the cost of a denied check of several       a node is lost before the refund is replicated
//
// A sliding window has no refill to lose. Instead, the tokens that it lacks on its way return later by that time.
const (
	fenceWait   = time.Second            // a node that stands still for longer may find that it has lost its majority
	nodeWait    = 5 * time.Second        // for this time a node waits for a holder if the caller has no deadline
	transitWait = 100 * time.Millisecond // the longest way of a bucket to another node, without delay and late timers
)

// Reasons why a refusal is outside the promise.
const (
	noMajority    = "no majority"
	shortDeadline = "short deadline"
	fullDisk      = "full disk"
)

// calmAt returns when the effects of f were over.
func (h *History) calmAt(f Fault) time.Duration {
	if f.Calm == 0 { // not known, or the nodes did not agree in time
		return f.Over + h.Plan.Detection
	}
	return max(f.Over, f.Calm)
}

// isDuring reports whether f was under way, or had effects, at some moment of the span.
func (h *History) isDuring(f Fault, s oracle.Span) bool {
	return s.To >= f.Began && s.From <= h.calmAt(f)+f.Late
}

// isLoss reports whether the fleet may have had to replace a node because of f.
func (f Fault) isLoss() bool {
	if f.Kind == Pause || f.Kind == Throttle {
		return f.longestStall()+f.Late > fenceWait
	}
	return !isGraceful(f.Kind) && f.Kind != Slow && f.Kind != FillDisk
}

// excuseOf returns the reason why the refusal of q is outside the promise, or "" if it is inside.
func (h *History) excuseOf(q *request) string {
	switch {
	case !q.degraded:
		return ""
	case h.lacksMajority(h.Nodes[q.asked], q.Span), h.isBeforeMajority(q.Span):
		return noMajority
	case h.awaitsDisk(q):
		return fullDisk
	case h.ranOutOfTime(q):
		return shortDeadline
	}
	return ""
}

// lacksMajority reports whether faults may have left a node without a majority at some moment of the span.
func (h *History) lacksMajority(node string, s oracle.Span) bool {
	lost, voters := h.missingVoters(s)
	holders, leaving := either(len(lost) > 0, voters, 0), 0
	for _, f := range h.Faults {
		if !h.isDuring(f, s) || f.Kind == KillAll {
			continue
		}
		if f.Kind != Join { // nodes that join give no majority to a fleet that has lost it
			holders = max(holders, f.Holders)
		}
		switch {
		case isGraceful(f.Kind) && f.Kind != Join:
			leaving += either(f.Kind == Deploy, f.Holders, 1)
		case !f.isLoss():
		case f.isCut():
			lost = append(lost, f.cutOffFrom(node)...)
		case f.Kind == Missed, f.Node == node && !isKill(f.Kind):
			return true
		default:
			lost = append(lost, f.Node)
		}
	}
	slices.Sort(lost)
	lost = slices.DeleteFunc(slices.Compact(lost), h.Plan.isGateway)
	return len(lost) > 0 && 2*len(lost) >= holders-leaving
}

// cutOffFrom returns the nodes that the cut f separated from the given node.
func (f Fault) cutOffFrom(node string) []string {
	for i, side := range f.Apart {
		if slices.Contains(side, node) {
			return f.Apart[1-i]
		}
	}
	return nil
}

// ranOutOfTime reports whether q waited until its deadline, and a fault kept a node that it needed silent all that time.
func (h *History) ranOutOfTime(q *request) bool {
	waited := q.To - q.From
	for i, f := range h.Faults {
		deadline, silentUntil := h.Plan.Timeout, h.impairedUntil(i)
		switch {
		case isGraceful(f.Kind), f.Kind == Slow, f.Kind == FillDisk, !h.mayDelay(f, q):
			continue
		case f.Kind == Throttle && waited > f.longestStall()+overrun+f.Late:
			continue
		case isKill(f.Kind) || f.Side != nil:
			silentUntil = min(silentUntil, f.Down+h.Plan.Detection)
		default: // the node's own wait may end before a majority replaces the silent node
			deadline = min(deadline, nodeWait)
		}
		slack := overrun + f.Late
		if waited >= deadline*4/5 && q.From >= f.Began-slack && q.To <= silentUntil+slack { // nodes answer a little early
			return true
		}
	}
	return false
}

// mayDelay reports whether f may have affected the node that got q, a holder of its keys, or an heir that it waits for.
func (h *History) mayDelay(f Fault, q *request) bool {
	return f.isCut() || f.Node == h.Nodes[q.asked] || slices.ContainsFunc(q.keys, func(key int32) bool {
		return f.hits(h.plannedKey(key)) || h.anyLimit(key).Durability == "sync"
	})
}

// mayBeCharged reports whether the refused request q may have cost tokens all the same.
func (h *History) mayBeCharged(q *request) bool {
	if q.degraded && (q.To-q.From >= h.Plan.PeerWait || h.excuseOf(q) != "") {
		return true
	}
	return len(q.keys) > 1 && slices.ContainsFunc(h.Faults, func(f Fault) bool {
		return f.isLoss() && h.isDuring(f, oracle.Span{From: q.From, To: q.To + asyncReplication + h.Plan.Delay + f.Late})
	})
}

// chargedBy returns the latest time at which a node may charge for a request that began at the given time.
func (h *History) chargedBy(called time.Duration) time.Duration {
	under := oracle.Span{From: called, To: called + h.Plan.Timeout}
	last := under.To
	for _, f := range h.Faults {
		if h.isDuring(f, under) {
			last = max(last, h.calmAt(f))
		}
	}
	return last + afterglow + h.Late
}

// toleranceOf returns the time whose refill a key of l may lack. Under sync no tokens are lent.
func toleranceOf(l Limit) time.Duration {
	return either(l.Durability == "sync", 0, oracle.Tolerance(l.parsed))
}

// faultCharges returns the tokens that faults may have taken from a key's bucket.
func (h *History) faultCharges(key int32) (all []oracle.Charge) {
	l := h.anyLimit(key)
	for i, f := range h.Faults {
		if !f.isLoss() && !isGraceful(f.Kind) && f.Kind != FillDisk {
			continue // no bucket has moved
		}
		moves := either(f.Kind == Deploy, 2*f.Holders, 2)
		c := oracle.Charge{From: f.Began, To: h.calmAt(f) + afterglow}
		c.Refill = time.Duration(moves)*(transitWait+h.Plan.Delay+f.Late) + h.longestUnread(i, l)
		if f.Kind == KillAll {
			c.Refill += f.Over - f.Began
		}
		if f.isLoss() {
			c.Refill += toleranceOf(l)
			if l.ColdStart == "empty" && h.mayLoseBucket(i, key) {
				c.Cost = l.parsed.Burst
			}
		}
		all = append(all, c)
		if f.Kind == FillDisk || f.Partial || f.Rule.PeerOnly { // buckets move again when the step-down ends, after its backoff
			all = append(all, oracle.Charge{From: f.Over, To: max(f.Over, h.Took), Refill: transitWait + h.Plan.Delay + h.Late})
		}
	}
	return all
}

// longestUnread returns how long a copy of a bucket of l may have waited at a node that another fault had frozen, if
// that copy still matters during fault i.
func (h *History) longestUnread(i int, l Limit) (longest time.Duration) {
	f := h.Faults[i]
	for k, o := range h.Faults {
		if k != i && o.Began <= h.calmAt(f) && l.mayOweAfter(max(0, f.Began-o.Over)) {
			longest = max(longest, o.longestStall())
		}
	}
	return longest
}

// mayLoseBucket reports whether all copies of a key's bucket may have been out of reach during fault i, which is a loss.
func (h *History) mayLoseBucket(i int, key int32) bool {
	f := h.Faults[i]
	if h.Plan.outlasts(h.anyLimit(key), f) {
		return false
	}
	planned := h.plannedKey(key)
	return f.Kind == KillAll || h.anyLimit(key).Durability == "none" && f.hits(planned) || h.maySplitBrain(f) || h.mayLoseBothCopies(i, planned)
}

// mayLoseBothCopies reports whether a quorum may have reached neither a key's holder nor its heir during fault i, which is a loss.
func (h *History) mayLoseBothCopies(i, key int) bool {
	f := h.Faults[i]
	if fewer, _ := h.holdersApart(f); f.Kind == Missed || fewer > 1 && !h.isEvenSplit(f) && f.hits(key) {
		return true
	}
	for k, o := range h.Faults {
		if k != i && o.isLoss() && !h.keepsCopy(f, o) && o.Began <= h.calmAt(f) && f.Began <= h.calmAt(o)+afterglow {
			return true
		}
	}
	return false
}
