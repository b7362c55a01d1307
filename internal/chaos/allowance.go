package chaos

import (
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/chaos/oracle"
)

// This file computes how far each fault may let a key exceed its limit. In the table, none, async
// and sync are durability levels, and guarantees are numbered as in the manual. A budget is a sync
// quota on nodes with disks. cold_start says how a lost bucket restarts, and on_lost how to respond
// without the holder. Fault.Hit marks the keys that the affected node held.

// A fault allows extra tokens (slack), beyond B + r*t, in each window that overlaps it. B is the
// burst and r the rate. A kill counts only for the node's keys, or for all if those are unknown.
//
//	fault                    span                             none   async                       sync   guarantee
//	none, join, leave,       -                                0      0                           0      1, 2
//	rolling restart, deploy
//	kill, restart (kill)     start to exit                    B      min(B, admitted in delta)   0      3
//	  in doubleLossWindow    start to exit                    B      B                           B      3
//	  of another kill or
//	  an ongoing pause
//	lose-disk                as a kill; 0 for a budget                                                  3
//	kill-all                 start to all ready               B      B                           B      3
//	  of a budget                                                                                0
//	pause <= quickPause      start to end + healWait          r * pause; 0 with on_lost deny            4
//	throttle                 start to end + healWait          r * all stalls; 0 with on_lost deny       4
//	slow                     while responses are degraded     r * span; 0 with on_lost deny             4
//	longer pause, flap,      start to end + healWait          B      min(B, admitted until       0      4
//	network partition                                                the holder is fenced)
//	  of two holders, or     start to end + healWait          B      B                           B      4
//	  near another loss;
//	  false failure detection
//	fill-disk                -                                0      0                           0      4
//	permitted split brain    start to end + mergeWait         min(B + r * span, admitted in it)         4
//
// The reasons:
//
//   - A fault-free window starts with at most B tokens, whatever was lost earlier.
//   - With async, a kill loses what was admitted within the replication lag, delta: 20 ms plus
//     network delay and timer lateness.
//   - Only the heir has a replica. Losing both nodes before re-replication loses the bucket,
//     whatever its durability.
//   - With cold_start: empty, a lost bucket gets no new burst.
//   - A holder that is overloaded, or frozen for less than quickPause, is not replaced. The others
//     decide from shares (local fractions of the limit), which start empty and together refill at r
//     at most, in addition to its bucket.
//   - A holder that is partitioned or frozen for longer is replaced. It decides until it is fenced,
//     and its heir misses those admissions unless they are sync. A minority of two may contain
//     both.
//   - Admissions by shares during an outage are additional: see shareSlacks.
//   - Both sides decide only as SplitBrain describes.
//   - Degraded admissions under on_lost: allow are unlimited, and not counted.
//   - A quota has r = 0. So does a sliding limit within its period; with sync and disks, it
//     survives the same faults as a budget.
const (
	doubleLossWindow = 5 * time.Second
	quickPause       = 1500 * time.Millisecond
)

// isKill reports whether a fault of the kind destroys the node's memory.
func isKill(kind string) bool {
	return strings.HasPrefix(kind, Kill) || kind == LoseDisk || strings.Contains(kind, "("+Kill+")")
}

// isGraceful reports whether clients must not notice a fault of the kind.
func isGraceful(kind string) bool {
	return kind == Join || kind == Leave || kind == Rolling || kind == Deploy || strings.Contains(kind, "("+Leave+")")
}

// guaranteeOf returns the number of the guarantee that a fault of the kind tests.
func guaranteeOf(kind string) int {
	switch {
	case isKill(kind):
		return 3
	case isGraceful(kind):
		return 2
	default:
		return 4
	}
}

// spanOf returns the span in the table above.
func (h *History) spanOf(f Fault) oracle.Span {
	switch guaranteeOf(f.Kind) {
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

// slacks returns the extra tokens that faults allow a key. A negative key has an unknown holder.
func (h *History) slacks(limit Limit, key int, admissions []oracle.Admission) []oracle.Slack {
	return append(h.lossSlacks(limit, key, admissions), h.splitBrainSlacks(limit, admissions)...)
}

// lossSlacks is like slacks, but permits no split brain.
func (h *History) lossSlacks(limit Limit, key int, admissions []oracle.Admission) []oracle.Slack {
	var all []oracle.Slack
	for i, f := range h.Faults {
		if h.Plan.mustSurvive(limit, f) {
			continue
		}
		span := h.spanOf(f)
		var tokens int64
		switch guaranteeOf(f.Kind) {
		case 3:
			if f.hits(key) {
				tokens = h.lostBy(f, f.Down, limit, admissions)
			}
			if f.Kind == KillAll || h.heirMayBeDown(i) && limit.ColdStart != "empty" {
				tokens = limit.parsed.Burst
			}
		case 4:
			tokens = h.stallSlack(i, limit, key, admissions)
		}
		if tokens > 0 {
			all = append(all, oracle.Slack{From: span.From, To: span.To, Tokens: tokens})
		}
	}
	return all
}

// hits reports whether the fault may have affected key's holder.
func (f Fault) hits(key int) bool { return f.Hit == nil || key < 0 || f.Hit[key] }

// heirMayBeDown reports whether the heir may have been gone when fault i killed the holder.
func (h *History) heirMayBeDown(i int) bool {
	f := h.Faults[i]
	return slices.ContainsFunc(h.Faults, func(o Fault) bool {
		if o.Node == f.Node && o.Began == f.Began || o.Began > f.Down || h.keepsCopy(f, o) {
			return false
		}
		return isKill(o.Kind) && f.Began-o.Down < doubleLossWindow ||
			o.Kind == Pause && f.Began <= o.Over && f.Began-o.Began < doubleLossWindow
	})
}

// keepsCopy reports whether f and o are kills that came too close together for a failover, in a
// cluster that cannot decide until one of the two nodes is back with its disk.
func (h *History) keepsCopy(f, o Fault) bool {
	return f.Kind == Kill && o.Kind == Kill && (f.Began-o.Began).Abs() < fenceWait && max(f.Holders, o.Holders) <= 4 &&
		h.hasFixedQuorum(f.Began)
}

// lostBy returns the slack for losing a holder that decided until the given time.
func (h *History) lostBy(f Fault, until time.Duration, l Limit, admissions []oracle.Admission) int64 {
	switch l.durability() {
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

// stallSlack returns the slack for fault i, which killed no process.
func (h *History) stallSlack(i int, l Limit, key int, admissions []oracle.Admission) int64 {
	f := h.Faults[i]
	switch {
	case f.Kind == FillDisk, f.isShortStall() && l.OnLost == "deny":
		return 0
	case f.isShortStall() && f.Kind == Throttle:
		return refill(l.parsed, f.totalStall()+time.Duration(len(f.Stalls))*f.Late)
	case f.isShortStall():
		return min(l.parsed.Burst+refill(l.parsed, h.Plan.Detection), refill(l.parsed, f.Over-f.Began))
	case l.ColdStart != "empty" && h.mayLoseBothCopies(i, key):
		return l.parsed.Burst
	case !f.hits(key):
		return 0
	}
	silent := either(f.Kind == Pause || f.Kind == Cut && !f.Partial, f.Down, h.impairedUntil(i)) // the latest start of the holder's silence
	return h.lostBy(f, silent+failoverWait+f.Late, l, admissions)
}

// refill returns the tokens that l gains in d, rounded up.
func refill(l bucket.Limit, d time.Duration) int64 {
	if l.Tokens == 0 {
		return 0
	}
	whole, part := int64(d/l.Per), int64(d%l.Per)
	return whole*l.Tokens + int64(float64(part)*float64(l.Tokens)/float64(l.Per)) + 1
}
