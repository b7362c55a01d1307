package gateway_test

import (
	"fmt"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
)

// An account's headers replace the client's and the route's, on calls and health checks, and stay
// behind on failover.
func TestAccountHeadersReachOnlyTheirAccount(t *testing.T) {
	const text = `
trusted_proxies: [192.0.2.7]
identities: {header: {id: X-User}, anonymous: deny}
limits: {tokens: {unit: llm_tokens, limit: 100000/m}}
schedulers: {s: {limits: [tokens], tenant: identity.id}}
routes:
  r:
    kind: openai
    scheduler: s
    headers: {X-Source: route}
    identity_headers: {X-Caller: identity.id}
    health: {path: /health}
    upstreams:
      - {url: "http://first", headers: {X-Project: first, X-Source: first, Api-Key: secret, Accept-Encoding: br}}
      - {url: "http://second", headers: {X-Project: second}, priority: 2}
      - {url: "http://third", priority: 3}`
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		got := map[string]string{}
		mock := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			mu.Lock()
			defer mu.Unlock()
			h := r.Header
			seen := fmt.Sprint(h["X-Project"], h["X-Source"], h["Api-Key"])
			if r.Method == http.MethodPost {
				seen += fmt.Sprint(" ", h["Authorization"], h["X-Caller"], h["Accept-Encoding"])
				if r.Host != "third" {
					w.WriteHeader(http.StatusTooManyRequests)
				}
			}
			if r.Method == http.MethodOptions {
				got["preflight"] = seen
			} else {
				got[r.Method+" "+r.Host] = seen
			}
		})
		f := newFixture(t, text, hosts{"first": mock, "second": mock, "third": mock})
		time.Sleep(time.Minute)
		res, body := f.do("POST", "/v1/chat/completions", guideChat, "X-User", "ann", "X-Caller", "forged",
			"X-Project", "client", "Authorization", "client", "Connection", "X-Source")
		f.do("OPTIONS", "/v1/chat/completions", "", "Origin", "https://app.example", "Access-Control-Request-Method", "POST")
		mu.Lock()
		defer mu.Unlock()
		if diff := cmp.Diff(map[string]string{
			"preflight":   "[] [] []",
			"GET first":   "[first] [first] [secret]",
			"GET second":  "[second] [route] []",
			"GET third":   "[] [route] []",
			"POST first":  "[first] [first] [secret] [] [ann] [identity]",
			"POST second": "[second] [route] [] [client] [ann] [identity]",
			"POST third":  "[client] [route] [] [client] [ann] [identity]",
		}, got); diff != "" || res.StatusCode != http.StatusOK {
			t.Errorf("got %d %s, and headers (-expected +got):\n%s", res.StatusCode, body, diff)
		}
	})
}
