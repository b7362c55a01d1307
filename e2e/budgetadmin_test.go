package e2e

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// An admin corrects, overrides and renames a budget, whose spend API tokens cannot lower on any port.
func TestBudgetAdministration(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	const (
		admin, shop, search = "admin-token-0123456789", "shop-token-0123456789", "search-token-0123456789"
		key, ann            = `{"key":"4$user3:ann"`, " user --for identity.id=ann "
		budget              = "unit: usd, key: identity.id, limit: quota 10"
	)
	prices, admins := policyFile(t, "m: {input: 1, output: 2}"), policyFile(t, "maria "+admin)
	policy := func(limits string) string { return fmt.Sprintf("prices: {file: %q}\nlimits: {%s}", prices, limits) }
	path := policyFile(t, policy("user: {"+budget+"}, rate: {limit: 5/s burst 9}"))
	args := []string{
		"--config", path, "--state", t.TempDir(), "--redis", "127.0.0.1:0",
		"--admin-token-file", admins, "--api-token-file", policyFile(t, "shop "+shop+"\nsearch "+search),
	}
	n := harness.Serve(t, "a", nil, nil, args...)
	n.WaitReady()
	has := func(got, want string) {
		t.Helper()
		if !strings.Contains(got, want) {
			t.Errorf("got %s\nexpected %s", got, want)
		}
	}
	run := func(args ...string) string {
		r := harness.Run(t, nil, args...)
		return r.Stdout + r.Stderr
	}
	limits := func(line string) string {
		return run(append(strings.Fields("limits "+line), "--admin", n.Addr.Admin, "--token-file", admins)...)
	}

	has(limits("adjust"+ann+"--by +5 --id a"), "spent 5.00, by adjustment a of +5.00")
	has(limits("adjust"+ann+"--by -1.5 --id b"), "spent 3.50")
	for flags, want := range map[string]string{
		"--by +5 --id a": "counts once", "--by +6 --id a": "already exists", "--by 15 --id c": "signed amount",
		"--id c":  "--by is required",
		"--by +1": "requires an id", "--by -4 --id c": "negative", "--by +200 --id c": "raise the quota",
		"--for tier=x --by +1 --id c": "exactly one bucket",
	} {
		has(limits("adjust"+ann+flags), want)
	}
	has(limits("adjust rate --by +1 --id c"), "only a quota")
	has(limits("set"+ann+"$2,500"), "keeps the period")
	has(limits("set rate 7"), "ambiguous")
	has(limits("set"+ann+"30"), "quota 30.00")
	has(limits("set"+ann+"deny --until 1h"), "then quota 30.00")
	has(postWithToken(t, n.Addr.API+"/v1/check", shop, key+`,"limit":"quota 5"}`), "blocked or unlimited")
	export := limits("export")
	has(limits("import "+policyFile(t, "\ufeff"+strings.ReplaceAll(export, `"user"`, `" user "`))), "0 changed, 2 unchanged")
	for name, want := range map[string]string{
		"ann ": "ends with whitespace", "a\u00a0n": "contains an invisible", "\xe9": "UTF-8", `"`: "line 2",
	} {
		has(limits("import "+policyFile(t, strings.ReplaceAll(export, "ann", name))), want)
	}
	has(limits("remove"+ann), "restored quota 30.00")
	const adjust = `{"action":"adjust","limit":"rate","amount":"+1","id":"c","until":"2099-01-08 17:00:00+0100"}`
	for list, want := range map[string]string{
		strings.Repeat("0,", 1000) + "null": "too many changes", adjust: "not accept an expiry", adjust + ",{}": "only change",
	} {
		has(postWithToken(t, n.Addr.Admin+"/limits/changes", admin, `{"changes":[`+list+"]}"), want)
	}

	has(postWithToken(t, n.Addr.API+"/v1/reset", shop, key+"}"), "--api-budget-resets")
	const block = `,"limit":"quota 30000000000","duration_ms":60000}`
	has(postWithToken(t, n.Addr.API+"/v1/block", shop, key+block), "a block requires an admin token")
	has(postWithToken(t, n.Addr.API+"/v1/check", shop, `{"key":"5$offer","limit":"5/s"}`), `"allowed":true`)
	has(run("check", "4$user3:ann", "5/s", "--node", n.Addr.GRPC, "--token-file", policyFile(t, "shop "+shop)), "must use its limit")
	has(postWithToken(t, n.Addr.API+"/v1/reserve", shop, key+`,"limit":"quota 30000000000","cost":9,"id":"r"}`), `"allowed":true`)
	has(postWithToken(t, n.Addr.API+"/v1/cancel", search, key+`,"id":"r"}`), `"known":false`)
	replies := redisSession(t, n.Addr.Redis, "AUTH "+shop, "DEL 4$user3:ann", "CL.THROTTLE 4$user3:ann 9 9 1 -1",
		"NORIA.CANCEL 4$user3:ann r")
	has(replies, "a reset requires an admin token")
	has(replies, "a refund requires an admin token")
	has(limits("adjust"+ann+"--by +1 --id c"), "spent 4.50")

	writeFile(t, path, policy("person: {"+budget+"}"))
	n.Signal(syscall.SIGHUP)
	has(n.FindLine(1, "orphans a limit's spend"), `"limit":"user","bucket_count":1,"override_count":5`)
	n.Kill()
	renamed := "person: {renamed_from: user, " + budget + "}"
	has(run("config", "check", policyFile(t, policy(renamed+", user: {limit: 1/s}"))), "would share the spend")
	writeFile(t, path, policy(renamed))
	n = harness.Serve(t, "a", nil, nil, append(args, "--api-budget-resets")...)
	n.WaitReady()
	has(limits("adjust person --for identity.id=ann --by +1 --id c"), "$25.50")
	has(postWithToken(t, n.Addr.API+"/v1/block", shop, key+block), `"blocked":true`)
	has(run("check", "4$user3:ann", "quota 30000000000", "--node", n.Addr.GRPC, "--token-file", admins), "the key is banned")
	has(limits("history person"), "blocked for 1m")
	has(postWithToken(t, n.Addr.API+"/v1/reset", shop, key+"}"), `"reset":true`)
	has(limits("history person"), "API client shop")
	has(postWithToken(t, n.Addr.Admin+"/console/check", admin, key+`,"limit":"5/m","cost":"1"}`), `"allowed":true`)
}

// postWithToken posts JSON to target, an address with a path, and returns the response body.
func postWithToken(t *testing.T, target, token, body string) string {
	t.Helper()
	q, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+target, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	q.Header, q.Close = http.Header{"Authorization": {"Bearer " + token}, "Content-Type": {"application/json"}}, true
	res, err := http.DefaultClient.Do(q)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// redisSession sends inline commands on one connection, and returns all replies.
func redisSession(t *testing.T, addr string, commands ...string) string {
	t.Helper()
	c, err := new(net.Dialer).DialContext(t.Context(), "tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(harness.Hang))
	fmt.Fprint(c, strings.Join(commands, "\r\n"), "\r\nQUIT\r\n")
	text, err := io.ReadAll(c)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
