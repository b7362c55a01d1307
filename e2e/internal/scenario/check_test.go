package scenario

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
)

// Each rule reports its violation, and each excuse ends where the manual says.
func TestCheck(t *testing.T) {
	quota := bucket.Request{Key: "quota", Limit: bucket.Limit{Burst: 10}, Cost: 1, Durability: bucket.Async, ColdStart: bucket.Full}
	plainQuota := bucket.Request{Key: "quota", Limit: quota.Limit, Cost: 1}
	syncQuota := quota
	syncQuota.Durability = bucket.Sync
	rate := bucket.Request{Key: "rate", Limit: bucket.Limit{Tokens: 1, Per: time.Second, Burst: 1}, Cost: 1}
	read := quota
	read.Cost = 0

	sale, slot := syncQuota, syncQuota
	sale.ID = "1"
	slot.Limit, slot.ID, slot.Reserve = bucket.Limit{Window: bucket.Concurrency, Burst: 1}, "1", time.Hour
	otherSlot := slot
	otherSlot.ID = "2"

	allowed := func(left int64) bucket.Decision { return bucket.Decision{Allowed: true, Remaining: left, Node: "b"} }
	denied, degraded, shared := bucket.Decision{}, bucket.Decision{Degraded: true}, bucket.Decision{Allowed: true, Degraded: true}
	call := func(fromMS, toMS int, r bucket.Request, d bucket.Decision) Call {
		s := span{time.Duration(fromMS) * time.Millisecond, time.Duration(toMS) * time.Millisecond}
		return Call{span: s, Began: s.from, Node: "a", Requests: []bucket.Request{r}, Decisions: bucket.Decisions{d}}
	}
	with := func(c Call, change func(*Call)) Call {
		change(&c)
		return c
	}
	// forgets spends at the given time, and finds the token again at 30 s.
	forgets := func(ms int, r bucket.Request) []Call {
		return []Call{call(ms, ms, r, allowed(9)), call(30_000, 30_000, r, allowed(9))}
	}
	// forgetsAt spends at b, and finds the token again at the given node and time.
	forgetsAt := func(spentMS int, r bucket.Request, node string, ms int) []Call {
		later := with(call(ms, ms, r, allowed(9)), func(c *Call) { c.Decisions[0].Node = node })
		return []Call{call(spentMS, spentMS, r, allowed(9)), later}
	}
	rejects := []Call{call(30_000, 30_000, quota, degraded)}
	waits := func(ms int) []Call { return []Call{call(10_000, 10_000+ms, quota, allowed(9))} }
	twice := func(first, second bucket.Decision) []Call {
		return []Call{call(11_000, 11_000, rate, first), call(11_900, 11_900, rate, second)}
	}
	hurried := []Call{with(call(10_000, 10_600, quota, degraded), func(c *Call) { c.Timeout = shortTimeout })}
	overcharged := []Call{call(10_000, 10_000, quota, allowed(9)), call(30_000, 30_000, read, allowed(8))}
	chargedTwice := []Call{
		with(call(10_000, 10_200, syncQuota, denied), func(c *Call) { c.Err, c.Decisions = errKilled, nil }),
		with(call(30_000, 30_000, read, allowed(8)), func(c *Call) { c.Node = "c" }),
	}
	unrefunded := []Call{
		with(call(10_000, 10_200, syncQuota, degraded), func(c *Call) {
			c.Node, c.Requests, c.Decisions = "d", append(c.Requests, rate), append(c.Decisions, degraded)
		}),
		call(40_000, 40_000, read, allowed(9)),
	}
	repeated := func(d bucket.Decision, left int64) []Call {
		repeat := with(call(6000, 6000, sale, d), func(c *Call) { c.IsRepeat = true })
		return []Call{call(5000, 5000, sale, allowed(9)), repeat, call(7000, 7000, read, allowed(left))}
	}
	afterShare := func(first bucket.Decision) []Call {
		r := rate
		r.ID, r.Durability = "1", bucket.Sync
		repeat := with(call(20_000, 20_000, r, denied), func(c *Call) { c.IsRepeat, c.Began = true, 11*time.Second })
		return []Call{call(11_000, 11_000, r, first), call(19_900, 19_900, rate, allowed(0)), repeat}
	}
	released := func(isKnown bool, d bucket.Decision) []Call {
		release := with(call(6000, 6000, slot, d), func(c *Call) { c.Decisions, c.IsSettlement, c.IsKnown = nil, true, isKnown })
		return []Call{call(5000, 5000, slot, allowed(0)), release, call(7000, 7000, otherSlot, d)}
	}
	retriedAt := func(ms int, err error, d bucket.Decision) []Call {
		calls := released(false, d)
		calls[1].Err = errKilled
		retry := with(call(ms, ms, slot, d), func(c *Call) { c.Decisions, c.IsSettlement, c.Err, c.Began = nil, true, err, 5*time.Second })
		return append(calls[:2], retry, call(ms+1000, ms+1000, otherSlot, d))
	}
	withoutSync := func(calls []Call) []Call {
		for i := range calls {
			calls[i].Requests[0].Durability = bucket.Async
		}
		return calls
	}
	afterBan := func(firstMS int, last bucket.Decision) []Call {
		r := bucket.Request{Key: "login", Limit: bucket.MustParseLimit("1/s ban 1d"), Cost: 1}
		return []Call{call(firstMS, firstMS, r, allowed(0)), call(5000, 5000, r, bucket.Decision{Banned: true}), call(30_000, 30_000, r, last)}
	}
	const fullStop = "; 13s exited a b c; 14s start a b"
	const (
		restarts   = "6s kill a; 7s start a; 8s admitted a; 8s replicated"
		sixHolders = "2s start d e f; 2s admitted d e f; 2s replicated;"
		waveEnds   = sixHolders + "8s stop d e f; 9s exited d e f;"
		recovers   = sixHolders + "10s kill b; 10s vanish b; 12s start b; 12.5s replicated;"
		quorumLags = "10s pause a c; 20s resume a c; 20.2s agreed; 20.2s replicated"
		hostFails  = "10s kill b; 10s vanish b; 15s start g"
	)
	rejectsUntil := func(ms int) []Call { return []Call{call(ms-5000, ms, quota, degraded)} }

	for name, tc := range map[string]struct {
		options, events string
		calls           []Call
		expected        Rule
	}{
		"rate kept":                 {"", "", twice(allowed(0), denied), ""},
		"ban holds":                 {"", "10s kill b", afterBan(4900, bucket.Decision{Banned: true}), ""},
		"ban lifts":                 {"", "10s kill b", afterBan(4900, allowed(0)), OverAdmission},
		"ban without cause":         {"", "", afterBan(3000, bucket.Decision{Banned: true}), FalseRejection},
		"default quota, a crash":    {"", "10s kill b", forgets(9999, plainQuota), ForgottenSpend},
		"default quota, both lost":  {"", "10s kill b c; 11s cold", forgets(5000, plainQuota), ""},
		"default quota, on disks":   {"state", "10s kill b c; 11s cold", forgets(5000, plainQuota), ForgottenSpend},
		"rate exceeded":             {"", "", twice(allowed(0), allowed(0)), OverAdmission},
		"share after a crash":       {"", "10s kill b", twice(allowed(0), shared), OverAdmission},
		"share in a partition":      {"", "5s partition a", twice(allowed(0), shared), ""},
		"shares exceed the limit":   {"", "5s partition a", twice(shared, shared), OverAdmission},
		"denied with tokens":        {"", "", []Call{call(5000, 5000, quota, denied)}, FalseRejection},
		"tokens lost":               {"", "", []Call{call(5000, 5000, read, allowed(9))}, Overcharge},
		"error":                     {"", "", []Call{with(rejects[0], func(c *Call) { c.Err = errors.New("broken") })}, FalseRejection},
		"ID charged once":           {"", "", repeated(allowed(9), 9), ""},
		"ID charged twice":          {"", "", repeated(allowed(8), 8), Overcharge},
		"ID of a cut-off share":     {"", "5s partition a", afterShare(shared), ""},
		"ID of a reconnected share": {"", "5s partition a; 11.1s heal a; 11.2s agreed; 11.2s replicated", afterShare(shared), FalseRejection},
		"ID of a holder":            {"", "5s partition a", afterShare(allowed(0)), FalseRejection},
		"ID denied later":           {"", "", repeated(denied, 9), FalseRejection},
		"slot reused":               {"", "", released(true, allowed(0)), ""},
		"slot not released":         {"", "", released(true, denied), FalseRejection},
		"reservation lost":          {"", "", released(false, allowed(0)), ForgottenSpend},
		"retry finds nothing":       {"", restarts, retriedAt(125_000, nil, allowed(0)), ForgottenSpend},
		"late retry finds nothing":  {"", restarts, retriedAt(126_000, nil, allowed(0)), ""},
		"retry after a cold start":  {"", restarts + "; 10s kill b c; 11s cold", retriedAt(12_000, nil, allowed(0)), ""},
		"late retry, slot in use":   {"", restarts, retriedAt(126_000, nil, denied), FalseRejection},
		"late retry without sync":   {"", restarts, withoutSync(retriedAt(126_000, nil, denied)), ""},
		"late retry fails too":      {"", restarts + "; 126s kill a", retriedAt(126_000, errKilled, denied), ""},
		"slot taken twice":          {"", "", slices.Delete(released(true, allowed(0)), 1, 2), OverAdmission},
		"hurried, holder fails":     {"", "10s kill b; 10s vanish b", hurried, ""},
		"hurried, other node fails": {"", "2s start d; 10s kill d; 10s vanish d", hurried, FalseRejection},
		"share, other node is slow": {"", "10s slow d", []Call{call(11_000, 11_000, quota, shared)}, FalseRejection},
		"overcharge, heir fails":    {"", "10s kill c", overcharged, ""},
		"node and holder crash":     {"", sixHolders + "10.1s kill b; 10.2s kill a", chargedTwice, ""},
		"node and another crash":    {"", sixHolders + "10.1s kill d; 10.2s kill a", chargedTwice, Overcharge},
		"overcharge, other fails":   {"", "10s kill d", overcharged, Overcharge},
		"refund outlasts a drain":   {"", "2s start d; 10s pause b c; 11s stop d; 22s exited d; 23s resume b c; 24s agreed", unrefunded, ""},
		"refund within a drain":     {"", "2s start d; 10s pause b c; 15s stop d; 23s resume b c; 24s exited d; 24s agreed", unrefunded, Overcharge},
		"refund after an outage":    {"", "2s start d; 10s pause b c; 23s resume b c; 24s agreed", unrefunded, Overcharge},
		"no final read":             {"", "40s restored", waits(0), Convergence},
		"stuck after the repairs":   {"state", "10s kill b c; 40s restored; 70s stuck", nil, Convergence},
		"degraded in the majority":  {"", "10s partition b", rejects, FalseRejection},
		"degraded in the minority":  {"", "10s partition a", rejects, ""},
		"degraded after healing":    {"", "10s partition a; 24s heal a; 25s agreed", rejects, FalseRejection},
		"most crash with state":     {"state", "10s kill b c", rejects, ""},
		"most crash without state":  {"", "10s kill b c", rejects, FalseRejection},
		"most hosts fail":           {"dns", "2s kill b c; 2s vanish b c", rejects, ""},
		"DNS drops the hosts":       {"dns", "10s kill b c; 10s vanish b c; 11s unlist b c; 41s stuck", nil, Convergence},
		"quorum after a joint stop": {"state", "10s stop a b; 11s stop c" + fullStop, rejects, FalseRejection},
		"quorum after a slow stop":  {"state", "10s stop a b; 12s stop c" + fullStop, rejects, ""},
		"forgotten in a leave":      {"", "10s stop b; 10s exited b", forgets(9990, quota), ForgottenSpend},
		"async before a crash":      {"", "10s kill b", forgets(9990, quota), ""},
		"async that the heir has":   {"", "10s slow b", forgets(8000, quota), ForgottenSpend},
		"async, other node crashes": {"", "10s kill d", forgets(9990, quota), ForgottenSpend},
		"async long before a crash": {"", "10s kill b", forgets(9970, quota), ForgottenSpend},
		"async, quorum replaces b":  {"", quorumLags, forgetsAt(10_500, quota, "c", 20_100), ""},
		"async, quorum keeps b":     {"", quorumLags, forgetsAt(10_500, quota, "b", 20_100), ForgottenSpend},
		"async, b hands off later":  {"", quorumLags, forgetsAt(10_500, quota, "c", 30_000), ForgottenSpend},
		"async before a pause":      {"", quorumLags, forgetsAt(5000, quota, "c", 20_100), ForgottenSpend},
		"sync, quorum replaces b":   {"", quorumLags, forgetsAt(10_500, syncQuota, "c", 20_100), ForgottenSpend},
		"sync before a crash":       {"", "10s kill b", forgets(9990, syncQuota), ForgottenSpend},
		"both copies crash":         {"", "10s kill b c; 11s cold", forgets(5000, syncQuota), ""},
		"loss without a mark":       {"", "10s kill b c", forgets(5000, syncQuota), ForgottenSpend},
		"mark although c survives":  {"", "10s kill b d; 11s cold", waits(0), UnjustifiedMark},
		"one disk returns":          {"state", "10s kill b c; 11s cold; 12s start b", forgets(5000, syncQuota), ForgottenSpend},
		"an empty disk returns":     {"state", "10s kill b c; 10s wipe b; 11s cold; 12s start b", forgets(5000, syncQuota), ""},
		"both copies pause":         {"", "10s pause b c; 11s cold", forgets(5000, syncQuota), ForgottenSpend},
		"async while both pause":    {"", "10s pause b c; 11s cold", forgets(5000, quota), ""},
		"async after both pause":    {"", "10s pause b c; 11s cold; 20s resume b c", forgets(5000, quota), ForgottenSpend},
		"spend after a cold start":  {"", "10s kill b c; 11s cold; 11s replicated", forgets(15_000, syncQuota), ForgottenSpend},
		"stuck":                     {"", "40s stuck", nil, Convergence},
		"stuck without a quorum":    {"state", "10s kill b c; 40s stuck", nil, ""},
		"node fails":                {"", "10s failed b", nil, Convergence},
		"late response":             {"", "", waits(5100), TimeBound},
		"failover":                  {"", "10s kill b", waits(500), ""},
		"late failover":             {"", "10s kill b", waits(600), TimeBound},
		"failover with state":       {"state", "10s kill b", waits(2000), ""},
		"late failover with state":  {"state", "10s kill b", waits(2100), TimeBound},
		"host failover":             {"", "10s kill b; 10s vanish b", waits(3000), ""},
		"late host failover":        {"", "10s kill b; 10s vanish b", waits(3100), TimeBound},
		"rejected in a wave":        {"auto=6", waveEnds + hostFails, rejectsUntil(23_000), ""},
		"rejected past its bound":   {"auto=6", waveEnds + hostFails, rejectsUntil(23_020), FalseRejection},
		"late failover in a wave":   {"auto=6", waveEnds + hostFails, []Call{call(22_000, 23_100, quota, allowed(9))}, TimeBound},
		"fails before a retry":      {"", recovers + "13.2s kill c; 13.2s vanish c", rejectsUntil(15_100), ""},
		"second repair is too late": {"", recovers + "13.2s kill c; 13.2s vanish c; 15.05s replicated", rejectsUntil(15_100), ""},
		"second repair is in time":  {"", recovers + "13.2s kill c; 13.2s vanish c; 14.95s replicated", rejectsUntil(15_100), FalseRejection},
		"fails after a retry":       {"", recovers + "13.4s kill c; 13.4s vanish c", rejectsUntil(15_100), FalseRejection},
		"another node fails next":   {"", recovers + "13.2s kill d; 13.2s vanish d", rejectsUntil(15_100), FalseRejection},
		"fails after the rejection": {"", recovers + "15.2s kill c; 15.2s vanish c", rejectsUntil(15_100), FalseRejection},
		"wave of two":               {"auto=6", sixHolders + "8s stop d e; 9s exited d e;" + hostFails, rejectsUntil(16_000), FalseRejection},
		"wave long ago":             {"auto=6", sixHolders + "5s stop d e f; 6s exited d e f;" + hostFails, rejectsUntil(16_000), FalseRejection},
		"wave of fixed holders":     {"", waveEnds + hostFails, rejectsUntil(16_000), FalseRejection},
		"crash in a wave":           {"auto=6", waveEnds + "10s kill b", rejectsUntil(16_000), FalseRejection},
		"late heal":                 {"", "10s partition b; 15s heal b; 21s agreed", nil, TimeBound},
		"late drain":                {"", "10s stop b; 35s overdue b", nil, TimeBound},
		"drain without a quorum":    {"", "10s partition b; 10s stop b; 35s overdue b", nil, ""},
	} {
		h := &History{
			Setup: mustParse(t, "cluster "+tc.options).Setup, Calls: tc.calls, Nodes: []string{"a", "b", "c", "d", "e", "f", "g"},
			Events: parseEvents(t, "0s start a b c; 1s admitted a b c; 1s replicated;"+tc.events),
		}
		placeAtBAndC(h)
		got := Check(h)
		if len(got) == 0 && tc.expected != "" || slices.ContainsFunc(got, func(v Violation) bool { return v.Rule != tc.expected }) {
			t.Errorf("%s: got %v, expected %q", name, got, tc.expected)
		}
	}
}

// A key that moves from b to c between 10 s and 30 s loses only the refill of its own message's delay.
func TestTransitBetweenHolders(t *testing.T) {
	for events, expected := range map[string]time.Duration{
		"10s pause c; 29s resume c":                           0,
		"10s slow a; 29s resume a":                            0,
		"2s slow c; 5s resume c":                              0,
		"10s slow c; 29s resume c":                            20 * time.Second,
		"10s pause c; 10s stop b; 22s resume c; 22s exited b": 2 * time.Second,
		"10s pause a; 10s stop b; 22s resume a; 22s exited b": 0,
		"10s pause c; 10s stop b; 21s resume c; 25s exited b": time.Second,
		"10s pause c; 10s stop a; 22s resume c; 22s exited a": 0,
		"10s pause c; 10s stop b; 19s resume c; 19s exited b": 0,
		"10s pause c; 17s stop b; 33s resume c; 33s exited b": 3 * time.Second,
	} {
		h := &History{Nodes: []string{"a", "b", "c"}, Events: parseEvents(t, "0s start a b c; 1s admitted a b c;"+events)}
		last, next := Placement{At: 10 * time.Second, Holders: h.setOf("b")}, Placement{At: 30 * time.Second, Holders: h.setOf("c")}
		if got := newModel(h).transitBetween(last, next); got != expected {
			t.Errorf("%s: got %v, expected %v", events, got, expected)
		}
	}
}

// placeAtBAndC adds a sample for each second, with the holder b and the heir c. Those after the
// event "cold" have a mark.
func placeAtBAndC(h *History) {
	var all []Placement
	for at := time.Duration(0); at < time.Minute; at += time.Second {
		isCold := slices.ContainsFunc(h.Events, func(e Event) bool { return e.Verb == "cold" && e.At <= at })
		all = append(all, Placement{At: at, Holders: h.setOf("b"), Copies: h.setOf("b") | h.setOf("c"), IsReplicated: at != 10*time.Second, IsCold: isCold})
	}
	h.Placements = map[string][]Placement{"quota": all, "rate": all}
}

// parseEvents reads entries of the form "TIME VERB NODES", separated by semicolons.
func parseEvents(t *testing.T, text string) (events []Event) {
	for entry := range strings.SplitSeq(strings.TrimSuffix(text, ";"), ";") {
		words := strings.Fields(entry)
		at, err := time.ParseDuration(words[0])
		if err != nil {
			t.Fatal(err)
		}
		if len(words) == 2 {
			words = append(words, "")
		}
		for _, node := range words[2:] {
			events = append(events, Event{At: at, Verb: Verb(words[1]), Node: node})
		}
	}
	return events
}
