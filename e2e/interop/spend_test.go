package interop

import (
	"bytes"
	"encoding/csv"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

const companyPolicy = `identities: {keys: {file: keys.yaml}, anonymous: deny}
prices: {file: prices.yaml}
limits:
  user: {unit: usd, key: identity.id, limit: quota 200 per month}
  team: {unit: usd, key: identity.org, limit: quota 1000 per month from day 15}
  company: {unit: usd, limit: quota 10000 per month}
routes:
  openai: {kind: openai, upstreams: [http://127.0.0.1:9009], limits: [user, team, company], llm: {reserve: strict}}
`

// openCompany opens the console of a cluster in which 108 users of 9 teams have spent money. The
// team search has spent $950, and its member new.hire nothing. Each user's API key is the user's
// ID.
func openCompany(t *testing.T) (*browser, []*harness.Node) {
	t.Helper()
	harness.AvoidMidnight()
	var ids []string
	var keys, page strings.Builder
	addKey := func(id, org string) {
		fmt.Fprintf(&keys, "- {sha256: %s, id: %s, org: %s}\n", identity.HashKey(id), id, org)
	}
	firsts, lasts := strings.Fields("tia raj ann omar lena kim bob eve mei sam ivo zoe"), strings.Fields("birch patel cole haddad weber sato diaz novak lund")
	for i, org := range strings.Fields("search support mobile growth sales data design legal finance") {
		for j := range firsts {
			first := (i + j) % len(firsts)
			id := firsts[first] + "." + lasts[(i+first)%len(lasts)] + "@example.com"
			ids = append(ids, id)
			addKey(id, org)
		}
	}
	addKey("new.hire@example.com", "search")
	for name, text := range map[string]string{
		"noria": companyPolicy, "keys": keys.String(), "prices": "demo: {input: 0, output: 1000, max_output: 100000}\n",
	} {
		fmt.Fprintf(&page, "```yaml\n# %s.yaml\n%s```\n\n", name, text)
	}
	b, nodes := openBrowser(t), startPageGateways(t, page.String())
	dollars := []int{200, 146, 118, 96, 88, 74, 63, 52, 45, 33, 24, 11}
	for i, id := range slices.Backward(ids) { // the largest call of a team is its last, so that all reservations fit
		wantCall(t, nodes, id, dollars[i%12]*(1000-i/12*110), http.StatusOK)
	}
	b.do(map[string]any{"do": "open", "url": "http://" + nodes[0].Addr.Admin + "/console", "width": 1280, "height": 860}, nil)
	b.until("how to log in", func(s *pageState) bool { return strings.Contains(s.Desk, "Unlock with a token") })
	b.do(map[string]any{"do": "unlock", "token": adminToken}, nil)
	b.untilCard("budget-team", "$4,788.00 spent across 9 budgets", "$950.00 of $1,000.00")
	return b, nodes
}

// downloadCSV downloads the report on the page, which must have the given file name, and returns
// its rows without the header.
func (b *browser) downloadCSV(name string) [][]string {
	b.t.Helper()
	dir := b.t.TempDir()
	b.do(map[string]any{"do": "download", "on": "[data-kind=csv]", "dir": dir}, nil)
	var text []byte
	b.until(name, func(*pageState) bool {
		text, _ = os.ReadFile(filepath.Join(dir, name)) // an error means that it is not there yet
		return len(text) > 0
	})
	text, hasMark := bytes.CutPrefix(text, []byte("\uFEFF"))
	if !hasMark {
		b.t.Errorf("%s has no byte order mark, so Excel misreads names that are not ASCII", name)
	}
	rows, err := csv.NewReader(bytes.NewReader(text)).ReadAll()
	if err != nil {
		b.t.Fatalf("%s: %v\n%s", name, err, text)
	}
	return rows[1:]
}

// An admin finds a user by part of her name, opens her team, raises its budget, and downloads the spend.
func TestConsoleTeamSpend(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	b, nodes := openCompany(t)
	wantCall(t, nodes, "new.hire@example.com", 1, http.StatusTooManyRequests)
	b.untilCard("budget-user", "$200.00 of $200.00")
	var bars []int
	b.do(map[string]any{"do": "bars"}, &bars)
	if len(bars) != 17 || bars[0] != 48 || bars[1] != 95 || bars[9] != 100 {
		t.Errorf("the bars are filled to %v percent", bars)
	}
	b.review("spend")

	b.find("nobody")
	b.untilCard("matches", "No API key or recent usage")
	b.find("BIRCH")
	b.untilCard("matches", "tia.birch@example.com", "raj.birch@example.com")
	b.review("search")
	b.find("Tia.Bir")
	b.untilCard("limits", "$200.00 of $200.00 spent")
	b.click(`.title [href="#caller?name=search"]`)
	s := b.untilCard("team", "tia.birch@example.com", "$200.00 of $200.00", "No usage:", "new.hire")
	if strings.Count(s.Cards["team"], "@") != 13 || !strings.Contains(s.Cards["refusals"], "new.hire") || strings.Contains(s.Desk, "Tier") {
		t.Errorf("the team's page is %s", s.Desk)
	}
	b.review("team")

	b.click(`[data-limit=team] [data-kind=set]`)
	b.fill("amount", "1500")
	b.review("amount")
	b.send("quota 1500.00 per month from day 15")
	b.closeForm()
	b.untilCard("limits", "$950.00 of $1,500.00 spent")
	if rows := b.downloadCSV("user-search-current.csv"); len(rows) != 12 ||
		!slices.Contains(rows[0], "tia.birch@example.com") || !slices.Contains(rows[0], "200.00") {
		t.Errorf("the team's CSV has %q", rows)
	}

	b.browseUsers()
	wantCall(t, nodes, "new.hire@example.com", 1, http.StatusOK)
	b.moveAndLimit(nodes)
}

// browseUsers reaches all users of openCompany, by paging and as CSV, and then opens the previous period.
func (b *browser) browseUsers() {
	b.t.Helper()
	b.click(`#nav [href="#callers"]`)
	b.click(`#budget-user .more a`)
	b.untilCard("spend", "across 108 budgets", "Next page")
	b.click(`#spend .more a`)
	if s := b.untilCard("spend", "First page"); strings.Count(s.Cards["spend"], "@") != 8 {
		b.t.Errorf("the second page is %s", s.Cards["spend"])
	}
	b.review("report")
	if rows := b.downloadCSV("user-current.csv"); len(rows) != 108 {
		b.t.Errorf("the CSV has %d rows, want those of both pages", len(rows))
	}
	b.click(`#spend [href*="period=previous"]`)
	b.untilCard("spend", "$0.00 spent", "No usage in this period")
	b.do(map[string]any{"do": "endPeriod"}, nil)
	b.click(`#spend [href*="sort=name"]`)
	b.untilCard("spend", "Closing figures as of", "last use.\n\nann.birch@example.com")
}

// moveAndLimit moves a new key to another team, which then pays for its calls, and sets amounts with other periods.
func (b *browser) moveAndLimit(nodes []*harness.Node) {
	b.t.Helper()
	key := b.createKey("intern", "search")
	b.find("intern")
	b.untilCard("limits", "intern")
	b.click(`#keys [data-kind=edit]`)
	b.fill("org", "labs")
	b.send("Done")
	b.closeForm()
	wantCall(b.t, nodes, key, 7000, http.StatusOK)
	b.untilCard("limits", "labs", "$7.00 of $1,000.00 spent")
	for _, set := range [][3]string{
		{"quota # per week", "12.5", "$12.50 per week"}, {"", "deny", "Blocked"}, {"#", "300", "$300.00 per month"},
	} {
		b.click(`[data-limit=user] [data-kind=set]`)
		b.do(map[string]any{"do": "select", "on": "#form [name=period]", "value": set[0]}, nil)
		b.fill("amount", set[1])
		b.send("Done")
		b.closeForm()
		b.untilCard("limits", set[2])
	}
}
