package chaos

import (
	"slices"
	"time"

	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/internal/chaos/oracle"
)

// This file decides which rejections a fault excuses. An undecided rejection means that no holder
// responded in time. The tolerance covers tokens that are out on lease. With cold_start: empty, a
// lost bucket restarts without tokens. A budget is a sync quota on nodes with disks.

// A rejection, even a degraded or undecided one, is false if the ideal bucket of each key had the
// tokens plus the tolerance. Degraded rejections are exempt in four cases:
//
//   - The node had no quorum: it was frozen beyond fenceWait, or could not reach half of the
//     holders. After a kill-all, only nodes with their disks count.
//   - The deadline expired while a fault kept a holder or heir unresponsive: for at most
//     Plan.Detection if a quorum can replace it, or stepDownWait if it must step down.
//   - The request is sync, and a disk had been full for less than stepDownWait.
//   - The limit is a quota or has a ban, has no cold_start, and both copies of its bucket may have
//     been lost: on disks, or less than a minute ago.
//
// Faults may also remove tokens, which the checker charges to the ideal bucket:
//
//	tokens                              when
//	the burst, with cold_start: empty   all copies may be lost: the holder under durability none, or two nodes;
//	                                    never for a budget in a kill-all or lose-disk
//	one second's refill, if leased      a borrower is lost
//	the refill in transit               handoff or failover, which no shared clock can time
//	a request's cost                    no response, or rejected while the holder was unresponsive
//	a denied multi-limit check's cost   a node is lost before the refund is replicated
//
// A sliding window has no refill to lose. Instead, its tokens return later by the transit time.
const (
	fenceWait   = time.Second            // a longer stall may cost a node its quorum
	nodeWait    = 5 * time.Second        // how long a node waits for a holder without a deadline
	transitWait = 100 * time.Millisecond // longest bucket transfer, excluding network delay and late timers
)

// Reasons for exempting a rejection.
const (
	noQuorum      = "no majority"
	shortDeadline = "short deadline"
	fullDisk      = "full disk"
	unknownSpend  = "unknown spend"
)

func (h *History) convergedAt(f Fault) time.Duration {
	if f.Calm == 0 { // convergence was not observed
		return f.Over + h.Plan.Detection
	}
	return max(f.Over, f.Calm)
}

// isDuring reports whether s overlaps f or its effects.
func (h *History) isDuring(f Fault, s oracle.Span) bool {
	return s.To >= f.Began && s.From <= h.convergedAt(f)+f.Late
}

// isLoss reports whether f may have caused a failover.
func (f Fault) isLoss() bool {
	if f.Kind == Pause || f.Kind == Throttle {
		return f.longestStall()+f.Late > fenceWait
	}
	return !isGraceful(f.Kind) && f.Kind != Slow && f.Kind != FillDisk
}

// exemptionOf returns why q's rejection is exempt, or "".
func (h *History) exemptionOf(q *request) string {
	switch {
	case !q.degraded:
		return ""
	case h.lacksQuorum(h.Nodes[q.node], q.Span), h.isBeforeQuorum(q.Span):
		return noQuorum
	case h.awaitsDisk(q):
		return fullDisk
	case h.ranOutOfTime(q):
		return shortDeadline
	case slices.ContainsFunc(q.keys, func(key int32) bool { return h.awaitsCopies(key, q.Span) }):
		return unknownSpend
	}
	return ""
}

// awaitsCopies reports whether key's checks may be undecided during s, because a lost copy may return.
func (h *History) awaitsCopies(key int32, s oracle.Span) bool {
	if l := h.anyLimit(key); !l.isHard() || l.ColdStart != "" || l.Durability == "none" || l.OnLost == "allow" {
		return false
	}
	for i, f := range h.Faults {
		isAwaited := h.Plan.State || h.isDuring(f, s) || !isKill(f.Kind) && s.From <= f.Began+h.Plan.Detection+store.RecoveryWait
		if f.isLoss() && !isDiskFault(f.Kind) && s.To >= f.Began && isAwaited && h.mayLoseBothCopies(i, h.plannedKey(key)) {
			return true
		}
	}
	return false
}

// lacksQuorum reports whether node may have had no quorum at some point in s.
func (h *History) lacksQuorum(node string, s oracle.Span) bool {
	lost, voters := h.missingVoters(s)
	holders, leaving := either(len(lost) > 0, voters, 0), 0
	for _, f := range h.Faults {
		if !h.isDuring(f, s) || f.Kind == KillAll {
			continue
		}
		if f.Kind != Join { // joins do not restore a lost quorum
			holders = max(holders, f.Holders)
		}
		switch {
		case isGraceful(f.Kind) && f.Kind != Join:
			leaving += either(f.Kind == Deploy, f.Holders, 1)
		case !f.isLoss():
		case f.isNetworkFault():
			lost = append(lost, f.unreachableFrom(node)...)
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

// unreachableFrom returns the nodes across the network partition f from node.
func (f Fault) unreachableFrom(node string) []string {
	for i, side := range f.Apart {
		if slices.Contains(side, node) {
			return f.Apart[1-i]
		}
	}
	return nil
}

// ranOutOfTime reports whether a fault kept a node that q needed unresponsive until q's deadline.
func (h *History) ranOutOfTime(q *request) bool {
	waited := q.To - q.From
	for i, f := range h.Faults {
		deadline, silentUntil := h.Plan.Timeout, h.impairedUntil(i)
		switch {
		case isGraceful(f.Kind), f.Kind == Slow, f.Kind == FillDisk, !h.mayDelay(f, q):
			continue
		case f.Kind == Throttle && waited > f.longestStall()+deadlineGrace+f.Late:
			continue
		case isKill(f.Kind) || f.Side != nil:
			silentUntil = min(silentUntil, f.Down+h.Plan.Detection)
		default: // the node may time out before failover
			deadline = min(deadline, nodeWait)
		}
		slack := deadlineGrace + f.Late
		if waited >= deadline*4/5 && q.From >= f.Began-slack && q.To <= silentUntil+slack { // nodes respond slightly early
			return true
		}
	}
	return false
}

// mayDelay reports whether f may have affected q's entry node, holders or synchronous heirs.
func (h *History) mayDelay(f Fault, q *request) bool {
	return f.isNetworkFault() || f.Node == h.Nodes[q.node] || slices.ContainsFunc(q.keys, func(key int32) bool {
		return f.hits(h.plannedKey(key)) || h.anyLimit(key).durability() == "sync"
	})
}

// mayBeCharged reports whether q may have cost tokens despite its rejection.
func (h *History) mayBeCharged(q *request) bool {
	if q.degraded && (q.To-q.From >= h.Plan.PeerWait || h.exemptionOf(q) != "") {
		return true
	}
	return len(q.keys) > 1 && slices.ContainsFunc(h.Faults, func(f Fault) bool {
		return f.isLoss() && h.isDuring(f, oracle.Span{From: q.From, To: q.To + asyncReplication + h.Plan.Delay + f.Late})
	})
}

// chargedBy returns the latest time at which a request may be charged.
func (h *History) chargedBy(called time.Duration) time.Duration {
	under := oracle.Span{From: called, To: called + h.Plan.Timeout}
	last := under.To
	for _, f := range h.Faults {
		if h.isDuring(f, under) {
			last = max(last, h.convergedAt(f))
		}
	}
	return last + cooldown + h.Late
}

// toleranceOf returns how much refill time a key may lack because of leases, which sync disables.
func toleranceOf(l Limit) time.Duration {
	return either(l.durability() == "sync", 0, oracle.Tolerance(l.parsed))
}

// faultCharges returns the tokens that faults may have taken from a key's bucket.
func (h *History) faultCharges(key int32) (all []oracle.Charge) {
	l := h.anyLimit(key)
	for i, f := range h.Faults {
		if !f.isLoss() && !isGraceful(f.Kind) && f.Kind != FillDisk {
			continue // no bucket has moved
		}
		moves := either(f.Kind == Deploy, 2*f.Holders, 2)
		c := oracle.Charge{From: f.Began, To: h.convergedAt(f) + cooldown}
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

// longestUnread returns how long a bucket copy that matters during fault i may have been queued at
// a node frozen by another fault.
func (h *History) longestUnread(i int, l Limit) (longest time.Duration) {
	f := h.Faults[i]
	for k, o := range h.Faults {
		if k != i && o.Began <= h.convergedAt(f) && l.mayLackTokensAfter(max(0, f.Began-o.Over)) {
			longest = max(longest, o.longestStall())
		}
	}
	return longest
}

// mayLoseBucket reports whether the loss i may have made all copies of key's bucket unreachable.
func (h *History) mayLoseBucket(i int, key int32) bool {
	f := h.Faults[i]
	if h.Plan.mustSurvive(h.anyLimit(key), f) {
		return false
	}
	planned := h.plannedKey(key)
	return f.Kind == KillAll || h.anyLimit(key).Durability == "none" && f.hits(planned) || h.maySplitBrain(f) ||
		h.mayLoseBothCopies(i, planned)
}

// mayLoseBothCopies reports whether the loss i may have separated a quorum from both holder and heir.
func (h *History) mayLoseBothCopies(i, key int) bool {
	f := h.Faults[i]
	if fewer, _ := h.holdersPerSide(f); f.Kind == Missed || fewer > 1 && !h.isEvenSplit(f) && f.hits(key) {
		return true
	}
	for k, o := range h.Faults {
		if k != i && o.isLoss() && !h.keepsCopy(f, o) && o.Began <= h.convergedAt(f) && f.Began <= h.convergedAt(o)+cooldown {
			return true
		}
	}
	return false
}
