// Package differential runs the last release beside the current binary, on the same generated
// policies and requests. A different status, charge, forwarded request or counter fails the test,
// unless the table of corrections allows it.
//
// After a release, set lastRelease, and empty that table.
package differential

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/e2e/internal/bypass"
	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

const lastRelease = "d8c31b6a8c1498a7fce3e4ddc475d598dd8ae427"

// maxFindings ends the comparison at an entry point.
const maxFindings = 10

var seed = flag.Uint64("seed", 1, "the seed of the generated policies and requests")

func TestOnlyCorrectionsDifferFromLastRelease(t *testing.T) {
	testtier.Process(t)
	compareWithRelease(t, 40, 70, 500)
}

func TestOnlyCorrectionsDifferFromLastReleaseAtLength(t *testing.T) {
	testtier.Long(t)
	compareWithRelease(t, 200, 200, 10_000)
}

// A workload is a policy with the requests to send under it.
type workload struct {
	name     string
	policy   bypass.Policy
	requests []bypass.Request
}

func compareWithRelease(t *testing.T, policies, requestsPerPolicy, siteRequests int) {
	if harness.Commit(lastRelease) == "" {
		testtier.Missing(t, "the checkout lacks commit %s: run git fetch --unshallow", lastRelease)
	}
	released, current := harness.BuildCommit(t, lastRelease), harness.Build(t)
	var workloads []workload
	for n := range policies {
		c, err := bypass.Generate(*seed, n, requestsPerPolicy, func(r *bypass.Route) { r.IsClosed = false }) // the release lacks that field
		if err != nil {
			t.Fatal(err)
		}
		workloads = append(workloads, workload{fmt.Sprint("policy ", n), c.Policy, c.Requests})
	}
	workloads = append(workloads, workload{"the site", site{}, bypass.SiteRequests(*seed, siteRequests)},
		workload{"the examples", examplePolicy, []bypass.Request{ // what is generated rarely or never
			request("GET /docs/../a?_method=DELETE"), request("GET /", "PATH_INFO: /shop"), request("GET /a/../b"), request("GET //a/b"),
			withKey(request("GET /MEMBERS")), withBody(withKey(request("PUT /shop/orders"))), request("GET //a/MEMBERS"), request("GET /a/../MEMBERS/../b"),
			request("GET /a", "X-Original-URL: /shop"), request("GET /a", "Authorization: Basic c2VjcmV0"),
		}})

	counts := map[entryPoint]map[string]int{gateway: {}, auth: {}}
	t.Run("at", func(t *testing.T) {
		for entry, counts := range counts {
			t.Run(string(entry), func(t *testing.T) {
				t.Parallel()
				start := func() pair { return pair{startServer(t, released, entry), startServer(t, current, entry)} }
				c := comparison{t: t, entry: entry, first: start(), replay: start(), counts: counts}
				c.run(workloads)
			})
		}
	})
	if t.Failed() || len(counts[gateway]) == 0 || len(counts[auth]) == 0 {
		return // not all requests were sent
	}
	if counts[gateway]["ordinary"] == 0 || counts[auth]["ordinary"] == 0 {
		t.Error("no request was ordinary")
	}
	for _, c := range corrections {
		if counts[gateway][c.name]+counts[auth][c.name] == 0 {
			t.Errorf("no request needs the correction %q: remove it, or generate such a request", c.name)
		}
	}
}

// site is bypass.Site with routes that name themselves to the upstream, and quotas that no request
// spends. Otherwise a corrected request could change the outcomes of later ones.
type site struct{ bypass.Site }

var siteRoute = regexp.MustCompile(`(?m)^(  (\w+): \{)(upstreams: .*?)(?: headers: \{X-Route-Secret: s\},)?( (?:path|hosts|limits):)`)

func (site) String() string { return "" }

func (s site) Text(keyFile, upstream string) string {
	text := strings.ReplaceAll(s.Site.Text(keyFile, upstream), "quota 1}", "quota 100000000}")
	return siteRoute.ReplaceAllString(text, "${1}${3} headers: {"+routeHeader+": ${2}},${4}")
}

// A pair is a server of each binary.
type pair struct{ released, current *server }

func (p pair) send(r bypass.Request) (released, current outcome) {
	return p.released.send(r), p.current.send(r)
}

// A comparison sends all requests to its first pair. It replays those without a corrected difference
// to another pair, whose buckets and counters must therefore stay equal.
type comparison struct {
	t             *testing.T
	entry         entryPoint
	first, replay pair

	counts   map[string]int // of requests, by correction
	findings int
}

func (c *comparison) run(workloads []workload) {
	for _, w := range workloads {
		c.compareWorkload(w)
		// A reload drops the series of removed routes.
		if differences := c.replay.awaitEqualCounters(c.t.Context()); len(differences) > 0 {
			c.t.Fatalf("after %s, seed %d:%v\n%s", w.name, *seed, w.policy, strings.Join(differences, "\n"))
		}
	}
	c.t.Logf("requests: %v; %d counters", c.counts, len(c.replay.released.counters()))
}

func (c *comparison) compareWorkload(w workload) {
	routes, err := routesOf(w.policy, c.entry)
	if err != nil {
		c.t.Fatal(err)
	}
	for _, s := range []*server{c.first.released, c.first.current, c.replay.released, c.replay.current} {
		s.reload(w.policy)
	}
	for i, r := range w.requests {
		m := newModel(c.entry, w.policy, routes, r)
		if m.isPreflight() {
			r = fromNewAddress(r, c.counts["all"])
		}
		if finding := c.compareRequest(m, r); finding != "" {
			c.t.Errorf("request %d of %s, seed %d: %q%v\n%s", i, w.name, *seed, r, w.policy, finding)
			if c.findings++; c.findings == maxFindings {
				c.t.FailNow()
			}
		}
	}
}

// fromNewAddress keeps preflights below their rate limit, whose decisions would depend on time.
func fromNewAddress(r bypass.Request, n int) bypass.Request {
	r.Headers = slices.DeleteFunc(slices.Clone(r.Headers), func(line string) bool { return strings.HasPrefix(line, "X-Forwarded-For:") })
	r.Headers = append(r.Headers, fmt.Sprintf("X-Forwarded-For: 198.18.%d.%d", n/256%256, n%256))
	return r
}

// compareRequest returns a description of an unlisted difference, or "".
func (c *comparison) compareRequest(m model, r bypass.Request) string {
	c.counts["all"]++
	released, current := c.first.send(r)
	used, unlisted := explain(m, released, current)
	if m.isOrdinary() {
		c.counts["ordinary"]++
		if diff := compareOrdinary(m, released, current); diff != "" {
			return "an ordinary request differs (-released +current):\n" + diff
		}
	}
	if unlisted != "" {
		return fmt.Sprintf("released: %+v\ncurrent:  %+v\nafter the corrections %q (-allowed +current):\n%s", released, current, used, unlisted)
	}
	for _, name := range used {
		c.counts[name]++
	}
	if len(used) > 0 || hidesCorrection(m, current) {
		return ""
	}
	c.counts["replayed"]++
	released, current = c.replay.send(r)
	if diff := cmp.Diff(inServingOrder(m, released), inServingOrder(m, current)); diff != "" {
		return "in the replay (-released +current):\n" + diff
	}
	return ""
}

// The changelog's table has a row for each correction, which begins with a link of its name.
func TestChangelogListsCorrections(t *testing.T) {
	changelog, err := os.ReadFile("../../CHANGELOG.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range corrections {
		if !strings.Contains(string(changelog), "\n| ["+c.name+"](") {
			t.Errorf("the changelog has no row [%s](...)", c.name)
		}
	}
}
