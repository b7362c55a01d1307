package commands

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// The ledger is the cluster's replicated overrides and API keys, with their audit history.

const (
	mariasToken = "token-of-maria-0123456789"
	suesToken   = "token-of-sue-0123456789" // read-only
	appsToken   = "token-of-the-app-0123456789"
)

func adminsFlag(t *testing.T) string {
	t.Helper()
	return "--admin-token-file=" + tempFile(t, "maria "+mariasToken+"\nsue "+suesToken+" read-only\n")
}

// blockAnn is the body of a valid change.
const blockAnn = `{"changes":[{"action":"set","limit":"calls","for":{"identity.id":"ann"},"amount":"deny"}]}`

type adminClient struct {
	remote bool   // appears to be on another machine
	host   string // overrides the Host header
	token  string
	header map[string]string
}

// send sends a GET to n, or a POST of JSON if there is a body.
func (s adminClient) send(t *testing.T, n *testNode, target, body string) (status int, response string) {
	t.Helper()
	at, method := n.Addresses()[settings.PortAdmin], http.MethodGet
	if s.remote {
		at = n.remote["admin"]
	}
	if body != "" {
		method = http.MethodPost
	}
	q, err := http.NewRequestWithContext(t.Context(), method, "http://"+at+target, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	q.Host, q.Close = cmp.Or(s.host, q.Host), true
	q.Header.Set("Content-Type", "application/json")
	q.Header.Set("X-Noria-Token", s.token)
	for name, value := range s.header {
		q.Header.Set(name, value)
	}
	res, err := http.DefaultClient.Do(q)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	b, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatal(err)
	}
	return res.StatusCode, string(b)
}

// Permissions match security.md and /whoami in each token setup.
func TestCallerManagementPermissions(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	senders := map[string]adminClient{
		"local": {}, "remote": {remote: true}, "rebound": {host: "shop.example"},
		"app": {remote: true, token: appsToken}, "local-app": {token: appsToken},
		"sue": {remote: true, token: suesToken}, "local-sue": {token: suesToken}, "maria": {remote: true, token: mariasToken},
	}
	const local = "local local-app local-sue "
	apps := "--api-token-file=" + tempFile(t, "app "+appsToken)
	for name, c := range map[string]struct {
		args           []string
		reads, changes string
		who, hint      string
	}{
		"no tokens":         {[]string{"--insecure"}, local, local, "anonymous at 127.0.0.1", "--admin-token-file"},
		"tokens of callers": {[]string{apps}, local, "", "", "--admin-token-file"},
		"needs a token":     {[]string{"--admin-needs-token"}, "", "", "", "--admin-token-file"},
		"tokens of admins":  {[]string{"--insecure", apps, adminsFlag(t)}, "sue local-sue maria ", "maria ", "maria", "token"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := openNode(t, authMode{args: c.args, config: quotaPolicy(t)})
			for name, s := range senders {
				reads, changes := strings.Contains(" "+c.reads, " "+name+" "), strings.Contains(" "+c.changes, " "+name+" ")
				if status, response := s.send(t, n, "/usage?name=ann", ""); (status == http.StatusOK) != reads {
					t.Errorf("%s asks for usage: %d %s", name, status, response)
				}
				if status, response := s.send(t, n, callers.PathReport+"?limit=calls", ""); (status == http.StatusOK) != reads {
					t.Errorf("%s lists a limit: %d %s", name, status, response)
				}
				status, response := s.send(t, n, callers.PathChanges, blockAnn)
				if (status == http.StatusOK) != changes || !changes && !strings.Contains(response, c.hint) {
					t.Errorf("%s changes a limit: %d %s", name, status, response)
				}
				var rights callers.Sender
				_, response = s.send(t, n, callers.PathWhoami, "")
				if err := json.Unmarshal([]byte(response), &rights); err != nil || rights.Reads != reads ||
					rights.Changes != changes || (rights.WhyNot == "") != changes {
					t.Errorf("%s asks for its rights: %s", name, response)
				}
			}
			var who []string
			for r := range n.Node.Ledger().View().History() {
				who = append(who, r.Who)
			}
			if strings.Join(who, ", ") != c.who {
				t.Errorf("the history has changes by %q, want one by %q", who, c.who)
			}
		})
	}
}

// Browsers add cached admin credentials to cross-origin requests.
func TestCrossOriginRequestsChangeNothing(t *testing.T) {
	t.Parallel()
	for name, args := range map[string][]string{"no tokens": nil, "tokens of admins": {adminsFlag(t)}} {
		n := openNode(t, authMode{args: args, config: quotaPolicy(t)})
		send := func(header, value string) (int, string) {
			cached := "Basic " + base64.StdEncoding.EncodeToString([]byte("any:"+mariasToken))
			return adminClient{header: map[string]string{"Authorization": cached, header: value}}.send(t, n, callers.PathChanges, blockAnn)
		}
		for _, c := range [][3]string{
			{"Sec-Fetch-Site", "cross-site", "foreign-page"},
			{"Sec-Fetch-Site", "same-site", "foreign-page"},
			{"Origin", "http://shop.example", "foreign-page"},
			{"Origin", "http://127.0.0.1:1", "foreign-page"},
			{"Origin", "null", "foreign-page"},
			{"Content-Type", "text/plain", "bad-media-type"},
			{"Content-Type", "text/plain; x=application/json", "bad-media-type"},
			{"Content-Type", "application/x-www-form-urlencoded", "bad-media-type"},
			{"Content-Type", "multipart/form-data; boundary=x", "bad-media-type"},
			{"Content-Type", "", "bad-media-type"},
		} {
			if status, response := send(c[0], c[1]); !strings.Contains(response, "urn:noria:problem:"+c[2]) {
				t.Errorf("%s, with %s: %s: %d %s", name, c[0], c[1], status, response)
			}
		}
		if status, _ := (adminClient{token: mariasToken}).send(t, n, callers.PathChanges, ""); status != http.StatusMethodNotAllowed {
			t.Errorf("%s: a GET of the changes has the status %d", name, status)
		}
		if !n.Node.Ledger().View().IsEmpty() {
			t.Errorf("%s: a rejected request has changed the ledger", name)
		}
		if status, response := send("Sec-Fetch-Site", "same-origin"); status != http.StatusOK {
			t.Errorf("%s: the node's own page gets %d %s", name, status, response)
		}
	}
}

func TestLimitsAPIRejectsBadRequests(t *testing.T) {
	t.Parallel()
	n := openNode(t, authMode{config: quotaPolicy(t)})
	for _, c := range []struct {
		target, body string
		status       int
		want         string
	}{
		{"/usage?nam=ann", "", 400, "expected name or for"},
		{"/usage?name=ann&name=bob", "", 400, "may appear only once"},
		{"/usage?name=%zz", "", 400, "escape"},
		{"/usage?for=ann", "", 400, "PART=VALUE"},
		{"/limits?limit=calls", "", 400, "takes no parameters"},
		{"/limits/overrides?most=0", "", 400, "from 1 to 1000"},
		{"/limits/history?after=x", "", 400, "next"},
		{"/limits/changes?dry=1", blockAnn, 400, "takes no parameters"},
		{"/limits/changes", blockAnn + blockAnn, 400, "after the JSON object"},
		{"/limits/changes", "[]", 400, "JSON object"},
		{"/limits/changes", `{"changes":[{"amount":5}]}`, 400, "amount is a JSON number, expected a string"},
		{"/limits/changes", strings.Replace(blockAnn, "amount", "budget", 1), 400, `unknown field \"budget\"`},
		{"/limits/changes", `{"changes":[{"action":"remove","limit":"calls","for":{"identity.id":"ann"}}]}`, 404, "no-such-entry"},
	} {
		if status, response := (adminClient{}).send(t, n, c.target, c.body); status != c.status || !strings.Contains(response, c.want) {
			t.Errorf("%s with %s: %d %s, want %d and %q", c.target, c.body, status, response, c.status, c.want)
		}
	}
	if !n.Node.Ledger().View().IsEmpty() {
		t.Error("a rejected request has changed the ledger")
	}
}

// A read-only token sees callers but changes nothing. Without a token, names are hidden.
func TestReadOnlyTokenCommands(t *testing.T) {
	testtier.Realtime(t)
	t.Parallel()
	_, ready := serveNode(t, "--config", tempFile(t, quotaPolicy(t)), "--members-dir", "off", adminsFlag(t),
		"--api-token-file", tempFile(t, "app "+appsToken))
	d := limitsFixture{t, ready}
	maria, sue := "|--token-file|"+tempFile(t, "maria "+mariasToken), "|--token-file|"+tempFile(t, "sue "+suesToken)
	d.expectOutput("limits|set|calls|--for|identity.id=zora|deny"+maria, "after|deny")
	d.expectOutput("limits|history"+sue, "|maria|set|calls|identity.id=zora")
	d.expectOutput("usage|zora"+sue, "deny|override")
	for _, line := range []string{
		"limits|remove|calls|--for|identity.id=zora", "api-keys|create|--id|zora", "keys|rotate",
		"members|forget|b|--yes", "check|k|1/s|--node|" + ready.GRPC,
	} {
		if _, errs := d.run(cli.StatusUsage, line+sue); !strings.Contains(errs, "is read-only") {
			t.Errorf("%q with a read-only token fails with %q", line, errs)
		}
	}
	if _, errs := d.run(cli.StatusUsage, "limits|list"); !strings.Contains(errs, "--token-file") {
		t.Errorf("a list without a token fails with %q", errs)
	}
	d.expectOutput("events|--list"+sue, "zora")
	if out, _ := d.run(cli.StatusOK, "events|--list|--output|json"); strings.Contains(out, "zora") || strings.Contains(out, "maria") {
		t.Errorf("without a token, the events have names: %s", out)
	}
	for _, path := range []string{"/status", "/metrics", "/console/state"} {
		if status, body := fetch(t, "http://"+ready.Admin+path); status != http.StatusOK || strings.Contains(body, "zora") {
			t.Errorf("without a token, %s has the status %d, or the caller's name", path, status)
		}
	}
}
