package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/money"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// startWithTeams starts a cluster in which each team has a budget of $20, and team number i has spent (i+1) * $0.0001.
func startWithTeams(t testing.TB, nodes, teams int) *harness.Fleet {
	t.Helper()
	const batch = 500
	harness.AvoidMidnight()
	prices := filepath.Join(t.TempDir(), "prices.yaml")
	writeFile(t, prices, "m: {input: 1, output: 2}")
	fleet := harness.Start(t, nodes, harness.Options{Args: []string{"--config", policyFile(t, fmt.Sprintf(`
identities: {keys: {}}
prices: {file: %q}
limits: {team: {unit: usd, key: identity.org, limit: quota 20 per month}, calls: {key: identity.id, limit: 9/s}}
routes: {r: {kind: openai, upstreams: ['http://127.0.0.1:1'], limits: [team, calls], llm: {reserve: strict}}}`, prices))}})
	clients, limit := fleet.Clients(), fmt.Sprintf("quota %d per month", int64(20*money.One))
	for n := range (teams + batch - 1) / batch {
		var checks []harness.Check
		for i := n * batch; i < min((n+1)*batch, teams); i++ {
			checks = append(checks,
				harness.Check{Key: fmt.Sprintf("4$team8:=t%06d", i), Limit: limit, Cost: new(int64(i+1) * money.One / 10_000)})
		}
		if a, err := clients[n%len(clients)].CheckAll(t.Context(), checks...); err != nil || !a.Allowed {
			t.Fatalf("checks are denied by %q, %v", a.DeniedBy, err)
		}
	}
	return fleet
}

func TestUsageListing(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	n := startWithTeams(t, 1, 3).Node("a")
	shows := func(args string, status int, want string) harness.Result {
		t.Helper()
		r := harness.Run(t, nil, strings.Fields("usage --admin "+n.Addr.Admin+" "+args)...)
		if r.Status != status || !strings.Contains(strings.Join(strings.Fields(r.Stdout+r.Stderr), " "), want) {
			t.Errorf("usage %s: %+v, want status %d and %q", args, r, status, want)
		}
		return r
	}
	shows("--limit team", 0, "RESETS identity.org==t000002 $0.0003 $0.00 $19.9997 quota 20.00 per month policy")
	shows("--limit team --sort name --output csv", 0, "resets '=t000000,0.0001,0.00,20.00,")
	shows("--limit team --search T000001 --output json", 0, `"keys":1,"unit":"usd","spent":"0.0002"`)
	shows("--limit team --for identity.org==t000001", 0, "No rejections recorded")
	shows("--limit team --period previous", 0, "no closing figures")
	shows("--limit calls --period previous", 2, "only usd limits")
	shows("ann --output csv", 2, "a listing requires --limit")
	_, next, _ := strings.Cut(shows("--limit team --page-size 2", 0, "Total: $0.0006 spent and $0.00 reserved by 3 keys").Stderr, "add ")
	shows("--limit team "+next, 0, "RESETS identity.org==t000000")
	runAt(t, n, "limits", "reset", "team", "--for", "identity.org==t000002")
	shows("--limit team "+next, 1, "list all keys without paging noria: the listing is incomplete")

	for query, want := range map[string]string{
		"format=csv": "resets\n'=t000001,0.0002,", "format=xml": "expected json or csv", "format=csv&most=1": "remove most and after",
		"sort=up": "expected spend or name", "period=last": "expected current or previous", "after=x": "expected the next field",
	} {
		if got := getReport(t, n, query); !strings.Contains(got, want) {
			t.Errorf("%s returns %s, want %q", query, got, want)
		}
	}
}

// Without a quorum, the command fails and the route returns no CSV file.
func TestUsageListingWithoutHolders(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	fleet := startWithTeams(t, 3, 30)
	n := fleet.Node("a")
	for _, other := range fleet.Others(n) {
		other.Pause()
		defer other.Kill()
	}
	if r := harness.Run(t, nil, "usage", "--limit", "team", "--admin", n.Addr.Admin); r.Status != 1 ||
		!strings.Contains(r.Stderr, "partitions were not listed") {
		t.Errorf("usage: %+v, want status 1 and a warning", r)
	}
	if got := getReport(t, n, "format=csv"); !strings.HasPrefix(got, "503") || !strings.Contains(got, "The listing is incomplete: ") {
		t.Errorf("the route returns %s, want 503 with the reason", got)
	}
}

func getReport(t *testing.T, n *harness.Node, query string) string {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+n.Addr.Admin+"/limits/usage?limit=team&"+query, nil)
	if err != nil {
		t.Fatal(err)
	}
	r.Close = true
	res, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatal(err)
	}
	return res.Status + "\n" + string(body)
}

// BenchmarkListBudgets measures noria usage --limit with 100,000 budgets on three nodes. The goal
// is under 5 s in each format.
//
//	go test ./e2e -run '^$' -bench ListBudgets -benchtime 3x
func BenchmarkListBudgets(b *testing.B) {
	const teams = 100_000
	n, took := startWithTeams(b, 3, teams).Node("a"), map[string]time.Duration{}
	for b.Loop() {
		var out string
		for _, format := range []string{"text", "csv", "json"} {
			began := time.Now()
			out = runAt(b, n, "usage", "--limit", "team", "--output", format).Stdout
			took[format] += time.Since(began)
			if got := strings.Count(out, "=t0"); got != teams {
				b.Fatalf("%s has %d teams, want %d", format, got, teams)
			}
		}
		var r callers.Report
		if err := json.Unmarshal([]byte(out), &r); err != nil || r.Total.Spent != teams*(teams+1)/2*money.One/10_000 {
			b.Fatalf("the total is %+v, %v", r.Total, err)
		}
		for i, u := range r.Rows {
			if want := int64(teams-i) * money.One / 10_000; u.Spent != want {
				b.Fatalf("row %d is %+v, want %d spent", i, u, want)
			}
		}
	}
	b.ReportMetric(0, "ns/op")
	for format, sum := range took {
		b.ReportMetric(sum.Seconds()/float64(b.N), format+"-s")
	}
}
