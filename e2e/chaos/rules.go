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
//	longer pause, cut,    began to healed + healWait         B + r * detection                              4
//	flap, missed
//	  pause, of a quota                                      tokens left when it began, and the cost of a kill;
//	                                                         0 if another node was the holder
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
//   - A node that is cut off, or frozen for longer, is replaced. It continues to decide until it notices, which allows a
//     second burst and the refill until then. There may be two holders until healWait after the heal.
//   - Answers that on_lost: allow gave without the holder are unlimited by definition. They are not counted.
//   - Degraded answers between a kill-all and the return of a majority are not counted either.
//   - A quota is a bucket with r = 0.
const (
	replicaEvery = 20 * time.Millisecond
	doubleLoss   = 5 * time.Second
	quickPause   = 1500 * time.Millisecond
	healWait     = 5 * time.Second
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
func spanOf(f Fault) oracle.Span {
	switch promiseOf(f.Kind) {
	case 3:
		return oracle.Span{From: f.Began, To: either(f.Kind == KillAll, f.Over, f.Down)}
	case 4:
		if f.Kind == Slow {
			return oracle.Span{From: f.Began, To: f.Over}
		}
		return oracle.Span{From: f.Began, To: f.Over + healWait}
	default:
		return oracle.Span{From: f.Began, To: max(f.Over, f.Calm)}
	}
}

// slacks returns the additional tokens that the faults allow for a key, given its limit and its admissions. If key is
// negative, its holder is not known.
func (h *History) slacks(limit Limit, key int, admissions []oracle.Admission) []oracle.Slack {
	var all []oracle.Slack
	for i, f := range h.Faults {
		if h.Plan.outlasts(limit, f) {
			continue
		}
		span := spanOf(f)
		var tokens int64
		switch promiseOf(f.Kind) {
		case 3:
			if f.hits(key) {
				tokens = h.lostBy(f, limit, admissions)
			}
			if f.Kind == KillAll || h.isBereft(i) && limit.ColdStart != "empty" {
				tokens = limit.parsed.Burst
			}
		case 4:
			tokens = h.splitBy(f, limit, key, admissions)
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
		if o.Node == f.Node && o.Began == f.Began || o.Began > f.Down {
			return false
		}
		return isKill(o.Kind) && f.Began-o.Down < doubleLoss || o.Kind == Pause && f.Began <= o.Over && f.Began-o.Began < doubleLoss
	})
}

// lostBy returns the additional tokens that are allowed because f killed the holder.
func (h *History) lostBy(f Fault, l Limit, admissions []oracle.Admission) int64 {
	switch l.Durability {
	case "sync":
		return 0
	case "none":
		return either(l.ColdStart == "empty", 0, l.parsed.Burst)
	}
	delta := replicaEvery + h.Plan.Delay + f.Late
	var recent int64
	for _, a := range admissions {
		if a.Returned >= f.Began-delta && a.Called <= f.Down {
			recent += a.Cost
		}
	}
	return min(l.parsed.Burst, recent)
}

// splitBy returns the additional tokens that are allowed because of f, which is a cut or a pause.
func (h *History) splitBy(f Fault, l Limit, key int, admissions []oracle.Admission) int64 {
	all := l.parsed.Burst + gained(l.parsed, h.Plan.Detection)
	if f.Kind == Throttle && f.longestStall() <= quickPause {
		return either(l.OnLost == "deny", 0, gained(l.parsed, f.stalled()+time.Duration(len(f.Stalls))*f.Late))
	}
	if long := f.Over - f.Began; f.Kind == Slow || f.Kind == Pause && long <= quickPause {
		if l.OnLost == "deny" {
			return 0
		}
		return min(all, gained(l.parsed, long))
	}
	if f.Kind != Pause || l.parsed.Tokens > 0 {
		return all
	}
	if !f.hits(key) {
		return 0
	}
	if len(h.renewals(l)) > 0 {
		return all // the admissions before the pause may belong to another window
	}
	left := l.parsed.Burst
	for _, a := range admissions {
		if a.Returned < f.Began {
			left -= a.Cost
		}
	}
	return min(all, max(0, left)+h.lostBy(f, l, admissions))
}

// gained returns the tokens that a bucket of l gains in d, rounded up.
func gained(l bucket.Limit, d time.Duration) int64 {
	if l.Tokens == 0 {
		return 0
	}
	whole, part := int64(d/l.Per), int64(d%l.Per)
	return whole*l.Tokens + int64(float64(part)*float64(l.Tokens)/float64(l.Per)) + 1
}
