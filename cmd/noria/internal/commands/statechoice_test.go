package commands

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// limitPolicy returns a policy whose only limit, l, has the given fields.
func limitPolicy(fields string) string {
	return "limits: {l: {" + fields + "}}\nroutes: {r: {limits: [l]}}\n"
}

// serve needs --state exactly if a restart would lose API keys, a budget or a long quota.
func TestStateMustBeChosen(t *testing.T) {
	const (
		users    = "identities: {header: {id: X-User, tier: X-Tier}}\ntrusted_proxies: [127.0.0.1]\n"
		upstream = "--upstream=http://127.0.0.1:9"
	)
	prices := filepath.Join(t.TempDir(), "prices.yaml")
	if err := os.WriteFile(prices, []byte("m: {input: 1, output: 1}"), 0o600); err != nil {
		t.Fatal(err)
	}
	daily, keys := limitPolicy("limit: quota 5 per day"), "identities: {keys: {}}\n"+limitPolicy("key: identity.id, limit: 5/s")
	budget := "prices: {file: " + prices + "}\nlimits: {l: {unit: usd, limit: quota 5 per hour}}\n" +
		"routes: {r: {kind: openai, upstreams: 'http://127.0.0.1:9', limits: [l], llm: {reserve: strict}}}\n"
	for _, c := range []struct {
		text, want string
		flags, env []string
	}{
		{text: daily, want: "reset limit l (quota 5 per day): start the node with --state DIR on a disk that outlives it, or with --state off"},
		{text: keys, want: "identities.keys"},
		{text: budget, want: "the budget of limit l"},
		{text: limitPolicy("limit: quota 5"), want: "limit l (quota 5)"},
		{text: limitPolicy("limit: quota 5 per week"), want: "limit l"},
		{text: limitPolicy("limit: quota 5 per month from day 15"), want: "limit l"},
		{text: limitPolicy("limit: quota 5 per year"), want: "limit l"},
		{text: limitPolicy("limit: quota 5 per day, shadow: true"), want: "limit l"},
		{text: users + limitPolicy("key: identity.id, tiers: {free: 1/d, pro: quota 5 per day}"), want: "limit l (quota 5 per day)"},
		{text: limitPolicy("limit: 5/s"), env: []string{"NORIA_LIMITS_L_LIMIT=quota 5"}, want: "limit l (quota 5)"},
		{flags: []string{upstream, "--limit=quota 5 per day"}, want: "(quota 5 per day)"},
		{text: daily, flags: []string{"--role=holder"}, want: "--state is not set"},

		{flags: []string{upstream}},
		{text: limitPolicy("limit: quota 5 per hour")},
		{text: limitPolicy("limit: 5/d")},
		{text: limitPolicy("limit: window 5 per 1d")},
		{text: limitPolicy("limit: sliding 5 per 1d ban 1h")},
		{text: users + limitPolicy("key: identity.id, tiers: {free: 5/s, pro: unlimited, suspended: deny}")},

		{text: daily, flags: []string{"--state", t.TempDir()}},
		{text: daily, flags: []string{"--state=off"}},
		{text: daily, env: []string{"NORIA_STATE_DIR=off"}},
		{text: daily + "state: {dir: off}"},
		{text: keys, flags: []string{"--role=gateway"}},
		{text: keys, flags: []string{"--role=gateway", "--state=off"}},
		{text: keys + "state: {dir: off}", flags: []string{"--role=gateway"}},
	} {
		expectStartupError(t, c.text, c.flags, c.env, c.want)
	}
}

// Without --serve-flags, config check cannot know whether serve gets --state.
func TestConfigCheckAloneNeedsNoState(t *testing.T) {
	path := writeConfig(t, limitPolicy("limit: quota 5 per day"))
	if status, out, errs := runCLI(t, nil, "config", "check", "--strict", path); status != cli.StatusOK {
		t.Errorf("config check exits with %d: %s%s", status, out, errs)
	}
}

func TestFleetAndRatelimitNeedNoState(t *testing.T) {
	testtier.Realtime(t)
	startFleet(t, "--nodes", "1", "--config", writeConfig(t, limitPolicy("limit: quota 5 per day")))

	rules := t.TempDir()
	if err := os.WriteFile(filepath.Join(rules, "a.yaml"),
		[]byte("domain: a\ndescriptors: [{key: k, rate_limit: {unit: day, requests_per_unit: 1}}]"), 0o600); err != nil {
		t.Fatal(err)
	}
	r := start(t, nil, append([]string{ratelimit, "--rls-config", rules, "--upstream=http://127.0.0.1:9", "--limit=quota 5"},
		withFreePorts()...)...)
	r.waitLine(r.err, `"msg":"ready"`)
}

// A restart reopens a quota with off, which creates no files. ./off is a directory like any other.
func TestStateOffIsNoDirectory(t *testing.T) {
	testtier.Realtime(t)
	up := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer up.Close()
	for _, c := range []struct {
		field, flags string
		isKept       bool
	}{
		{flags: "--state=off"},
		{field: "state: {dir: off}"},
		{flags: "--state=./off", isKept: true},
		{field: "state: {dir: ./off}", isKept: true},
	} {
		t.Chdir(t.TempDir())
		if err := os.WriteFile("noria.yaml", []byte("gateway: {limit: quota 1, upstream: '"+up.URL+"'}\n"+c.field), 0o600); err != nil {
			t.Fatal(err)
		}
		var status int
		for range 2 {
			r, ready := serveWithEnv(t, nil, strings.Fields("--name=a --config=noria.yaml "+c.flags)...)
			status, _ = fetch(t, "http://"+ready.HTTP)
			r.stop()
			r.wait()
		}
		want := map[bool]int{false: http.StatusOK, true: http.StatusTooManyRequests}[c.isKept]
		if _, err := os.Stat("off"); status != want || (err == nil) != c.isKept {
			t.Errorf("%+v: after a restart, the status is %d, want %d; the directory gives %v", c, status, want, err)
		}
	}
}
