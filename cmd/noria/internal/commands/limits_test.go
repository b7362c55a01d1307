package commands

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

const annsKey = "key-of-ann-0123456789"

func tempFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// quotaPolicy uses quotas without a period, so tests are independent of the time of day.
func quotaPolicy(t *testing.T) string {
	t.Helper()
	keys := tempFile(t, fmt.Sprintf("keys: [{sha256: %x, id: ann, tier: pro, org: acme}]", sha256.Sum256([]byte(annsKey))))
	return "identities: {keys: {file: " + keys + `}}
limits:
  calls: {key: identity.id, tiers: {pro: quota 2, default: quota 1}}
  team: {key: identity.org, limit: quota 100}
routes: {web: {limits: [calls, team]}}
`
}

// A limitsFixture runs commands against a node with quotaPolicy.
type limitsFixture struct {
	t     *testing.T
	ready readyLine
}

func newLimitsFixture(t *testing.T) limitsFixture {
	t.Helper()
	_, ready := serveNode(t, "--config", tempFile(t, quotaPolicy(t)), "--members-dir", "off")
	return limitsFixture{t, ready}
}

// run runs a |-separated command line and requires the exit status.
func (d limitsFixture) run(status int, line string) (stdout, stderr string) {
	d.t.Helper()
	got, stdout, stderr := runCLI(d.t,
		[]string{"NORIA_CLIENT_ADMIN=" + d.ready.Admin, "NORIA_CLIENT_TIMEOUT=" + waitTimeout.String()}, strings.Split(line, "|")...)
	if got != status {
		d.t.Fatalf("%q exits with %d, want %d:\n%s%s", line, got, status, stdout, stderr)
	}
	return stdout, stderr
}

// expectOutput requires want in order, with | between table cells. It returns stderr.
func (d limitsFixture) expectOutput(line string, want ...string) (stderr string) {
	d.t.Helper()
	out, stderr := d.run(cli.StatusOK, line)
	rest := regexp.MustCompile(`  +`).ReplaceAllString(out, "|")
	for _, w := range want {
		var found bool
		if _, rest, found = strings.Cut(rest, w); !found {
			d.t.Fatalf("%q prints\n%s\nwant %q", line, out, want)
		}
	}
	return stderr
}

// expectStatuses sends one request as ann per status.
func (d limitsFixture) expectStatuses(statuses ...int) {
	d.t.Helper()
	for i, want := range statuses {
		q, err := http.NewRequestWithContext(d.t.Context(), http.MethodGet, "http://"+d.ready.API+"/v1/auth/web", nil)
		if err != nil {
			d.t.Fatal(err)
		}
		q.Header.Set("Authorization", "Bearer "+annsKey)
		res, err := http.DefaultClient.Do(q)
		if err != nil {
			d.t.Fatal(err)
		}
		res.Body.Close()
		if res.StatusCode != want {
			d.t.Fatalf("request %d of ann gets %s, want %d", i+1, res.Status, want)
		}
	}
}

// An operator looks up a rejected caller, changes its limit and reads the history.
func TestSupportCase(t *testing.T) {
	testtier.Realtime(t)
	t.Parallel()
	d := newLimitsFixture(t)
	d.expectStatuses(200, 200, 429)
	d.expectOutput("usage|ann", "ann, tier pro (api key), organization acme", "calls|identity.id=ann|quota 2|tier pro|2|0|0|never",
		"team|identity.org=acme|quota 100|policy|2|0|98", "Recent rejections", "|ann|calls|identity.id=ann|1|1|0|")
	d.expectOutput("usage|--for|identity.org=acme|--limit|team", "team|identity.org=acme|quota 100")
	d.expectOutput("usage|newcomer|--tier|pro", "tier pro (given)", "calls|identity.id=newcomer|quota 2")
	d.expectOutput("limits", "calls|requests|identity.id|3|1|0|default: quota 1; pro: quota 2", "Closest", "calls|identity.id=ann")

	const grant = "limits|grant|calls|--for|identity.id=ann|1|--id|ticket-1"
	d.expectOutput(grant, "before|quota 2", "after|quota 3", "on 1 of 1 node", "quota 3|tier pro + 1 grant|2|0|1")
	d.expectOutput(grant, "Nothing was changed", "quota 3|")
	d.expectStatuses(200, 429)

	d.expectOutput("limits|set|--why|launch|calls|quota 10|--for|identity.id=ann|--until|7d", "after|quota 10 until",
		"quota 11|override + 1 grant|3|0|8")
	d.expectOutput("limits|list|calls|--name|ann", "identity.id=ann|quota 10|-|", "|anonymous at 127.0.0.1|launch",
		"identity.id=ann|+1|ticket-1")
	d.expectOutput("limits|remove|calls|--id|ticket-1", "quota 10|override|3|0|7")
	d.expectOutput("limits|remove|calls|--for|identity.id=ann", "quota 2|tier pro")
	d.expectStatuses(429)
	d.expectOutput("limits|reset|calls|--for|identity.id=ann", "quota 2|tier pro|0|0|2")
	d.expectStatuses(200)
	d.expectOutput("limits|set|calls|--for|tier=pro|deny", "after|deny")
	d.expectStatuses(429)
	d.expectOutput("limits|history|--name|ann", "|reset|", "|remove|", "|remove|", "|set|", "|launch", "|grant|")

	var u callers.Usage
	out, _ := d.run(cli.StatusOK, "usage|ann|--limit|calls|--output|json")
	if err := json.Unmarshal([]byte(out), &u); err != nil || len(u.Limits) != 1 || u.Limits[0].Amount != "deny" {
		t.Errorf("usage prints %s: %v", out, err)
	}
}

func TestRejectedChangesHaveNoEffect(t *testing.T) {
	testtier.Realtime(t)
	t.Parallel()
	d := newLimitsFixture(t)
	for _, c := range []struct {
		line   string
		status int
		want   string
	}{
		{"limits|set|cals|--for|identity.id=ann|deny", cli.StatusUsage, "did you mean calls?"},
		{"limits|set|calls|--for|model=x|deny", cli.StatusUsage, `no part "model"`},
		{"limits|set|calls|deny", cli.StatusUsage, "selects no callers"},
		{"limits|set|calls|--for|identity.id=ann|deny|--until|2020-01-01", cli.StatusUsage, "in the past"},
		{"limits|set|calls|--for|identity.id=ann|HTTPS", cli.StatusUsage, "not a valid amount"},
		{"limits|remove|calls|--for|identity.id=ann", cli.StatusFailed, "no override"},
		{"limits|remove|calls|--id|t", cli.StatusFailed, "no grant"},
		{"limits|import|" + tempFile(t, `{"changes":[{"acton":"set"}]}`), cli.StatusUsage, `unknown field "acton"`},
		{"limits|import|" + tempFile(t, `{"changes":[]} {}`), cli.StatusUsage, "unexpected data after"},
		{"usage|ann|--admin|" + d.ready.API, cli.StatusUnreachable, "No such path"},
	} {
		if out, errs := d.run(c.status, c.line); out != "" || !strings.Contains(errs, c.want) {
			t.Errorf("%q prints %q and %q, want only the error %q", c.line, out, errs, c.want)
		}
	}
	d.expectOutput("limits|history", "No changes recorded")
}

func TestLimitsOutputEscapesControlChars(t *testing.T) {
	testtier.Realtime(t)
	t.Parallel()
	d := newLimitsFixture(t)
	const text = "x\x1b[2J\u009b\u202e\t\nforged"
	for _, line := range []string{
		"limits|set|calls|deny|--for|identity.id=" + text + "|--why|" + text,
		"usage|" + text, "usage|unknown" + text, "usage|" + text + "|--output|json", "limits|list", "limits|history", "limits|export",
	} {
		out, errs := d.run(cli.StatusOK, line)
		all := out + errs
		if !strings.Contains(all, "forged") || strings.Contains(all, "\nforged") ||
			strings.ContainsFunc(all, func(r rune) bool { return r != '\n' && !unicode.IsPrint(r) }) {
			t.Errorf("%q prints %q", line, all)
		}
	}
}

// Imports round-trip across batches and pages, are idempotent and skip expired entries.
func TestExportImport(t *testing.T) {
	testtier.Realtime(t)
	t.Parallel()
	from, to := newLimitsFixture(t), newLimitsFixture(t)
	changes := []string{
		`{"action":"set","limit":"calls","for":{"identity.id":"gone"},"amount":"deny","until":"2020-01-01T00:00:00Z"}`,
		`{"action":"grant","limit":"calls","for":{"identity.id":"ann"},"amount":"5","id":"t-1","until":"7d","why":"<b>\n"}`,
	}
	for i := range callers.MaxChanges {
		changes = append(changes, fmt.Sprintf(`{"action":"set","limit":"calls","for":{"identity.id":"u%d"},"amount":"quota %d"}`, i, i+1))
	}
	file := func(changes ...string) string { return tempFile(t, `{"changes":[`+strings.Join(changes, ",")+"]}") }
	if errs := from.expectOutput("limits|import|"+file(changes...),
		"1,001 changed, 0 unchanged, 1 expired"); !strings.Contains(errs, "identity.id=gone was skipped") {
		t.Errorf("import warns %q, want the expired entry", errs)
	}
	exported, _ := from.run(cli.StatusOK, "limits|export")
	path := tempFile(t, exported)
	to.expectOutput("limits|import|"+path, "1,001 changed, 0 unchanged")
	to.expectOutput("limits|import|"+path, "0 changed, 1,001 unchanged")
	if again, _ := to.run(cli.StatusOK, "limits|export"); again != exported {
		t.Errorf("the export after an import differs:\n%.500s\nwant\n%.500s", again, exported)
	}
	for _, list := range []string{"limits|list", "limits|history"} {
		if out, _ := to.run(cli.StatusOK, list); strings.Count(out, "\n") != 1+1001 {
			t.Errorf("%q prints %d lines, want a header and all 1,001", list, strings.Count(out, "\n"))
		}
	}
	bad := slices.Concat(changes[2:], []string{`{"action":"set","limit":"nothing","for":{"a":"b"},"amount":"deny"}`})
	if _, errs := to.run(cli.StatusUsage, "limits|import|"+file(bad...)); !strings.Contains(errs, "imported the first 1,000 changes") {
		t.Errorf("an import whose second batch is rejected fails with %q", errs)
	}
}

// Keys are shown decoded, and peeking at a caller's name warns that no such bucket exists.
func TestRawKeys(t *testing.T) {
	testtier.Realtime(t)
	t.Parallel()
	d := newLimitsFixture(t)
	d.expectOutput("ring|5:calls3:ann|user:42", "calls: ann|", "user:42|")
	d.expectOutput("ring|5:calls3:ann|--output|json", `"key":"5:calls3:ann","shown":"calls: ann"`)
	check := "check|ann|quota 5|--node|" + d.ready.GRPC
	if errs := d.expectOutput(check+"|--cost|0", "allowed"); !strings.Contains(errs, `No bucket named "ann"`) ||
		!strings.Contains(errs, "noria usage ann") {
		t.Errorf("a peek without a bucket explains %q", errs)
	}
	for _, line := range []string{check, check + "|--cost|0"} {
		if errs := d.expectOutput(line, "remaining|4"); errs != "" {
			t.Errorf("%q explains %q, although there is a bucket", line, errs)
		}
	}
}

// Dollar amounts round-trip, and imports never confuse them with tokens.
func TestLimitsCommandsInDollars(t *testing.T) {
	testtier.Realtime(t)
	t.Parallel()
	_, ready := serveNode(t, "--members-dir", "off", "--http", "127.0.0.1:0", "--config",
		tempFile(t, "prices: {file: "+tempFile(t, "m: {input: 1, output: 2}")+`}
identities: {keys: {}}
limits: {calls: {unit: usd, key: identity.id, limit: quota 5000}}
routes: {r: {kind: openai, upstreams: ['http://127.0.0.1:1'], limits: [calls], llm: {reserve: strict}}}`))
	dollars, requests := limitsFixture{t, ready}, newLimitsFixture(t)
	dollars.expectOutput("limits|grant|calls|--for|identity.id=ann|0.125|--id|t-1", "by grant t-1 of 0.125",
		"quota 5000.125|policy + 1 grant|$0.00|$0.00|$5,000.125")
	exported, _ := dollars.run(cli.StatusOK, "limits|export")
	dollars.expectOutput("limits|import|"+tempFile(t, exported), "0 changed, 1 unchanged")
	requests.run(cli.StatusUsage, "limits|import|"+tempFile(t, exported))

	requests.expectOutput("limits|set|calls|--for|identity.id=ann|quota 50000")
	exported, _ = requests.run(cli.StatusOK, "limits|export")
	if _, errs := dollars.run(cli.StatusUsage, "limits|import|"+tempFile(t, exported)); !strings.Contains(errs,
		"write dollars with a decimal point") {
		t.Errorf("the import of requests as money fails with %q", errs)
	}
}
