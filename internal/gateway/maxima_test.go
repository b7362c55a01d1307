package gateway_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// numbered repeats format n times, with each # replaced by the repetition's index.
func numbered(n int, format string) string {
	var b strings.Builder
	for i := range n {
		b.WriteString(strings.ReplaceAll(format, "#", fmt.Sprint(i)))
	}
	return b.String()
}

func numberedList(n int, format string) string {
	return "[" + strings.TrimSuffix(numbered(n, format+", "), ", ") + "]"
}

// accountsPolicy returns a scheduled route whose accounts each have the given number of limits.
func accountsPolicy(accounts, limits int) string {
	return "limits:\n" + numbered(accounts, strings.ReplaceAll(numbered(limits, "  a@-#: {limit: 100/s}\n"), "@", "#")) +
		"schedulers: {s: {tenant: client.ip}}\nroutes:\n  r:\n    scheduler: s\n    upstreams:\n" +
		numbered(accounts, "      - {url: 'http://u#', priority: 100, limits: "+strings.ReplaceAll(numberedList(limits, "a@-#"), "@", "#")+"}\n")
}

// routePolicy returns a route to one upstream, with further fields.
func routePolicy(fields ...string) string {
	return "routes:\n  r:\n    upstreams: http://u0\n    " + strings.Join(fields, "\n    ") + "\n"
}

// A maximum is a policy at a documented bound, and the requests that it must serve.
type maximum struct {
	name, policy string
	upstreams    int // that must all get traffic; 0 means 1
	path, body   string
	headers      []string
}

func documentedMaxima() []maximum {
	const (
		scheduler = "limits: {l: {limit: 1000/s}}\nschedulers: {s: {limits: l}}\n"
		chatPath  = "/v1/chat/completions"
		chat      = `{"model": "m99-x", "max_tokens": 100000000, "messages": []}`
		tokens    = "limits: {l: {unit: llm_tokens, limit: quota 100000000000 per day}}\n"
	)
	urls := "routes:\n  r:\n    upstreams: " + numberedList(100, "'http://u#'") + "\n"
	name, long := strings.Repeat("n", 48), strings.Repeat("v", 1000)
	return []maximum{
		{name: "100 upstreams", policy: urls, upstreams: 100},
		{name: "100 scheduled upstreams", policy: scheduler + urls + "    scheduler: s\n", upstreams: 100},
		{name: "34 accounts with 3 limits", policy: accountsPolicy(34, 3), upstreams: 34},
		{name: "64 accounts with 2 limits", policy: accountsPolicy(64, 2), upstreams: 64},
		{name: "10 accounts with 100 limits", policy: accountsPolicy(10, 100), upstreams: 10},
		{
			name: "100 limits each in a route and its scheduler",
			policy: "limits:\n" + numbered(100, "  l#: {limit: 100/s}\n  s#: {limit: 100/s}\n") +
				"schedulers: {s: {limits: " + numberedList(100, "s#") + "}}\n" +
				routePolicy("scheduler: s", "limits: "+numberedList(100, "l#")),
		},
		{
			name:   "100 concurrency limits",
			policy: "limits:\n" + numbered(100, "  l#: {unit: concurrency, limit: 9}\n") + routePolicy("limits: "+numberedList(100, "l#")),
		},
		{
			name: "8 key parts, longest names, tier weight and spare",
			policy: fmt.Sprintf("identities: {keys: {}, anonymous: allow}\nlimits: {%[1]s: {limit: 100/s, key: %[2]s}}\n"+
				"schedulers: {%[1]s: {limits: %[1]s, tenant: %[2]s, tiers: {default: 1000}, spare: 90%%, low: 'method == \"POST\"'}}\n",
				name, numberedList(8, "header.X-#")) + routePolicy("scheduler: "+name),
			headers: strings.Fields(numbered(8, "X-# "+long+" ")),
		},
		{name: "segment 32", policy: "limits: {l: {limit: 100/s, key: segment.32}}\n" + routePolicy("limits: l"), path: numbered(32, "/#")},
		{
			name: "100 hosts, origins and trusted proxies",
			policy: "trusted_proxies: " + numberedList(100, "192.0.2.#") + "\nipv6_bits: 128\n" +
				routePolicy("hosts: "+strings.Replace(numberedList(100, "h#"), "h99", "gateway", 1), "cors: "+numberedList(100, "'https://o#'")),
			headers: []string{"Origin", "https://o99"},
		},
		{name: "max_header", policy: routePolicy("max_header: 1MiB"), headers: []string{"X-Large", strings.Repeat("v", 1<<20-200)}},
		{
			name: "queue, retries, timeouts and max_body",
			policy: scheduler + routePolicy("scheduler: s", "queue: {wait: 10m, requests: 1000000}", "retries: 5", "max_body: 1024GiB",
				"timeout: 1h", "read_timeout: 1h", "idle_timeout: 24h", "upstream_idle: 1h", "health: {path: /, interval: 1h, timeout: 1m}"),
			body: long,
		},
		{
			name: "LLM reservations",
			policy: tokens + routePolicy("kind: openai", "limits: l", "max_body: 100MiB",
				"llm: {default_max_tokens: 100000000, reserve_at_most: 100000000, chars_per_token: 100}"),
			path: chatPath, body: chat,
		},
		{
			name:   "LLM slices",
			policy: tokens + routePolicy("kind: openai", "limits: l", "llm: {reserve: slices, slice: 100000000}"),
			path:   chatPath, body: chat,
		},
		{
			name: "1000 model patterns, and 100 models of an account",
			policy: "models:\n" + numbered(1000, "  m#: m#-*\n") +
				"routes: {r: {kind: openai, upstreams: [{url: 'http://u0', models: " + numberedList(100, "m#") + "}]}}\n",
			path: chatPath, body: chat,
		},
	}
}

func TestPolicyServesAtDocumentedMaxima(t *testing.T) {
	testtier.Slow(t)
	for _, m := range documentedMaxima() {
		t.Run(m.name, func(t *testing.T) { synctest.Test(t, m.serve) })
	}
}

// serve sends requests through two nodes, so that at least one is not the scheduler's holder.
func (m maximum) serve(t *testing.T) {
	var served sync.Map
	up := hosts{}
	for i := range max(m.upstreams, 1) {
		up[fmt.Sprint("u", i)] = http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			if r.Method == http.MethodPost { // not a health check
				served.Store(i, true)
			}
		})
	}
	c := startCluster(t, "a", "b")
	for _, node := range []string{"a", "b"} {
		r := newFixtureAt(t, c.Node(node), m.policy, up)
		served.Clear()
		for i := range len(up) {
			for sent := 0; !hasKey(&served, i); sent++ {
				if sent > 20*len(up) {
					t.Fatalf("at %s, upstream %d gets no traffic", node, i)
				}
				if res, body := r.do(http.MethodPost, m.path, m.body, m.headers...); res.StatusCode != http.StatusOK {
					t.Fatalf("at %s: status %d: %.300s", node, res.StatusCode, body)
				}
			}
		}
		if log := r.log.String(); strings.Contains(log, "level=ERROR") {
			t.Errorf("log of %s: %s", node, log)
		}
	}
}

func hasKey(m *sync.Map, key int) bool {
	_, ok := m.Load(key)
	return ok
}

func TestRouteWithTooManyLimitsIsRejected(t *testing.T) {
	_, err := policy.Parse("noria.yaml", []byte(accountsPolicy(11, 91)), nil)
	if got := fmt.Sprint(err); !strings.Contains(got, "1001 limits") || !strings.Contains(got, fmt.Sprint("at most ", protocol.MaxChecks, ";")) {
		t.Errorf("got %v, want an error with the count and the bound", err)
	}
}

// The server's header bound rises only for a first policy that needs it, and no reload exceeds it.
func TestHeaderBoundIsFixedAtStart(t *testing.T) {
	for first, bound := range map[string]int{"32KiB": 256 << 10, "512KiB": 512 << 10} {
		g, err := gateway.New(gateway.Config{Policy: parse(t, routePolicy("max_header: "+first)), Limiter: new(cluster.Node)})
		if err != nil {
			t.Fatal(err)
		}
		use := func(size int) error { return g.Use(parse(t, routePolicy(fmt.Sprint("max_header: ", size)))) }
		if err := errors.Join(use(1024), use(bound)); err != nil {
			t.Errorf("after %s: %v", first, err)
		}
		if err := use(bound + 1); !errors.Is(err, gateway.ErrConfig) || !strings.Contains(err.Error(), fmt.Sprint(bound, "; restart")) {
			t.Errorf("after %s: got %v, want an error with the bound and the remedy", first, err)
		}
		if got := gateway.NewServer(g, nil).MaxHeaderBytes; got != bound {
			t.Errorf("after %s: the server allows %d bytes, want %d", first, got, bound)
		}
	}
}
