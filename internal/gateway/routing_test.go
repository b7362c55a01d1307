package gateway_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
)

// A request whose method a loose route does not list stays with its exact route, and meets the guards of both.
func TestRequestMeetsGuardsOfAllRoutes(t *testing.T) {
	const text = `
trusted_proxies: [192.0.2.7]
identities: {header: {id: X-User}, anonymous: allow}
limits:
  members: {tiers: {anonymous: deny, default: quota 100}}
  shared: {limit: quota 100}
  signups: {limit: quota 100}
  spam: {limit: deny, when: 'has(body.spam)'}
  tenant: {limit: deny, when: 'segment[3] == "closed"'}
routes:
  api: {upstreams: 'http://api', limits: [members, shared, spam, tenant], max_body: 16, forward_preflights: false}
  signup: {path: /users, methods: [POST], loose: true, upstreams: 'http://signup', limits: [signups, shared]}
  cors: {path: /cors, methods: [OPTIONS], loose: true, upstreams: 'http://signup', limits: []}
  pages: {path: /cors, upstreams: 'http://api', limits: [], forward_preflights: false}
  closed: {path: /cors/closed, methods: [PUT], loose: true, upstreams: 'http://api', limits: [], forward_preflights: false}
`
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, text, hosts{"api": http.HandlerFunc(echoTarget), "signup": http.HandlerFunc(echoTarget)})
		for _, c := range []struct{ request, user, body, want string }{
			{"POST /users", "", "spam=0123456789abcdef", `200 signup /users "signups";r=99, "shared";r=99`},
			{"PUT /users/7", "", "a=1", "401"},
			{"PUT /users/7", "ann", "a=1", `200 api /users/7 "members";r=99, "shared";r=98, "signups";r=98`},
			{"PUT /users/7", "ann", "spam=1", "403"},
			{"PUT /users/7", "ann", "a=0123456789abcdef", "413"},
			{"PUT /users/7/x/../closed", "ann", "a=1", "400"},
		} {
			method, path, _ := strings.Cut(c.request, " ")
			res, body := r.do(method, path, c.body, "X-User", c.user)
			got := fmt.Sprint(res.StatusCode)
			if res.StatusCode == http.StatusOK {
				got += " " + body + " " + res.Header.Get("RateLimit")
			}
			if got != c.want {
				t.Errorf("%s by %q with %s: %s, want %s", c.request, c.user, c.body, got, c.want)
			}
		}
		for request, want := range map[string]int{
			"POST /users": 200, "POST /Users": 403, "PUT /cors/closed": 200, "PUT /CORS/closed": 403,
		} {
			method, path, _ := strings.Cut(request, " ")
			if res, body := r.preflight(path, method, "10.0.0.1"); res.StatusCode != want {
				t.Errorf("the preflight of %s gets %d %s, want %d", request, res.StatusCode, body, want)
			}
		}
	})
}

// A preflight that matches a route for OPTIONS only loosely still meets the announced request's denials.
func TestLooseOptionsRouteOpensNoPreflight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, `
limits: {closed: {limit: deny}}
routes:
  writes: {methods: [PUT], upstreams: 'http://up', limits: [closed]}
  cors: {path: /cors, methods: [OPTIONS], loose: true, upstreams: 'http://up'}
`, hosts{"up": http.HandlerFunc(hello)})
		for path, want := range map[string]int{"/cors": 200, "/CORS": 403} {
			if res, _ := r.preflight(path, "PUT", "10.0.0.1"); res.StatusCode != want {
				t.Errorf("%s gets %d, want %d", path, res.StatusCode, want)
			}
		}
	})
}

// Only a request with the exact path may read OAuth metadata without credentials.
func TestLooseMetadataRouteNeedsExactPath(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, `
identities: {keys: {}, anonymous: deny}
routes:
  api: {upstreams: 'http://up'}
  metadata: {path: /.well-known/oauth-protected-resource, loose: true, upstreams: 'http://up'}
`, hosts{"up": http.HandlerFunc(hello)})
		for suffix, want := range map[string]int{"": 200, ".json/orders": 401} {
			if res, _ := r.do("GET", "/.well-known/oauth-protected-resource"+suffix, ""); res.StatusCode != want {
				t.Errorf("%q gets %d, want %d", suffix, res.StatusCode, want)
			}
		}
	})
}

// No header moves the application's root or replaces the request line, even if a trusted proxy passes it on.
func TestUpstreamGetsCheckedHostAndPath(t *testing.T) {
	const text = `
trusted_proxies: [%s]
limits: {l: {limit: 1/s}}
routes:
  site: {upstreams: 'http://up', upstream_host: keep}
  orders: {path: /orders, upstreams: 'http://up', limits: [l]}
  mounted: {path: /app, upstreams: 'http://up', headers: {SCRIPT_NAME: /app}}
`
	names := []string{
		"SCRIPT_NAME", "path_info", "X-Script-Name", "X_Original_URL", "X-Original-URL", "X-Rewrite-URL",
		"X-Original-URI", "X_Forwarded_Uri", "X-Forwarded-Method",
	}
	app := echoHeaders(append(names, "X-Forwarded-Host")...)
	for _, proxies := range []string{"10.0.0.1", "192.0.2.7"} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, fmt.Sprintf(text, proxies), hosts{"up": app})
			for target, want := range map[string]string{
				"http://WWW.test:81//a/orders": "www.test:81 /a/orders www.test:81", "/app": "up /app /app gateway",
			} {
				_, got := r.raw("GET " + target + " HTTP/1.1\r\n" + strings.Join(names, ": /x\r\n") + ": /x")
				if got != want {
					t.Errorf("%s with the proxy %s arrives as %q, want %q", target, proxies, got, want)
				}
			}
		})
	}
}
