package callers_test

import (
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/policy"
)

// A caller's ID determines its keys under calls, rate and logins, but not under models.
const outagePolicy = `
identities: {header: {id: X-User}, anonymous: deny}
trusted_proxies: [127.0.0.0/8]
limits:
  calls: {key: identity.id, limit: quota 500 per month}
  models: {key: [identity.id, model], limit: quota 500 per month}
  rate: {key: identity.id, limit: 10/d}
  logins: {key: identity.id, limit: 10/d ban 1h}
routes: {chat: {kind: openai, upstreams: ['http://up'], limits: [calls, models, rate, logins]}}
`

const outageUsers = 12

// withOutageCluster runs test on three nodes with state directories. Each of outageUsers has sent one
// request through b, and the Service runs on a.
func withOutageCluster(t *testing.T, test func(*testing.T, *usageCluster)) {
	t.Helper()
	t.Parallel()
	p, err := policy.Parse("noria.yaml", []byte(outagePolicy), nil)
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		dirs, runs := t.TempDir(), 0
		f := &usageCluster{t: t, cluster: clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) {
			runs++ // each run has a new disk
			c.StateDir, c.Ring.Partitions = filepath.Join(dirs, fmt.Sprint(runs)), 128
		}}, "a", "b", "c")}
		rulesAt := func(node string) *admit.Rules {
			rules, err := admit.New(admit.Config{Policy: p}.At(f.cluster.Node(node)))
			if err != nil {
				t.Fatal(err)
			}
			return rules
		}
		f.gatewayRules = rulesAt("b")
		if f.Service, err = callers.New(callers.Config{Node: f.cluster.Node("a"), Rules: rulesAt("a")}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second) // for replication
		for i := range outageUsers {
			f.send(fmt.Sprintf("User=u%d", i))
		}
		time.Sleep(time.Second)
		test(t, f)
	})
}

// countUnknown returns how many users have unknown spend under each limit. It fails the test if a
// figure is neither right nor marked, for an admin or for the user.
func (f *usageCluster) countUnknown(limits ...string) map[string]int {
	f.t.Helper()
	counts := map[string]int{}
	for i := range outageUsers {
		name := fmt.Sprintf("u%d", i)
		own, ownErr := f.OwnUsage(f.t.Context(), &policy.Caller{ID: name}, netip.Addr{})
		u, err := f.Usage(f.t.Context(), callers.UsageQuery{Name: name})
		if ownErr != nil || err != nil {
			f.t.Fatal(ownErr, err)
		}
		for _, limit := range limits {
			var isUnknown bool
			for _, all := range [][]callers.LimitUsage{own.Limits, u.Limits} {
				at := slices.IndexFunc(all, func(l callers.LimitUsage) bool { return l.Limit == limit })
				if at < 0 || all[at].Spent != 1 && !all[at].SpendingUnknown {
					f.t.Fatalf("%s has spent 1 under %s, but has %+v", name, limit, all)
				}
				isUnknown = isUnknown || all[at].SpendingUnknown
			}
			if isUnknown {
				counts[limit]++
			}
		}
	}
	return counts
}

var outageLimits = []string{"calls", "models", "rate", "logins"}

func TestSpendIsUnknownWithoutQuorum(t *testing.T) {
	withOutageCluster(t, func(t *testing.T, f *usageCluster) {
		f.cluster.Kill("b")
		f.cluster.Kill("c")
		f.countUnknown(outageLimits...) // a still decides on its own partitions
		time.Sleep(time.Minute)
		counts := f.countUnknown(outageLimits...)
		for _, limit := range outageLimits {
			if counts[limit] != outageUsers {
				t.Errorf("%d of %d users are unknown under %s, want all", counts[limit], outageUsers, limit)
			}
		}
		if r := reportOf(t, f.Service, callers.ReportQuery{Limit: "calls"}); r.Complete || !r.Total.SpendingUnknown {
			t.Errorf("the report is %+v, want an unknown total", r)
		}
		if o, err := f.Overview(t.Context()); err != nil || !strings.Contains(fmt.Sprint(o.Notes), "spend and bans are unknown") {
			t.Errorf("the overview has the notes %q, %v", o.Notes, err)
		}
	})
}

// Only the keys of a silent holder are unknown, and only until its heir takes over.
func TestSpendIsUnknownWhileHolderIsSilent(t *testing.T) {
	withOutageCluster(t, func(t *testing.T, f *usageCluster) {
		for i := outageUsers / 2; i < outageUsers*3/2; i++ { // half of them have spent nothing
			name, spent := fmt.Sprintf("u%d", i), int64(1-i/outageUsers)
			isAtC := f.cluster.Holder(fmt.Sprintf("5:calls%d:%s", len(name), name)) == "c"
			f.cluster.Freeze("c")
			u, err := f.Usage(t.Context(), callers.UsageQuery{Name: name, Tier: "free", Limit: "calls"})
			if err != nil || len(u.Limits) != 1 || u.Limits[0].SpendingUnknown != isAtC || !isAtC && u.Limits[0].Spent != spent {
				t.Errorf("%s has %+v, %v; its holder is silent: %v", name, u.Limits, err, isAtC)
			}
			f.cluster.Thaw("c")
			time.Sleep(10 * time.Second)
			f.cluster.Settle()
		}
		f.cluster.Kill("c")
		f.countUnknown(outageLimits...)
		time.Sleep(time.Minute)
		if counts := f.countUnknown(outageLimits...); len(counts) > 0 {
			t.Errorf("after the failover these are unknown: %v", counts)
		}
	})
}

// A holder that stops between the scan and the reading of levels leaves an unknown row.
func TestSpendIsUnknownIfHolderStopsAfterScan(t *testing.T) {
	withOutageCluster(t, func(t *testing.T, f *usageCluster) {
		n := &editedNode{Node: f.cluster.Node("b"), edit: func(all []cluster.LookupResult) []cluster.LookupResult {
			return slices.DeleteFunc(all, func(f cluster.LookupResult) bool { return len(f.Levels) > 0 })
		}}
		s, err := callers.New(callers.Config{Node: n, Rules: f.gatewayRules})
		if err != nil {
			t.Fatal(err)
		}
		u, err := s.Usage(t.Context(), callers.UsageQuery{Name: "u1", Limit: "calls"})
		if err != nil || len(u.Limits) != 1 || !u.Limits[0].SpendingUnknown || !strings.Contains(fmt.Sprint(u.Notes), "is unknown") {
			t.Errorf("u1 has %+v, %v; want one unknown row and a note", u, err)
		}
		r, err := s.Change(t.Context(), "root", changeOf("block|calls|identity.id=u1|||1h"))
		if err != nil || r.Changes[0].Before != "no known ban" {
			t.Errorf("the block is recorded as %+v, %v", r.Changes, err)
		}
		r, err = s.Change(t.Context(), "root", changeOf("reset|calls|identity.id=u1"))
		if err != nil || r.Changes[0].Before != "spent at least 0" {
			t.Errorf("the reset is recorded as %+v, %v", r.Changes, err)
		}
	})
}

// With a quorum, but with both copies of some partitions on stopped nodes, quotas and bans there
// are unknown. Rates are not.
func TestSpendIsUnknownWithoutBothCopies(t *testing.T) {
	withOutageCluster(t, func(t *testing.T, f *usageCluster) {
		for i := range outageUsers {
			f.set(callers.Set, "models", fmt.Sprintf("identity.id=u%d", i), "deny")
		}
		f.cluster.Kill("b")
		f.cluster.Kill("c")
		time.Sleep(time.Second)
		f.cluster.Add("b", "c")
		time.Sleep(time.Minute)
		if counts := f.countUnknown("calls", "models", "logins"); counts["calls"] == 0 || counts["calls"] == outageUsers {
			t.Errorf("of %d users these are unknown: %v, want about a third", outageUsers, counts)
		}
		for amount, isUnknown := range map[string]bool{"10/d": false, "10/d ban 1h": true, "quota 5": true} {
			f.set(callers.Set, "models", "identity.id=idle", amount)
			u, err := f.Usage(t.Context(), callers.UsageQuery{Name: "idle", Limit: "models"})
			if err != nil || len(u.Limits) != 1 || u.Limits[0].SpendingUnknown != isUnknown {
				t.Errorf("under %s the usage is %+v, %v; want unknown to be %v", amount, u.Limits, err, isUnknown)
			}
		}
	})
}

// Handoffs are invisible, also for a caller that has spent nothing.
func TestSpendStaysKnownDuringRollout(t *testing.T) {
	withOutageCluster(t, func(t *testing.T, f *usageCluster) {
		for _, change := range []func(){func() { f.cluster.Add("d") }, func() { f.cluster.Leave("c"); f.cluster.Settle() }} {
			done := make(chan struct{})
			go func() {
				defer close(done)
				change()
			}()
			for isDone := false; !isDone; time.Sleep(5 * time.Millisecond) {
				select {
				case <-done:
					isDone = true
				default:
				}
				for name, spent := range map[string]int64{"u1": 1, "idle": 0} {
					u, err := f.OwnUsage(t.Context(), &policy.Caller{ID: name}, netip.Addr{})
					isWrong := func(l callers.LimitUsage) bool { return l.SpendingUnknown || l.Spent != spent }
					if err != nil || len(u.Limits) != len(outageLimits) || slices.ContainsFunc(u.Limits, isWrong) {
						t.Errorf("%s has %+v, %v", name, u, err)
					}
				}
			}
		}
	})
}

// A partition in a handoff is reported by neither holder, at each step of a query.
func TestUsageRetriesMissedPartitions(t *testing.T) {
	withOutageCluster(t, func(t *testing.T, f *usageCluster) {
		scans, readings := 0, 0
		n := &editedNode{Node: f.cluster.Node("b"), edit: func(all []cluster.LookupResult) []cluster.LookupResult {
			if len(all[0].Matches) > 0 { // no scan is complete
				scans++
				all[0].Node, all[1].Node = all[1].Node, all[0].Node // their keys move after the scan
				return slices.Delete(all, scans%len(all), scans%len(all)+1)
			}
			if slices.ContainsFunc(all, func(f cluster.LookupResult) bool { return len(f.Levels) > 0 }) {
				if readings++; readings%3 == 1 {
					return nil
				}
			}
			return all
		}}
		var err error
		if f.Service, err = callers.New(callers.Config{Node: n, Rules: f.gatewayRules}); err != nil {
			t.Fatal(err)
		}
		if counts := f.countUnknown(outageLimits...); len(counts) > 0 {
			t.Errorf("these are unknown: %v", counts)
		}
		if u, err := f.OwnUsage(t.Context(), &policy.Caller{ID: "u1"}, netip.Addr{}); err != nil || len(u.Notes) > 0 {
			t.Errorf("the notes are %q, %v; want none", u.Notes, err)
		}
	})
}

// A row can be unknown in a complete listing: a closed period keeps its mark after a write-off.
func TestUnknownRowMarksTotal(t *testing.T) {
	withUsageCluster(t, func(t *testing.T, f *usageCluster) {
		f.send("User=kim Org=acme")
		n := &editedNode{Node: f.cluster.Node("b"), edit: func(all []cluster.LookupResult) []cluster.LookupResult {
			for _, found := range all {
				for i := range found.Listed {
					found.Listed[i].Level.Unknown = true
				}
			}
			return all
		}}
		edited, err := callers.New(callers.Config{Node: n, Rules: f.gatewayRules})
		if err != nil {
			t.Fatal(err)
		}
		for s, isUnknown := range map[*callers.Service]bool{f.Service: false, edited: true} {
			if r := reportOf(t, s, callers.ReportQuery{Limit: "org"}); r.Total.Spent != 1 || r.Total.SpendingUnknown != isUnknown {
				t.Errorf("the total is %+v, want unknown to be %v", r.Total, isUnknown)
			}
		}
	})
}

func TestCSVMarksUnknownSpend(t *testing.T) {
	r := callers.Report{Unit: "requests", Total: callers.ReportTotal{SpendingUnknown: true}, Rows: []callers.LimitUsage{
		{Unit: "requests", Amount: "quota 5", Size: 5, Spent: 1, Left: 4, SpendingUnknown: true},
		{Unit: "requests", Amount: "quota 5", Size: 5, Spent: 2, Left: 3},
	}}
	const want = "key,spent,reserved,budget,left,unit,amount,resets,spending_unknown\n" +
		",1,0,5,4,requests,quota 5,,true\n,2,0,5,3,requests,quota 5,,false\n"
	if got := csvOf(t, r); got != want {
		t.Errorf("the file is\n%swant\n%s", got, want)
	}
}
