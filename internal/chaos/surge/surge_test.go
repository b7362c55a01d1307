package surge

import (
	"context"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// A surge test overloads an LLM gateway. Steady calls are the background load, Extra calls are the
// spike, and Plain ones use a route without budgets. A Finding says whether one guarantee held.

// healthy returns the history of a cluster that sheds an overload from 5s to 7s, and recovers just in time.
func healthy() *History {
	company, user := Budget{Limit: "company"}, Budget{"user", "u1"}
	h := &History{
		Load: Load{Rate: 1, Duration: 22 * time.Second, At: 5 * time.Second, For: 2 * time.Second, Overload: 3}, Capacity: 1,
		Billed: map[Budget]int64{company: 7, user: 7}, Balances: map[Budget]Balance{company: {Spent: 7}, user: {Spent: 7}},
		Calls: []Call{{Began: 17*time.Second - 1, Status: http.StatusServiceUnavailable, RetryAfter: true}},
	}
	for at := time.Duration(0); at < h.Load.Duration; at += time.Second {
		for kind := range kinds {
			h.Calls = append(h.Calls, Call{Kind: kind, Began: at, Status: http.StatusOK})
		}
	}
	return h
}

// Each planted bug breaks its own guarantee, and no other.
func TestVerifyFindsPlantedBugs(t *testing.T) {
	add := func(c Call) func(*History) { return func(h *History) { h.Calls = append(h.Calls, c) } }
	charge := func(owner string, b Balance) func(*History) {
		return func(h *History) { h.Balances[Budget{"user", owner}] = b }
	}
	for bug, c := range map[string]struct {
		plant  func(*History)
		broken string
	}{
		"none":                {func(*History) {}, ""},
		"stopped":             {func(h *History) { *h = History{Stopped: true} }, ""},
		"429":                 {add(Call{Kind: Extra, Status: 429}), "429"},
		"502":                 {add(Call{Status: 502}), "served or shed"},
		"no response":         {add(Call{}), "served or shed"},
		"bare 503":            {add(Call{Status: 503}), "Retry-After"},
		"plain route shed":    {add(Call{Kind: Plain, Status: 503, RetryAfter: true}), "plain route"},
		"late 503":            {func(h *History) { h.Calls[0].Began++ }, "normal again"},
		"still slow":          {add(Call{Began: 20 * time.Second, Status: 200, Latency: normalLatency + 1}), "normal again"},
		"calls skipped":       {func(h *History) { h.Load.Rate = 2 }, "normal again"},
		"half the capacity":   {func(h *History) { h.Capacity = 2 }, "throughput"},
		"no capacity":         {func(h *History) { h.Capacity = 0 }, "throughput"},
		"quorum lost":         {func(h *History) { h.Counters.QuorumLosses++ }, "quorum"},
		"settlement dropped":  {func(h *History) { h.Counters.DroppedSettlements++ }, "dropped"},
		"refund dropped":      {func(h *History) { h.Counters.DroppedRefunds++ }, "dropped"},
		"audit failed":        {func(h *History) { h.AuditErr = io.EOF }, "readable"},
		"undercharged":        {charge("u1", Balance{Spent: 6}), "bill"},
		"overcharged":         {charge("u1", Balance{Spent: 8}), "bill"},
		"still reserved":      {charge("u1", Balance{Spent: 7, Reserved: 1}), "bill"},
		"shed caller charged": {charge("u2", Balance{Spent: 1}), "bill"},
		"budgets lost":        {func(h *History) { h.Balances = nil }, "bill"},
		"nothing billed":      {func(h *History) { h.Billed, h.Balances = nil, nil }, "bill"},
	} {
		h := healthy()
		c.plant(h)
		broken := slices.DeleteFunc(h.Verify(), func(f Finding) bool { return f.Held })
		if len(broken) != min(1, len(c.broken)) || len(broken) == 1 && !strings.Contains(broken[0].Name, c.broken) {
			t.Errorf("%s: %+v are broken, expected %q", bug, broken, c.broken)
		}
	}
}

// The generator offers the planned load without waiting for responses, up to its bound.
func TestOfferedLoad(t *testing.T) {
	const latency = 2 * time.Second
	const capacity = 2 * probeClients / 5 // each client completes two calls in the probe
	for _, c := range []struct {
		load          Load
		sent, skipped int
	}{
		{Load{Burst: MaxExtra + 5}, MaxExtra, 5},
		{Load{Overload: 3, For: 4 * time.Second}, 3 * capacity * 4, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := generator{Load: c.load, began: time.Now(), send: func(_ context.Context, call *Call) error {
				time.Sleep(latency)
				call.Status, call.Latency = http.StatusOK, latency
				return nil
			}}
			g.Rate, g.Users, g.At, g.Duration = 2, 10, 6*time.Second, 12*time.Second
			h := g.run(t.Context())
			sent := h.count(func(c Call) bool { return c.Kind == Extra && c.Began >= g.At })
			steady := h.count(func(c Call) bool { return c.Kind == Steady })
			if sent != c.sent || int(h.Skipped) != c.skipped || steady != 24 {
				t.Errorf("%+v: %d sent, %d skipped, %d steady; expected %d, %d, 24", c.load, sent, h.Skipped, steady, c.sent, c.skipped)
			}
		})
	}
}
