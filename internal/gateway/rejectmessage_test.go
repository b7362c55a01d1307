package gateway_test

import (
	"encoding/json"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Every error format carries the same message, properly escaped, with the wait of Retry-After.
// Rejections that differ only in their wait are recorded as one.
func TestRejectionMessage(t *testing.T) {
	testtier.Long(t)
	const reason = `Rate limit "client" (1/h) exceeded: requested 1, remaining 0`
	for _, c := range []struct{ name, kind, path, contentType, body string }{
		{"problem", "", "/", "application/json", "{}"},
		{"grpc", "", "/shop.Cart/Add", "application/grpc", ""},
		{"openai", "kind: openai,", "/v1/chat/completions", "application/json", chat(10, "")},
		{"anthropic", "kind: anthropic,", "/v1/messages", "application/json", chat(10, "")},
		{"gemini", "kind: openai,", "/v1beta/models/m:generateContent", "application/json", "{}"},
		{"ollama", "kind: openai,", "/api/chat", "application/json", chat(10, "")},
		{"bedrock", "kind: openai,", "/model/m/converse", "application/json", "{}"},
		{"mcp", "kind: mcp,", "/", "application/json", `{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"search"}}`},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				node := startCluster(t, "a").Node("a")
				r := newFixtureAt(t, node, "limits: {client: {key: [client.ip], limit: 1/h}}\n"+
					"routes: {all: {path: /, "+c.kind+" upstreams: ['http://up'], limits: [client]}}", hosts{"up": http.HandlerFunc(hello)})
				r.do("POST", c.path, c.body, "Content-Type", c.contentType)
				for _, step := range []struct {
					sleep        time.Duration
					header, wait string
				}{{time.Second / 2, "3600", "1h"}, {90 * time.Second, "3510", "58m 30s"}, {3507 * time.Second, "3", "3s"}} {
					time.Sleep(step.sleep)
					res, body := r.do("POST", c.path, c.body, "Content-Type", c.contentType)
					want := reason + ". Retry in " + step.wait
					hasMessage := json.Valid([]byte(body)) && strings.Contains(body, strconv.Quote(want)) ||
						res.Header.Get("Grpc-Message") == want
					if !hasMessage || strings.Contains(body, "Too many requests:") || res.Header.Get("Retry-After") != step.header {
						t.Errorf("got %v %s, want %s and Retry-After %s", res.Header, body, want, step.header)
					}
				}
				got := node.Traffic().Refusals([]telemetry.Who{{Address: netip.MustParseAddr("192.0.2.7")}}, nil, 10)
				if len(got) != 1 || got[0].Count != 3 || got[0].Reason != reason {
					t.Errorf("recorded %+v, want one entry with count 3 and reason %s", got, reason)
				}
			})
		})
	}
}
