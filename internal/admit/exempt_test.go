package admit_test

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/internal/admit"
)

var update = flag.Bool("update", false, "rewrite the table in the security reference")

func TestSecurityReferenceShowsAll(t *testing.T) {
	const path = "../../docs/reference/security.md"
	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	at := regexp.MustCompile(`(?m)^\| exemption \|.*\n\|---.*\n((?:\|.*\n)*)`).FindSubmatchIndex(page)
	if at == nil {
		t.Fatalf("%s has no table of exemptions", path)
	}
	var rows strings.Builder
	for _, e := range exemptions() {
		fmt.Fprintf(&rows, "| `%s` | %s | %s | %s |\n", e.Name, e.Requests, e.Skips, e.Bound)
	}
	if *update {
		if err := os.WriteFile(path, []byte(string(page[:at[2]])+rows.String()+string(page[at[3]:])), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if diff := cmp.Diff(rows.String(), string(page[at[2]:at[3]])); diff != "" {
		t.Errorf("%s (-code +page, -update rewrites it):\n%s", path, diff)
	}
}

// An exemption is a kind of request that skips a check. Its texts are Markdown, for the security reference.
type exemption struct {
	Name     string
	Requests string // which requests it covers
	Skips    string
	Bound    string // what still applies, or how to turn it off
}

// exemptions lists every request that is served without an identity or without being charged. Code
// that lets another one through has a bug. The generated requests of e2e/internal/bypass accept only these.
func exemptions() []exemption {
	return []exemption{
		{
			Name: "preflight", Requests: "[CORS preflights](gateway.md#cors-preflights) at the gateway", Skips: "identity and limits",
			Bound: "forwarded ones carry nothing, and meet address denials and `" + admit.PreflightLimit + "` per client, or `" +
				admit.ProxyPreflightLimit + "` per undeclared load balancer; `forward_preflights: false` forwards none",
		},
		{
			Name: "skip", Requests: "paths and gRPC methods in the Go middleware's `Skip`, and gRPC health checks", Skips: "limits",
			Bound: "only the exact spelling",
		},
		{
			Name: "spelling", Requests: "[other spellings](policy.md#loose-matching) of a path, such as `/Login`, and method overrides, " +
				"if the route has `loose: false` or another upstream than the exact route",
			Skips: "that route or its conditions", Bound: "the route that matches exactly",
		},
		{
			Name: "form-method", Requests: "a `_method` field at `/v1/auth`, beyond the first 64 KiB of a form, or in a compressed or JSON body",
			Skips: "conditions on `method`, and the route of that method",
			Bound: "the guards for POST; add those of the other methods, or disable the field in the application",
		},
		{
			Name: "other-host", Requests: "requests for a route's path with [another Host](policy.md#other-hosts), " +
				"if the route has `loose: false`, or that host's route has another upstream or no host in common with it",
			Skips: "that route", Bound: "the route for that host",
		},
		{
			Name:     "proxy-route",
			Requests: "exact requests for which the proxy names a broader route at `/v1/auth`, unless theirs has `loose: true`",
			Skips:    "their route's limits", Bound: "its need for credentials, and the named route",
		},
		{
			Name: "oauth-metadata", Requests: "GET and HEAD for [OAuth resource metadata](mcp.md#oauth-discovery)", Skips: "identity",
			Bound: "the limits of its route",
		},
		{
			Name: "usage", Requests: "a caller's [own usage](gateway.md#self-service-usage-endpoint)", Skips: "limits",
			Bound: "needs credentials, has its own limit, and reaches no upstream",
		},
		{
			Name: "mcp-session", Requests: "MCP [session upkeep, streams and follow-up rounds](mcp.md#counted-requests)", Skips: "limits that count calls",
			Bound: "identity and `deny`",
		},
		{
			Name: "llm-free", Requests: "LLM requests [without a body, or that run no model](llm-metering.md#allowed-calls), and others under `unknown_paths: allow`",
			Skips: "token and dollar limits; model lists and token counts also skip the scheduler",
			Bound: "identity and the other limits; `calls: inference` rejects most",
		},
		{
			Name: "unmetered", Requests: "messages in a tunnel, such as a WebSocket; realtime sessions and fine-tuning",
			Skips: "limits on messages and usage",
			Bound: "identity, byte limits and the limits of the opening request; LLM and MCP routes reject them if they evade a limit, unless `unmetered: allow` is set",
		},
		{
			Name: "refund", Requests: "a status outside a limit's [`count`](gateway.md#counting-by-status), " +
				"and LLM calls that [fail or time out](llm-metering.md#reservations)",
			Skips: "the charge, which is refunded", Bound: "identity and the other limits",
		},
		{
			Name: "disconnect", Requests: "requests whose client disconnects", Skips: "concurrency limits, while the handler continues",
			Bound: "identity and the other limits",
		},
		{
			Name: "fail-open", Requests: "requests during an outage or overload, under `on_lost: allow` or a middleware or proxy that fails open",
			Skips: "limits", Bound: "[`on_lost`](limits.md#failure-modes-fail-open-or-fail-closed); a proxy that fails open also skips identity",
		},
	}
}
