package gateway_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/gateway"
)

const usagePath = "/.well-known/noria/usage"

func newUsageFixture(t *testing.T) (r *fixture, service *callers.Service) {
	t.Helper()
	r = newFixture(t, fmt.Sprintf(`
identities: {keys: {file: %q}, header: {id: X-User, org: X-Org}, anonymous: allow}
trusted_proxies: [192.0.2.0/24]
limits:
  user: {key: identity.id, limit: quota 2 per day}
  org: {key: identity.org, limit: quota 50 per day}
  seat: {key: [identity.org, identity.id], limit: quota 40 per day}
  office: {key: [identity.org, header.X-Desk], limit: quota 30 per day}
  all: {key: const.all, limit: quota 1000 per day}
  trial: {key: identity.id, limit: quota 1 per day, shadow: true}
  ip: {key: client.ip, limit: quota 4 per hour}
routes:
  open: {path: /open, upstreams: ["http://up"], limits: []}
  web: {path: /web, upstreams: ["http://up"], cors: ["https://app.example"], limits: [user, org, seat, office, all, trial, ip]}
`, keyFile(t)), hosts{"up": http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})}, func(c *gateway.Config) {
		service = addCallerService(t, c)
	})
	return r, service
}

func addCallerService(t *testing.T, c *gateway.Config) (service *callers.Service) {
	t.Helper()
	var err error
	if c.Rules, err = admit.New(admit.Config{Policy: c.Policy}.At(c.Node)); err != nil {
		t.Fatal(err)
	}
	if service, err = callers.New(callers.Config{Node: c.Node, Rules: c.Rules}); err != nil {
		t.Fatal(err)
	}
	c.Callers = service
	return service
}

// statuses returns the statuses of n equal requests.
func (r *fixture) statuses(n int, path string, headers ...string) string {
	r.t.Helper()
	var all []string
	for range n {
		res, _ := r.do("GET", path, "", headers...)
		all = append(all, fmt.Sprint(res.StatusCode))
	}
	return strings.Join(all, " ")
}

// An over-limit caller sees its own and its organization's buckets, and nobody else's.
func TestOwnUsage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, service := newUsageFixture(t)
		cat := []string{"X-User", "cat", "X-Org", "acme"}
		grant := callers.Change{
			Action: callers.Grant, Limit: "user", For: map[string]string{"identity.id": "cat"}, Amount: "1",
			ID: "ticket-7", Why: "complains",
		}
		if _, err := service.Change(t.Context(), "root", grant); err != nil {
			t.Fatal(err)
		}
		r.statuses(3, "/web", "X-User", "dan", "X-Org", "acme", "X-Forwarded-For", "203.0.113.9")
		r.statuses(3, "/web", cat...)
		if _, body := r.do("GET", "/web", "", cat...); !strings.Contains(body, `"needed":1,"left":0`) {
			t.Errorf("the rejection is %s, want the fields needed and left", body)
		}
		res, body := r.do("GET", usagePath, "", cat...)
		var u callers.Usage
		if err := json.Unmarshal([]byte(body), &u); err != nil || res.StatusCode != http.StatusOK ||
			res.Header.Get("Cache-Control") != "no-store" {
			t.Fatalf("%d %v %s: %v", res.StatusCode, res.Header, body, err)
		}
		var got []string
		for _, l := range u.Limits {
			got = append(got, fmt.Sprintf("%s %s: %d of %d", l.Limit, keyparts.Join(l.Parts), l.Left, l.Size))
		}
		for _, f := range u.Refusals {
			got = append(got, f.Reason)
		}
		want := []string{
			"user identity.id=cat: 0 of 3", "org identity.org=acme: 45 of 50",
			"seat identity.org=acme identity.id=cat: 37 of 40", "office identity.org=acme identity.id=cat: 27 of 30",
			"ip client.ip=192.0.2.7: 1 of 4",
			`Rate limit "user" (quota 3 per day) exceeded: requested 1, remaining 0`,
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
		for _, secret := range []string{"dan", "203.0.113.9", "root", "complains", "ticket-7", `"node"`} {
			if strings.Contains(body, secret) {
				t.Errorf("the response has %s: %s", secret, body)
			}
		}
	})
}

// Denied callers can still read their usage, at a limited rate.
func TestOwnUsageIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, service := newUsageFixture(t)
		for _, user := range []string{"u", "v", "w", "x"} {
			r.statuses(1, "/web", "X-User", user)
		}
		if _, err := service.Change(t.Context(), "root", callers.Change{
			Action: callers.Set, Limit: "user", For: map[string]string{"identity.id": "ann"}, Amount: "deny",
		}); err != nil {
			t.Fatal(err)
		}
		if got := r.statuses(6, usagePath, "X-Api-Key", "sk-ann"); got != "200 200 200 200 200 429" {
			t.Errorf("one caller gets %s", got)
		}
		if res, _ := r.do("GET", usagePath, "", "X-Api-Key", "sk-ann"); res.Header.Get("Retry-After") != "5" {
			t.Errorf("Retry-After is %q, want 5", res.Header.Get("Retry-After"))
		}
		if got := r.statuses(5, usagePath, "X-User", "u") + " " +
			r.statuses(1, usagePath, "X-User", "v"); got != "200 200 200 200 200 429" {
			t.Errorf("further callers get %s", got)
		}
		time.Sleep(5 * time.Second)
		if got := r.statuses(1, usagePath, "X-Api-Key", "sk-ann"); got != "200" {
			t.Errorf("after Retry-After: %s", got)
		}
	})
}

// Without the ledger (replicated API keys and overrides), a node cannot verify keys and does not
// charge the address.
func TestOwnUsageWithoutLedger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := newUsageFixture(t)
		r.statuses(4, "/web", "X-Api-Key", "guess") // uses up the limit of the address
		r.node.Ledger().SetLoading(true)
		early := r.statuses(1, usagePath, "X-Api-Key", "sk-ann")
		r.node.Ledger().SetLoading(false)
		if got := early + " " + r.statuses(1, usagePath, "X-Api-Key", "sk-ann"); got != "503 200" {
			t.Errorf("without the ledger and then with it, a caller gets %s", got)
		}
	})
}

// With an untrusted ledger, known and unknown keys get 503, which is not held against their address.
func TestOwnUsageWithUntrustedLedger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := newUsageFixture(t)
		r.statuses(4, "/web", "X-Api-Key", "guess") // uses up the limit of the address
		r.node.Ledger().SetDistrust(errors.New("no quorum"))
		early := r.statuses(1, usagePath, "X-Api-Key", "sk-ann") + " " + r.statuses(1, usagePath, "X-Api-Key", "sk-new")
		r.node.Ledger().SetDistrust(nil)
		if got := early + " " + r.statuses(1, usagePath, "X-Api-Key", "sk-ann"); got != "503 503 200" {
			t.Errorf("without trust and then with it, callers get %s", got)
		}
	})
}

// Failed credentials are limited by address, and lock out no valid key there.
func TestOwnUsageCountsFailedCredentialsSeparately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, service := newUsageFixture(t)
		if res, _ := r.do("GET", usagePath, ""); res.StatusCode != http.StatusUnauthorized || res.Header.Get("WWW-Authenticate") == "" {
			t.Errorf("without credentials: %d %v", res.StatusCode, res.Header)
		}
		if got := r.statuses(1, usagePath, "X-Api-Key", "typo") + " " + r.statuses(1, usagePath, "X-Api-Key", "sk-ann"); got != "401 200" {
			t.Errorf("a mistake and then the key get %s", got)
		}
		if got := r.statuses(3, usagePath, "X-Api-Key", "stale"); got != "401 401 429" {
			t.Errorf("a stale key gets %s", got)
		}
		if _, body := r.do("GET", "/web", "", "X-Api-Key", "stale"); !strings.Contains(body, `unknown API key. Rate limit \"ip\"`) {
			t.Errorf("the rejection does not name both causes: %s", body)
		}
		if got := r.statuses(1, usagePath, "X-Api-Key", "sk-ann") + " " + r.statuses(1, "/web", "X-Api-Key", "sk-ann"); got != "200 200" {
			t.Errorf("a valid key at that address gets %s", got)
		}
		u, err := service.Usage(t.Context(), callers.UsageQuery{Name: "192.0.2.7", Limit: "ip"})
		if err != nil || len(u.Limits) != 1 || u.Limits[0].Spent != 1 || len(u.Refusals) != 1 || len(u.Notes) > 0 {
			t.Errorf("the address has the usage %+v, %v; expected one request spent and one kind of rejection", u, err)
		}
	})
}

// Scripts may read the usage if a route allows their origin. A gateway without a Service forwards the path.
func TestOwnUsageInBrowsers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := newUsageFixture(t)
		for origin, want := range map[string]string{"https://app.example": "https://app.example", "https://other.example": ""} {
			for method, status := range map[string]int{"OPTIONS": 204, "GET": 200, "POST": 405} {
				res, _ := r.do(method, usagePath, "", "Origin", origin, "Access-Control-Request-Method", "GET", "X-User", "u")
				if got := res.Header.Get("Access-Control-Allow-Origin"); got != want || res.StatusCode != status {
					t.Errorf("%s from %s: %d, allowed is %q", method, origin, res.StatusCode, got)
				}
			}
		}
		plain := newFixtureAt(t, r.node, `routes: {all: {path: /, upstreams: ["http://up"], limits: []}}`,
			hosts{"up": http.NotFoundHandler()})
		if _, body := plain.do("GET", usagePath, ""); body != "404 page not found\n" {
			t.Errorf("without a Service the response is %q, want the upstream's", body)
		}
	})
}

func TestBlockCoversFreeCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var service *callers.Service
		r := newFixture(t, `
limits: {tokens: {unit: llm_tokens, key: client.ip, limit: quota 100}}
routes: {ai: {path: /v1, kind: openai, upstreams: ["http://up"], limits: [tokens]}}
`, hosts{"up": http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})}, func(c *gateway.Config) { service = addCallerService(t, c) })
		before := r.statuses(1, "/v1/models")
		block := callers.Change{Action: callers.Set, Limit: "tokens", For: map[string]string{"client.ip": "192.0.2.7"}, Amount: "deny"}
		if _, err := service.Change(t.Context(), "root", block); err != nil {
			t.Fatal(err)
		}
		if after := r.statuses(1, "/v1/models"); before != "200" || after != "403" {
			t.Errorf("got %s and then %s, want 200 and 403", before, after)
		}
	})
}
