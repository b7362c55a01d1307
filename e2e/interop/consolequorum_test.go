package interop

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/gateway/demo"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

const quorumPolicy = `identities: {keys: {}, anonymous: deny}
limits:
  calls: {key: identity.id, limit: 10/m}
  spend: {key: identity.id, unit: usd, limit: quota 5 per month}
prices: {file: prices.yaml}
routes:
  openai: {kind: openai, upstreams: [http://127.0.0.1:9009], limits: [calls, spend], llm: {reserve: estimate}}
`

// The first page explains a missing quorum, and node names of any length stay on one line.
func TestConsoleWithoutQuorum(t *testing.T) {
	testtier.Long(t)
	b, dir := openBrowser(t), t.TempDir()
	for name, text := range map[string]string{"noria.yaml": quorumPolicy, "prices.yaml": "demo: {input: 1, output: 1, max_output: 100}"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	policy := filepath.Join(dir, "noria.yaml")
	var nodes []*harness.Node
	for _, name := range []string{"gw1", "checkout-api-gateway-production-eu-central-1-7d9f8b6c5d-x2k9p", "<i>gw3"} {
		// With state, a crashed holder keeps its vote.
		nodes = append(nodes, joinNamed(t, "shop", name, nodes, "--config", policy, "--http", "127.0.0.1:0", "--state", t.TempDir()))
	}
	b.do(map[string]any{"do": "open", "url": "http://" + nodes[0].Addr.Admin + "/console", "width": 1280}, nil)
	if s := b.untilCard("limits", "No callers near the limit"); s.Outage != "" {
		t.Errorf("with a quorum the page says %q", s.Outage)
	}

	nodes[1].Kill()
	nodes[2].Kill()
	s := b.untilCard("limits", "Usage is unknown without a quorum")
	if !strings.HasPrefix(s.Outage, "No quorum") || !strings.Contains(s.Outage, "noria members forget") ||
		strings.Contains(s.Desk, "try again") {
		t.Errorf("without a quorum the banner says %q, and the view %q", s.Outage, s.Desk)
	}
	b.review("no-quorum")

	b.click(`nav a[href="#fleet"]`)
	s = b.until("the members", func(s *pageState) bool { return s.ShowsFleet && len(s.Members) == 3 })
	if len(s.Wrapped) > 0 || len(s.Wrong) > 0 {
		t.Errorf("at 1280 px the names %q wrap; the browser logged %q", s.Wrapped, s.Wrong)
	}
	b.review("no-quorum-cluster")
}

const outagePolicy = `identities: {keys: {file: keys.yaml}, anonymous: deny}
limits:
  calls: {key: identity.id, limit: 10/m ban 1h}
  user: {key: identity.id, unit: usd, limit: quota 500 per month}
  team: {key: identity.org, unit: usd, limit: quota 900 per month}
prices: {file: prices.yaml}
routes:
  openai: {kind: openai, upstreams: [UPSTREAM], limits: [calls, user, team], llm: {reserve: estimate}}
`

// Spend that no holder vouches for is unknown in every view, and never zero.
func TestConsoleUnknownSpend(t *testing.T) {
	testtier.Long(t)
	harness.AvoidMidnight()
	b, dir, upstream := openBrowser(t), t.TempDir(), httptest.NewServer(demo.New(demo.Config{}))
	t.Cleanup(upstream.Close)
	for name, text := range map[string]string{
		"noria.yaml":  strings.Replace(outagePolicy, "UPSTREAM", upstream.URL, 1),
		"prices.yaml": "demo: {input: 0, output: 1000, max_output: 100000}",
		"keys.yaml":   "- {sha256: " + identity.HashKey("ann") + ", id: ann, org: acme}",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var nodes []*harness.Node
	for _, name := range []string{"gw1", "gw2", "gw3"} {
		nodes = append(nodes, joinNamed(t, "shop", name, nodes,
			"--config", filepath.Join(dir, "noria.yaml"), "--http", "127.0.0.1:0", "--state", t.TempDir()))
	}
	wantCall(t, nodes, "ann", 8000, http.StatusOK)
	show := func(view string) {
		b.do(map[string]any{"do": "open", "url": "http://" + nodes[0].Addr.Admin + "/console#" + view, "width": 1280}, nil)
	}
	show("caller?name=ann")
	b.untilCard("limits", "$8.00 of $500.00 spent", "$8.00 of $900.00 spent")
	b.until("no unknown spend", func(s *pageState) bool { return !strings.Contains(s.Cards["limits"], "unknown") })

	nodes[1].Kill()
	nodes[2].Kill()
	b.until("no quorum", func(s *pageState) bool { return s.Outage != "" })
	for _, view := range []struct{ name, query, card, want string }{
		{"caller", "caller?name=ann", "limits", "A ban may be in effect"},
		{"report", "spend?limit=user", "spend", "Spend unknown"},
		{"team", "caller?name=acme", "team", "Usage in this period is unknown"},
		{"search", "search?text=nobody", "matches", "partitions were not listed"},
	} {
		show(view.query)
		b.untilCard(view.card, view.want)
		b.until("no figures", func(s *pageState) bool {
			return !strings.Contains(s.Desk, "$0.00") && !strings.Contains(s.Desk, "No usage") && !strings.Contains(s.Desk, "Remaining")
		})
		b.review("unknown-" + view.name)
	}
	show("fleet")
	b.do(map[string]any{"do": "look", "key": "ann"}, nil)
	b.until("an unknown level", func(s *pageState) bool { return strings.Contains(s.Inspector, "Unknown") })
	b.review("unknown-key")
}
