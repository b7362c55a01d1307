package chaos

import (
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/e2e/oracle"
)

// A fault allows additional tokens, beyond burst plus rate times the window, in each window that overlaps with it. The
// table shows how many, with B for the burst and r for the rate. A kill allows additional tokens only for the keys that the node
// held. If the holders are not known, the kill counts for all keys.
//
//	fault                 counts in windows that overlap     none      async                        sync    promise
//	(none), join, leave,  -                                  0         0                            0       1, 2
//	rolling restart, deploy
//	kill, restart (kill)  began to gone                      B         min(B, admitted in delta)    0       3
//	  within doubleLoss   began to gone                      B         B                            B       3
//	  of another kill,
//	  or of a pause
//	  that is not over
//	lose-disk             as a kill; always 0 for a budget                                                  3
//	kill-all              began to all are ready             B         B                            B       3
//	  of a budget                                                                                   0
//	pause <= quickPause   began to resumed + healWait        r * pause; 0 with on_lost deny                 4
//	throttle              began to over + healWait           r * all stalls; 0 with on_lost deny            4
//	slow                  the degraded answers' times        r * that time; 0 with on_lost deny             4
//	longer pause, cut,    began to healed + healWait         B         min(B, admitted until the    0       4
//	flap                                                               holder is fenced)
//	  of two holders,     began to healed + healWait         B         B                            B       4
//	  or near another
//	  loss; missed
//	fill-disk             -                                  0         0                            0       4
//	permitted split brain began to healed + mergeWait        min(B + r * that time, admitted in it)         4
//
// The reasons:
//
//   - A window that overlaps with no fault needs no additional tokens: at its beginning the bucket has at most its burst,
//     however much was forgotten before.
//   - With async, a kill may lose the admissions not yet replicated. The replication lag, delta, is 20 ms plus the delay of the
//     network. The judge counts all admissions that may have been decided in delta before the process was gone: r * delta,
//     and the burst spent in delta. If this machine's timers were late, the replica was late by as much.
//   - Only one node, the heir, has a replica. If the holder is lost and then the heir, before there was time for a new
//     replica, the bucket is lost, whatever its durability.
//   - With cold_start: empty, a lost bucket begins again without tokens, so its loss does not give a new burst.
//   - If a node is frozen for less than quickPause, the others do not notice, and it stays the holder. In the meantime the
//     others answer from their shares. These begin empty and together gain at most r; the node's own bucket gains the same r.
//   - A holder that is too busy to answer its peers in time has the same effect as a frozen one: the others answer from
//     their shares.
//   - A node that is cut off, or frozen for longer, is replaced. It decides until it is fenced, and its heir lacks those
//     admissions, unless they are sync. If the smaller side has two holders, they may be a key's holder and heir.
//   - The tokens that shares admit during an outage are additional: see shareSlacks.
//   - Both sides decide only in the cases that SplitBrain describes.
//   - Answers that on_lost: allow gave without the holder are unlimited by definition. They are not counted.
//   - A quota is a bucket with r = 0.
//   - So is a sliding limit, in windows shorter than its period. With sync and disks, it outlasts the faults that a budget does.
const (
	doubleLoss = 5 * time.Second
	quickPause = 1500 * time.Millisecond
)

// isKill reports whether a fault of the kind destroys the node's memory.
func isKill(kind string) bool {
	return strings.HasPrefix(kind, Kill) || kind == LoseDisk || strings.Contains(kind, "("+Kill+")")
}

// isGraceful reports whether clients must not notice a fault of the kind.
func isGraceful(kind string) bool {
	return kind == Join || kind == Leave || kind == Rolling || kind == Deploy || strings.Contains(kind, "("+Leave+")")
}

// promiseOf returns the number of the promise that a fault of the kind tests.
func promiseOf(kind string) int {
	switch {
	case isKill(kind):
		return 3
	case isGraceful(kind):
		return 2
	default:
		return 4
	}
}

// spanOf returns the time span of f. The fault applies to every window that overlaps with this span.
func (h *History) spanOf(f Fault) oracle.Span {
	switch promiseOf(f.Kind) {
	case 3:
		return oracle.Span{From: f.Began, To: either(f.Kind == KillAll, f.Over, f.Down)}
	case 4:
		if f.Kind == Slow {
			return oracle.Span{From: f.Began, To: f.Over}
		}
		return oracle.Span{From: f.Began, To: f.Over + h.healWaitOf(f)}
	default:
		return oracle.Span{From: f.Began, To: max(f.Over, f.Calm)}
	}
}

// slacks returns the additional tokens that the faults allow for a key, given its limit and its admissions. If key is
// negative, its holder is not known.
func (h *History) slacks(limit Limit, key int, admissions []oracle.Admission) []oracle.Slack {
	return append(h.lossSlacks(limit, key, admissions), h.splitBrainSlacks(limit, admissions)...)
}

// lossSlacks is like slacks, but permits no split brain.
func (h *History) lossSlacks(limit Limit, key int, admissions []oracle.Admission) []oracle.Slack {
	var all []oracle.Slack
	for i, f := range h.Faults {
		if h.Plan.outlasts(limit, f) {
			continue
		}
		span := h.spanOf(f)
		var tokens int64
		switch promiseOf(f.Kind) {
		case 3:
			if f.hits(key) {
				tokens = h.lostBy(f, f.Down, limit, admissions)
			}
			if f.Kind == KillAll || h.isBereft(i) && limit.ColdStart != "empty" {
				tokens = limit.parsed.Burst
			}
		case 4:
			tokens = h.splitBy(i, limit, key, admissions)
		}
		if tokens > 0 {
			all = append(all, oracle.Slack{From: span.From, To: span.To, Tokens: tokens})
		}
	}
	return all
}

// hits reports whether the fault may have affected key's holder.
func (f Fault) hits(key int) bool { return f.Hit == nil || key < 0 || f.Hit[key] }

// isBereft reports whether the heir may have been gone already when fault i killed the holder.
func (h *History) isBereft(i int) bool {
	f := h.Faults[i]
	return slices.ContainsFunc(h.Faults, func(o Fault) bool {
		if o.Node == f.Node && o.Began == f.Began || o.Began > f.Down || h.keepsCopy(f, o) {
			return false
		}
		return isKill(o.Kind) && f.Began-o.Down < doubleLoss || o.Kind == Pause && f.Began <= o.Over && f.Began-o.Began < doubleLoss
	})
}

// keepsCopy reports whether f and o are kills that came too close together for a failover, in a cluster that cannot decide
// until one of the two nodes is back with its disk.
func (h *History) keepsCopy(f, o Fault) bool {
	return f.Kind == Kill && o.Kind == Kill && (f.Began-o.Began).Abs() < fenceWait && max(f.Holders, o.Holders) <= 4 && h.hasFixedQuorum(f.Began)
}

// lostBy returns the additional tokens that are allowed because f took away a holder, which decided until the given time.
func (h *History) lostBy(f Fault, until time.Duration, l Limit, admissions []oracle.Admission) int64 {
	switch l.Durability {
	case "sync":
		return 0
	case "none":
		return either(l.ColdStart == "empty", 0, l.parsed.Burst)
	}
	delta := asyncReplication + h.Plan.Delay + f.Late
	return min(l.parsed.Burst, admittedDuring(admissions, oracle.Span{From: f.Began - delta, To: until}))
}

// admittedDuring returns the cost of the admissions that may have been decided in the span.
func admittedDuring(admissions []oracle.Admission, s oracle.Span) (cost int64) {
	for _, a := range admissions {
		if a.Returned >= s.From && a.Called <= s.To {
			cost += a.Cost
		}
	}
	return cost
}

// isShortStall reports whether f delayed a holder too briefly for a failover.
func (f Fault) isShortStall() bool {
	return f.Kind == Slow || (f.Kind == Throttle || f.Kind == Pause) && f.longestStall() <= quickPause
}

// splitBy returns the additional tokens that are allowed because of fault i, which ended no process.
func (h *History) splitBy(i int, l Limit, key int, admissions []oracle.Admission) int64 {
	f := h.Faults[i]
	switch {
	case f.Kind == FillDisk, f.isShortStall() && l.OnLost == "deny":
		return 0
	case f.isShortStall() && f.Kind == Throttle:
		return gained(l.parsed, f.stalled()+time.Duration(len(f.Stalls))*f.Late)
	case f.isShortStall():
		return min(l.parsed.Burst+gained(l.parsed, h.Plan.Detection), gained(l.parsed, f.Over-f.Began))
	case l.ColdStart != "empty" && h.mayLoseBothCopies(i, key):
		return l.parsed.Burst
	case !f.hits(key):
		return 0
	}
	silent := either(f.Kind == Pause || f.Kind == Cut && !f.Partial, f.Down, h.impairedUntil(i)) // the latest start of the holder's silence
	return h.lostBy(f, silent+failoverWait+f.Late, l, admissions)
}

// gained returns the tokens that a bucket of l gains in d, rounded up.
func gained(l bucket.Limit, d time.Duration) int64 {
	if l.Tokens == 0 {
		return 0
	}
	whole, part := int64(d/l.Per), int64(d%l.Per)
	return whole*l.Tokens + int64(float64(part)*float64(l.Tokens)/float64(l.Per)) + 1
}
