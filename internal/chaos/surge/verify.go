package surge

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/internal/chaos/loadgen"
	"github.com/noriahq/noria/internal/money"
)

// A Kind is a part of the load.
type Kind uint8

// The kinds of calls.
const (
	Steady Kind = iota // streamed calls throughout the run
	Extra              // the burst, or the capacity probe and the overload
	Plain              // requests to a route without budgets
	kinds
)

// normalLatency is the longest wait for response headers in normal service.
const normalLatency = time.Second

// A Call is one request and its result.
type Call struct {
	Began      time.Duration // since the start of the run
	Latency    time.Duration // until the response headers
	Status     int           // 0 without a complete response
	Kind       Kind
	RetryAfter bool // the response has that header

	user   int
	stream time.Duration
}

// A Balance is what the cluster has charged to a budget, in billionths of a dollar.
type Balance struct{ Spent, Reserved int64 }

// A History is the record of a run.
type History struct {
	Load     Load
	Stopped  bool   // the run ended early
	Calls    []Call // sorted by Began
	Skipped  int64  // calls that were not sent because too many were in flight
	Errors   loadgen.Kinds
	Capacity int // Extra calls per second in the probe; 0 with a burst

	Billed   map[Budget]int64
	Balances map[Budget]Balance
	Counters Counters
	AuditErr error // why Balances or Counters are not valid
}

// A Finding is the verdict on one guarantee.
type Finding struct {
	Name, Bound, Seen string
	Held              bool
}

// Verify returns a finding for each guarantee. For a stopped run, it checks only the responses.
func (h *History) Verify() []Finding {
	isCall := func(c Call) bool { return c.Kind != Plain }
	all := []Finding{
		h.forbid("no funded caller gets 429", "rejected", isCall, func(c Call) bool { return c.Status == http.StatusTooManyRequests }),
		h.forbid("every call is served or shed", "failed", isCall, func(c Call) bool {
			return c.Status != http.StatusOK && c.Status != http.StatusServiceUnavailable && c.Status != http.StatusTooManyRequests
		}),
		h.forbid("every 503 has Retry-After", "without it",
			func(c Call) bool { return c.Status == http.StatusServiceUnavailable }, func(c Call) bool { return !c.RetryAfter }),
		h.forbid("the plain route keeps working",
			"failed", func(c Call) bool { return c.Kind == Plain }, func(c Call) bool { return c.Status != http.StatusOK }),
	}
	if h.Stopped {
		return all
	}
	all = append(all, h.verifyRecovery())
	if h.Load.Overload > 0 {
		all = append(all, h.verifyThroughput())
	}
	if h.AuditErr != nil {
		return append(all, Finding{"budgets and metrics are readable", "no error", h.AuditErr.Error(), false})
	}
	c := h.Counters
	return append(all,
		Finding{"no node loses its quorum", "0 times", fmt.Sprintf("%d times", c.QuorumLosses), c.QuorumLosses == 0},
		Finding{
			"no settlement is dropped", "0 dropped", fmt.Sprintf("%d settlements, %d refunds",
				c.DroppedSettlements, c.DroppedRefunds), c.DroppedSettlements+c.DroppedRefunds == 0,
		},
		h.verifyBill())
}

func (h *History) count(match func(Call) bool) (n int) {
	for _, c := range h.Calls {
		if match(c) {
			n++
		}
	}
	return n
}

// forbid requires that no selected call is wrong.
func (h *History) forbid(name, what string, selected, wrong func(Call) bool) Finding {
	n := h.count(func(c Call) bool { return selected(c) && wrong(c) })
	return Finding{name, "0 " + what, fmt.Sprintf("%d of %d", n, h.count(selected)), n == 0}
}

// verifyRecovery requires that every call from RecoveryTime after the surge on is served promptly.
// At least nine tenths of the planned calls must have been sent, because a skipped call proves
// nothing.
func (h *History) verifyRecovery() Finding {
	end, took := h.Load.At+h.Load.For, time.Duration(0)
	for _, c := range h.Calls {
		if c.Status != http.StatusOK || c.Latency > normalLatency {
			took = max(took, c.Began-end)
		}
	}
	served := h.count(func(c Call) bool { return c.Kind == Steady && c.Began >= end+RecoveryTime && c.Status == http.StatusOK })
	planned := int(float64(h.Load.Rate) * (h.Load.Duration - end - RecoveryTime).Seconds())
	seen := fmt.Sprintf("last slow or unserved call at +%.1fs; %d of %d served after +%v", took.Seconds(), served, planned, RecoveryTime)
	return Finding{"service is normal again", fmt.Sprint("within ", RecoveryTime), seen, took < RecoveryTime && 10*served >= 9*planned}
}

// throughput returns how many Extra calls per second were served in a period.
func (h *History) throughput(from, period time.Duration) int {
	return int(float64(h.count(func(c Call) bool {
		at := c.Began + c.Latency
		return c.Kind == Extra && c.Status == http.StatusOK && at >= from && at < from+period
	})) / period.Seconds())
}

// verifyThroughput compares the throughput during the overload with the capacity.
func (h *History) verifyThroughput() Finding {
	served, capacity := h.throughput(h.Load.At, h.Load.For), max(h.Capacity, 1)
	offered := float64(h.count(func(c Call) bool { return c.Kind == Extra && c.Began >= h.Load.At })) / h.Load.For.Seconds()
	seen := fmt.Sprintf("%d/s, %d%% of %d/s; offered %.0f/s, %.1f times the capacity",
		served, 100*served/capacity, h.Capacity, offered, offered/float64(capacity))
	return Finding{"throughput under overload", "above 50% of capacity", seen, h.Capacity > 0 && 2*served > h.Capacity}
}

// verifyBill requires that there is a bill, and that every budget equals it.
func (h *History) verifyBill() Finding {
	wrong, total := h.wrongBudgets(), h.Billed[Budget{Limit: "company"}]
	seen := fmt.Sprintf("%d of %d; billed $%s", len(wrong), len(h.Balances), money.Format(total))
	if len(wrong) > 0 {
		seen = fmt.Sprintf("%d of %d; %s", len(wrong), len(h.Balances), slices.Min(wrong))
	}
	return Finding{"budgets equal the bill", "0 differ", seen, len(wrong) == 0 && total > 0}
}

// wrongBudgets describes the budgets that differ from the bill or still have reservations.
func (h *History) wrongBudgets() (wrong []string) {
	all := map[Budget]Balance{}
	for b := range h.Billed {
		all[b] = Balance{}
	}
	maps.Copy(all, h.Balances)
	for b, got := range all {
		if got != (Balance{Spent: h.Billed[b]}) {
			wrong = append(wrong, fmt.Sprintf("%s: billed $%s, spent $%s, reserved $%s",
				strings.TrimSpace(b.Limit+" "+b.Owner), money.Format(h.Billed[b]), money.Format(got.Spent), money.Format(got.Reserved)))
		}
	}
	return wrong
}
