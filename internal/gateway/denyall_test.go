package gateway_test

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/bucket"
)

// A denied tier is rejected by all kinds of limits, without Retry-After or a charge.
func TestBannedTier(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, `
identities:
  header: {id: X-User, tier: X-Tier}
trusted_proxies: [192.0.2.0/24]
limits:
  all: {key: [], limit: 2/h}
  user: {key: [identity.id], tiers: {banned: deny, free: 50/h}}
  slots: {key: [identity.id], unit: concurrency, tiers: {banned: deny, free: 5}}
routes:
  all: {path: /, upstreams: ["http://up"], limits: [all, user, slots]}
`, hosts{"up": http.HandlerFunc(hello)})
		for range 5 {
			res, body := r.do("GET", "/", "", "X-User", "eve", "X-Tier", "banned")
			if res.StatusCode != http.StatusForbidden || res.Header.Get("Retry-After") != "" || res.Header.Get("X-Ratelimit-Limit") != "0" {
				t.Fatalf("a banned user gets %d with %v", res.StatusCode, res.Header)
			}
			if !strings.Contains(body, `"detail":"Rate limit \"user\" blocks all requests"`) ||
				!strings.Contains(body, `"limit":"deny"`) || !strings.Contains(body, `"retry_after_ms":-1`) {
				t.Errorf("a banned user reads %s", body)
			}
		}
		for range 2 { // an unknown tier has the strictest limit
			if res, _ := r.do("GET", "/", "", "X-User", "ann", "X-Tier", "free"); res.StatusCode != http.StatusOK {
				t.Errorf("another user gets %d, want 200: the banned one was charged", res.StatusCode)
			}
		}
		if res, _ := r.do("GET", "/", "", "X-User", "bob", "X-Tier", "fre"); res.StatusCode != http.StatusForbidden ||
			res.Header.Get("X-Ratelimit-Type") != "user" {
			t.Errorf("an unknown tier gets %d, %v", res.StatusCode, res.Header)
		}
	})
}

func TestDenyAllOnNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, "a", "b")
		for _, key := range []string{"1", "2", "3", "4", "5", "6", "7", "8"} {
			no := bucket.Request{Key: key, Limit: bucket.Limit{Window: bucket.DenyAll}, Cost: 1}
			for _, name := range []string{"a", "b"} {
				if d, err := c.Node(name).Check(t.Context(), no); err != nil || d.Allowed || d.RetryAfter != bucket.Never {
					t.Errorf("Check of %s at %s = %+v, %v", key, name, d, err)
				}
				some := bucket.Request{Key: key + "x", Limit: bucket.Limit{Burst: 1}, Cost: 1}
				if ds, err := c.Node(name).CheckAll(t.Context(), []bucket.Request{some, no}); err != nil ||
					!ds[0].Allowed || ds[1].Allowed {
					t.Errorf("CheckAll of %s at %s = %+v, %v", key, name, ds, err)
				}
			}
			if d, err := c.Node("a").Peek(t.Context(), key+"x", bucket.Limit{Burst: 1}); err != nil || d.Remaining != 1 {
				t.Errorf("after a denied check: %+v, %v; want nothing taken", d, err)
			}
		}
	})
}
