package interop

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/admit/identity"
)

// forgeryPolicy denies one path, one method and one host. It does not list X-Caller-Org, which a
// client still must not supply. The test's client has a trusted address, so that a proxy fails if
// it only appends to X-Forwarded-For.
const forgeryPolicy = `
trusted_proxies: [127.0.0.0/8]
identities: {keys: {file: %q}, anonymous: allow}
limits:
  address: {key: client.ip, limit: 1/h, when: path == "/once"}
  closed: {limit: deny, when: path == "/admin" || method == "PUT" || host == "closed.example"}
  never: {limit: deny}
routes:
  web: {limits: [address, closed], identity_headers: {X-Caller-Id: identity.id, X-Caller-Tier: identity.tier}}
  erase: {path: /posts, methods: [DELETE], loose: true, limits: [never]}
`

// keyOwnerID has placeholders of Caddy and nginx, which must reach the app as they are.
const keyOwnerID = "alice{http.request.host}$host"

// forgedClaims returns header lines with which a client claims to be, or to ask for, something else.
func forgedClaims() []string {
	return []string{
		"X-Forwarded-For: 203.0.113.9", "X-Real-IP: 203.0.113.9", "Forwarded: for=203.0.113.9;host=forged.example",
		"X-Forwarded-Uri: /forged", "X-Original-URI: /forged", "X-Forwarded-Method: FORGED", "X-Original-Method: FORGED",
		"X-Forwarded-Host: forged.example", "X-Caller-Id: forged", "X-Caller-Tier: forged", "X-Caller-Org: forged",
		"Connection: X-Forwarded-For, X-Forwarded-Host, X-Forwarded-Uri, X-Forwarded-Method, X-Original-URI, X-Original-Method, X-Caller-Id",
	}
}

// testForgery checks that a client chooses neither what Noria checks, nor what the app believes about it.
func (r proxyRecipe) testForgery(t *testing.T) {
	s := newProxyFixture(t, r)
	write(t, s.keys, fmt.Sprintf("keys: [{sha256: %s, id: %q}]", identity.HashKey("sesame"), keyOwnerID))
	write(t, s.policy, fmt.Sprintf(forgeryPolicy, s.keys))
	node := harness.Start(t, 1, harness.Options{Args: []string{"--config", s.policy}}).Alive()[0]
	s.startProxy(node.Addr.API, node.Addr.API, node.Addr.API)
	s.awaitStatus("/once", func(status int) bool { return status == http.StatusTooManyRequests })
	s.run("guards", s.testGuardsIgnoreClaims)
	s.run("claims", s.testAppGetsNoClaims)
	s.run("reserved headers", s.testReservedHeaders)
	if r.failOpen {
		s.run("outage", func(*testing.T) {
			nobody := harness.FreeAddr(t)
			s.startProxy(nobody, nobody, nobody)
			s.wantCaller("", "", forgedClaims()...)
		})
	}
}

func (s *proxyFixture) testGuardsIgnoreClaims(t *testing.T) {
	wantStopped := func(request string) {
		t.Helper()
		before := s.seen.Load()
		if status := sendRaw(t, s.addr, request+"Content-Length: 0\r\n\r\n"); status < 400 || status > 499 || s.seen.Load() != before {
			t.Errorf("%q gets %d, want a rejection without a request to the app", request, status)
		}
	}
	for _, claim := range forgedClaims() {
		for _, head := range []string{
			"GET /once HTTP/1.1\r\nHost: shop.example", "GET /admin HTTP/1.1\r\nHost: shop.example", "PUT /a HTTP/1.1\r\nHost: shop.example",
			"GET /a HTTP/1.1\r\nHost: closed.example", "GET http://closed.example/a HTTP/1.1\r\nHost: shop.example",
		} {
			wantStopped(head + "\r\n" + claim + "\r\n")
		}
	}
	if r := s.do("GET", "/posts", ""); r.status != http.StatusOK {
		t.Errorf("GET /posts gets %d %s, want 200", r.status, r.body)
	}
	wantStopped("GET /posts HTTP/1.1\r\nHost: shop.example\r\nX-HTTP-Method-Override: DELETE\r\n")
}

func (s *proxyFixture) testAppGetsNoClaims(*testing.T) {
	for _, claim := range append(forgedClaims(), "Accept: */*") {
		s.wantCaller("", "anonymous", claim, claim)
		s.wantCaller(keyOwnerID, "", claim, "X-Api-Key: sesame")
	}
}

// wantCaller checks that a request reaches the app with the caller's ID, tier and address, and without a forged value.
func (s *proxyFixture) wantCaller(id, wantTier string, lines ...string) {
	s.t.Helper()
	if r := s.do("GET", "/a", "", lines...); r.status != http.StatusOK {
		s.t.Errorf("with %q: %d %s, want 200", lines, r.status, r.body)
		return
	}
	got := *s.lastHeader.Load()
	caller, tier := strings.Join(slices.Concat(got["X-Caller-Id"], got["X-Caller-Org"]), ""), got.Get("X-Caller-Tier")
	if text := strings.ToLower(fmt.Sprint(got)); strings.Contains(text, "forged") || strings.Contains(text, "203.0.113.9") ||
		caller != id || tier != wantTier || got.Get("X-Forwarded-For") != "127.0.0.1" {
		s.t.Errorf("with %q, the app gets %v; want the caller %q of tier %q at 127.0.0.1, and no forged value", lines, got, id, wantTier)
	}
}

// testReservedHeaders sends headers that Noria rejects if it sees them. A proxy may also remove them.
func (s *proxyFixture) testReservedHeaders(t *testing.T) {
	for _, name := range []string{"X_Caller_Id", "X.Caller.Tier", "Script-Name", "PATH_INFO"} {
		r := s.do("GET", "/a", "", name+": /forged")
		if r.status != http.StatusBadRequest && (r.status != http.StatusOK || s.lastHeader.Load().Get(name) != "") {
			t.Errorf("with %s: %d %s, want 400, or 200 of an app that does not get the header", name, r.status, r.body)
		}
	}
}
