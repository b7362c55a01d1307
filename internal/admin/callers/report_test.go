package callers_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/money"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// A report merges the buckets that each node lists (its LookupResult). Most is the page size. In send,
// "hold" reserves the cost instead of spending it. Rows show spent+reserved.

func reportOf(t *testing.T, s *callers.Service, q callers.ReportQuery) callers.Report {
	t.Helper()
	r, err := s.Report(t.Context(), q)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func (f *usageCluster) wantReport(q callers.ReportQuery, want ...string) callers.Report {
	f.t.Helper()
	r := reportOf(f.t, f.Service, q)
	var got []string
	for _, u := range r.Rows {
		got = append(got, usageLine(u))
	}
	if diff := cmp.Diff(want, got); diff != "" || !r.Complete {
		f.t.Errorf("%+v has the notes %q and the rows (-want +got):\n%s", q, r.Notes, diff)
	}
	return r
}

func wantGap(t *testing.T, r callers.Report, note string) {
	t.Helper()
	if r.Complete || !strings.Contains(strings.Join(r.Notes, "\n"), note) {
		t.Errorf("complete is %v with the notes %q, want false and %q", r.Complete, r.Notes, note)
	}
}

func TestReportSortsFiltersAndPages(t *testing.T) {
	withUsageCluster(t, func(t *testing.T, f *usageCluster) {
		for _, line := range []string{"User=Zoë cost=90", "User=bob cost=20", "User=bob cost=5 hold", "User=cy Tier=pro cost=40 model=n"} {
			f.send(line)
		}
		f.set(callers.Set, "tokens", "identity.id=Zoë", "quota 10 per day")
		f.set(callers.Grant, "tokens", "identity.id=bob", "50")
		const (
			zoe = "tokens[identity.id=Zoë model=m] override: 90+0, 0 of 10 left"
			cy  = "tokens[identity.id=cy model=n] tier pro: 40+0, 960 of 1000 left"
			bob = "tokens[identity.id=bob model=m] tier default: 20+5, 125 of 150 left"
		)
		f.wantReport(callers.ReportQuery{Limit: "tokens", Sort: callers.SortName}, bob, cy, zoe)
		f.wantReport(callers.ReportQuery{Limit: "tokens", Search: "OË"}, zoe)
		f.wantReport(callers.ReportQuery{Limit: "tokens", Search: "identity"})
		f.wantReport(callers.ReportQuery{Limit: "tokens", For: map[string]string{"model": "m"}}, zoe, bob)
		f.wantReport(callers.ReportQuery{Limit: "tokens", For: map[string]string{"identity.id": "m"}})

		q := callers.ReportQuery{Limit: "tokens", Most: 2}
		q.After = f.wantReport(q, zoe, cy).Next
		if r := f.wantReport(q, bob); r.Next != "" ||
			r.Total != (callers.ReportTotal{Keys: 3, Unit: "llm_tokens", Spent: 150, Reserved: 5}) {
			t.Errorf("the last page has the cursor %q and the total %+v", r.Next, r.Total)
		}
		f.send("User=bob cost=30") // moves to the first page
		wantGap(t, reportOf(t, f.Service, q), "earlier pages have changed")

		for want, q := range map[string]callers.ReportQuery{
			"unknown limit":   {Limit: "token"},
			"period is":       {Limit: "org", Period: "last"},
			"only usd limits": {Limit: "org", Period: callers.PeriodPrevious},
			"sort is":         {Limit: "org", Sort: "up"},
			"most is":         {Limit: "org", Most: -1},
			"search is":       {Limit: "org", Search: strings.Repeat("x", 9000)},
			"has no part":     {Limit: "org", For: map[string]string{"model": "m"}},
			"after is":        {Limit: "org", After: "bnVsbA"}, // null
			"same filters":    {Limit: "org", After: q.After},
		} {
			if _, err := f.Report(t.Context(), q); !errors.Is(err, callers.ErrRequest) || !strings.Contains(err.Error(), want) {
				t.Errorf("the error is %v, want %q", err, want)
			}
		}
	})
}

func TestReportResolvesLongNames(t *testing.T) {
	withUsageCluster(t, func(t *testing.T, f *usageCluster) {
		id, org := strings.Repeat("Long", 13), strings.Repeat("Wide", 13)
		k, err := f.CreateKey(t.Context(), "root", callers.KeyRequest{ID: id, Org: org, Tier: "pro"})
		if err != nil {
			t.Fatal(err)
		}
		f.send("Api-Key=" + k.Secret)
		f.set(callers.Grant, "tokens", "identity.id="+id, "1")
		f.wantReport(callers.ReportQuery{Limit: "tokens", Search: "glo"},
			"tokens[identity.id="+id+" model=m] tier pro: 1+0, 1000 of 1001 left")
		f.wantReport(callers.ReportQuery{Limit: "org"}, "org[identity.org="+org+"] policy: 1+0, 499 of 500 left")

		f.send("path=/web Team=red")
		f.send("path=/web Team=blue")
		if r := reportOf(t, f.Service, callers.ReportQuery{Limit: "team", Search: "red"}); len(r.Rows) != 1 ||
			r.Rows[0].Parts[0].Name != "header.X-Team.sha256" {
			t.Errorf("the rows for a header value are %+v, want its hash", r.Rows)
		}
	})
}

// An editedNode modifies lookup results.
type editedNode struct {
	*cluster.Node
	edit func([]cluster.LookupResult) []cluster.LookupResult
}

func (n *editedNode) Lookup(ctx context.Context, lookupFor func(ring.Member) *cluster.Lookup) ([]cluster.LookupResult, error) {
	all, err := n.Node.Lookup(ctx, lookupFor)
	if len(all) == 0 {
		return all, err
	}
	return n.edit(all), err
}

func TestReportNeverHidesGaps(t *testing.T) {
	withUsageCluster(t, func(t *testing.T, f *usageCluster) {
		const keys = 40
		for i := range keys {
			f.send(fmt.Sprintf("User=u%d Org=o%d", i, i))
		}
		q, n := callers.ReportQuery{Limit: "org"}, &editedNode{Node: f.cluster.Node("b")}
		wantAll := func(s *callers.Service) {
			if r, err := s.Report(t.Context(), q); err != nil || !r.Complete || len(r.Rows) != keys || r.Total.Spent != keys {
				t.Errorf("the total is %+v with the notes %q, %v; want %d keys", r.Total, r.Notes, err, keys)
			}
		}
		edited, err := callers.New(callers.Config{Node: n, Rules: f.gatewayRules})
		if err != nil {
			t.Fatal(err)
		}
		scans := 0
		for _, n.edit = range []func([]cluster.LookupResult) []cluster.LookupResult{
			// scanned at both holders
			func(all []cluster.LookupResult) []cluster.LookupResult { return append(all, all[0]) },
			func(all []cluster.LookupResult) []cluster.LookupResult {
				scans++
				return slices.Delete(all, scans-1, scans)
			}, // at neither
			func(all []cluster.LookupResult) []cluster.LookupResult {
				return append(all, cluster.LookupResult{Node: "gateway", Err: protocol.ErrPeerLost})
			},
		} {
			wantAll(edited)
		}
		n.edit = func(all []cluster.LookupResult) []cluster.LookupResult { return all[1:] }
		wantGap(t, reportOf(t, edited, q), "partitions were not listed")
		n.edit = func(all []cluster.LookupResult) []cluster.LookupResult { all[0].Unknown = 1; return all }
		wantGap(t, reportOf(t, edited, q), "spend is unknown")
		n.edit = func(all []cluster.LookupResult) []cluster.LookupResult { all[0].TooMany = true; return all }
		if _, err := edited.Report(t.Context(), q); !strings.Contains(fmt.Sprint(err), "too many to list") {
			t.Errorf("the error is %v, want one about the bound", err)
		}

		f.cluster.Launch("d")
		for end := time.Now().Add(time.Minute); f.cluster.Node("d").Status().Keys == 0; time.Sleep(50 * time.Millisecond) {
			wantAll(f.Service)
			if time.Now().After(end) {
				t.Fatal("d has received no keys")
			}
		}
		wantAll(f.Service)
		f.cluster.Settle()
		f.cluster.Freeze("c")
		wantGap(t, reportOf(t, f.Service, q), "keys from member c are missing")
		f.cluster.Thaw("c")
	})
}

func csvOf(t *testing.T, r callers.Report) string {
	t.Helper()
	var b strings.Builder
	if err := r.WriteCSV(&b); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// Both periods show the real spend of an overspent budget, and spend under an earlier definition of the key.
func TestReportOfBothPeriods(t *testing.T) {
	testtier.Slow(t)
	withTestService(t, func(t *testing.T, c testService) {
		c.useBudget("usd", "quota 5 per hour")
		budget := bucket.MustParseLimit("quota 5 per hour")
		budget.Burst *= money.One
		for key, cost := range map[string]int64{"4$team4:acme": 24 * money.One, "4$team4:acme3:ann": money.One / 8} {
			if err := c.node.Charge(t.Context(), bucket.Request{Key: key, Limit: budget, Cost: cost}); err != nil {
				t.Fatal(err)
			}
		}
		const rows = "acme,24.00,0.00,5.00,0.00,usd,quota 5.00 per hour,2000-01-01T01:00:00Z\n" +
			"former_key=team: acme / ann,0.125,0.00,5.00,4.875,usd,quota 5.00 per hour,2000-01-01T01:00:00Z\n"
		want := func(period, want string) {
			t.Helper()
			if _, got, _ := strings.Cut(csvOf(t,
				reportOf(t, c.Service, callers.ReportQuery{Limit: "team", Period: period})), "\n"); got != want {
				t.Errorf("the %s period has\n%s\nwant\n%s", period, got, want)
			}
		}
		want(callers.PeriodCurrent, rows)
		want(callers.PeriodPrevious, "")
		time.Sleep(time.Hour)
		c.useBudget("usd", "quota 9 per hour")
		want(callers.PeriodCurrent, "")
		want(callers.PeriodPrevious, rows)
	})
}

func TestReportCSVKeepsNamesText(t *testing.T) {
	for name, want := range map[string]string{
		"zoë@example.com": "zoë@example.com", "marketing-1": "marketing-1", "=1+1": "'=1+1", " +1": "' +1",
		"-1": "'-1", "@a": "'@a", "＝1": "'＝1",
		"007": "'007", "'007": "''007", "March-1": "'March-1", "TRUE": "'TRUE", "a;=1": "a;'=1", `a,"b"`: `"a,""b"""`,
		"\t=1": `'\u0009=1`, "a\n\x1b[2J\u202e": `a\u000a\u001b[2J\u202e`,
	} {
		u := callers.LimitUsage{Parts: []keyparts.Part{{Name: "id", Value: name}}, Unit: "requests", Amount: "unlimited", Spent: 3}
		got := csvOf(t, callers.Report{Key: []string{"id"}, Rows: []callers.LimitUsage{u}})
		if got != "id,spent,reserved,budget,left,unit,amount,resets\n"+want+",3,0,,,requests,unlimited,\n" {
			t.Errorf("%q is written as %q, want the cell %q", name, got, want)
		}
	}
}

func TestReportCSVHasEachRowsAmount(t *testing.T) {
	r, want := callers.Report{Key: []string{"id"}}, "id,spent,reserved,budget,left,unit,amount,resets\n"
	for _, amount := range []string{"quota 1", "quota 1", "quota 2", "quota 1"} {
		r.Rows = append(r.Rows, callers.LimitUsage{Parts: []keyparts.Part{{Name: "id", Value: "a"}}, Unit: "requests", Amount: amount})
		want += "a,0,0,0,0,requests," + amount + ",\n"
	}
	if got := csvOf(t, r); got != want {
		t.Errorf("the CSV is %q, want %q", got, want)
	}
}
