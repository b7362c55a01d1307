package gateway_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/internal/gateway"
)

// charged returns the status of a response, and the limits that it reports.
func charged(res *http.Response) string {
	words := []string{fmt.Sprint(res.StatusCode)}
	for item := range strings.SplitSeq(res.Header.Get("RateLimit"), ", ") {
		if name, _, ok := strings.Cut(item, ";"); ok {
			words = append(words, strings.Trim(name, `"`))
		}
	}
	return strings.Join(words, " ")
}

// The exact route serves another spelling or an override. It adds the guards of a route only if that has the same upstream.
func TestDefaultGuardsNeedSameUpstream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, `
limits: {near: {limit: 99/s}, far: {limit: 99/s}, remove: {limit: 99/s}}
routes:
  site: {upstreams: 'http://site', headers: {X-Route: site}}
  near: {path: /near, upstreams: 'http://site', headers: {X-Route: near}, limits: [near]}
  far: {path: /far, upstreams: 'http://other', headers: {X-Route: far}, limits: [far]}
  items: {path: /items, methods: [DELETE], upstreams: 'http://site', headers: {X-Route: items}, limits: [remove]}
  files: {path: /files, methods: [DELETE], upstreams: 'http://other', headers: {X-Route: files}, limits: [remove]}
`, hosts{"site": echoHeaders("X-Route"), "other": echoHeaders("X-Route")})
		for request, want := range map[string]string{
			"GET /near": "200 near: site /near near", "GET /Near": "200 near: site /Near site",
			"GET /far": "200 far: other /far far", "GET /Far": "200: site /Far site",
			"DELETE /items/7": "200 remove: site /items/7 items", "POST /items/7": "200: site /items/7 site",
			"POST /items?_method=DELETE": "200 remove: site /items?_method=DELETE site",
			"POST /files?_method=DELETE": "200: site /files?_method=DELETE site",
		} {
			method, target, _ := strings.Cut(request, " ")
			if res, body := r.do(method, target, "name=a"); charged(res)+": "+body != want {
				t.Errorf("%s: %s: %s, want %s", request, charged(res), body, want)
			}
		}
	})
}

// echoHeaders responds with the request's host and target, and the values of some headers.
func echoHeaders(names ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		words := []string{r.Host, r.RequestURI}
		for _, name := range names {
			words = append(words, r.Header.Values(name)...)
		}
		_, _ = fmt.Fprint(w, strings.Join(words, " "))
	}
}

const openSitePolicy = `
identities: {keys: {}, anonymous: allow}
routes:
  site: {upstreams: 'http://up'}
  admin: {path: /admin, upstreams: 'http://up', anonymous: deny}
  remove: {path: /items, methods: [DELETE], upstreams: 'http://up', anonymous: deny}
`

// No reading of an anonymous request reaches a closed route, and its preflights lose their query.
func TestClosedRouteInOpenSite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var arrived string
		r := newFixture(t, openSitePolicy, hosts{"up": http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { arrived = r.RequestURI })})
		for target, want := range map[string]string{
			"//admin": "401 ", "//a/admin": "200 /a/admin", "//a/Admin": "200 /a/Admin", "//a/b": "200 //a/b", "/a/../admin": "400 ",
		} {
			arrived = ""
			if res, _ := r.raw("GET " + target + " HTTP/1.1"); charged(res)+" "+arrived != want {
				t.Errorf("%s gets %d and arrives as %q, want %s", target, res.StatusCode, arrived, want)
			}
		}
		for request, want := range map[string]string{
			"GET /a?q": "/a?q", "GET /admin?q": "/admin", "GET /Admin?q": "/Admin", "PUT /items?q": "/items?q", "DELETE /Items?q": "/Items",
		} {
			method, target, _ := strings.Cut(request, " ")
			if res, _ := r.preflight(target, method, "10.0.0.1"); res.StatusCode != http.StatusOK || arrived != want {
				t.Errorf("the preflight of %s gets %d and arrives as %s, want %s", request, res.StatusCode, arrived, want)
			}
		}
	})
}

// An application's own credentials reach it on an open route, but read no usage.
func TestForeignCredentialsReachUpstream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, openSitePolicy, hosts{"up": echoHeaders("Authorization", "X-Api-Key")}, func(c *gateway.Config) { addCallerService(t, c) })
		for _, c := range []struct{ header, value, reason string }{
			{"Authorization", "Bearer session", "unknown API key"},
			{"Authorization", "Basic YTpi", "unknown API key"},
			{"Authorization", `Digest username="a"`, "must be Bearer"},
			{"X-Api-Key", "own", "unknown API key"},
		} {
			if res, body := r.do("GET", "/", "", c.header, c.value); res.StatusCode != http.StatusOK || body != "up / "+c.value {
				t.Errorf("%s: %d %s", c.value, res.StatusCode, body)
			}
			if res, body := r.do("GET", usagePath, "", c.header, c.value); res.StatusCode != http.StatusUnauthorized || !strings.Contains(body, c.reason) {
				t.Errorf("%s at the usage endpoint: %d %s, want 401 with %q", c.value, res.StatusCode, body, c.reason)
			}
		}
	})
}

// A request for a method that a route does not list is an ordinary one for its own route.
func TestOrdinaryRequestKeepsItsRoute(t *testing.T) {
	for loose, want := range map[string]string{"": "200 user", ", loose: true": "200 user remove"} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, `
trusted_proxies: [192.0.2.7]
identities: {header: {id: X-User}, anonymous: deny}
limits: {user: {key: identity.id, limit: 99/s}, remove: {limit: 99/s}}
routes:
  api: {upstreams: 'http://up', limits: [user], cors: ['https://app.example'], identity_headers: {X-Caller: identity.id}}
  remove: {path: /items, methods: [DELETE], upstreams: 'http://up', limits: [remove]`+loose+`}
`, hosts{"up": echoHeaders("X-Caller")})
			for _, method := range []string{"PUT", "POST"} {
				res, body := r.do(method, "/items/7", "name=a", "X-User", "ann", "Origin", "https://app.example")
				origin := res.Header.Get("Access-Control-Allow-Origin")
				if charged(res) != want || body != "up /items/7 ann" || origin != "https://app.example" {
					t.Errorf("%s%s: %s, %q, readable by %q; want %s, the caller and the origin", method, loose, charged(res), body, origin, want)
				}
			}
		})
	}
}

// A request that may have reached another handler does not reset the count of failed logins.
func TestOnlyPlainLoginClears(t *testing.T) {
	const limit = "limits: {login: {key: header.X-Account, limit: quota 2, count: [401], clear: [2xx]%s}}\n"
	for _, text := range []string{
		fmt.Sprintf(limit, "") + "routes: {site: {upstreams: 'http://up'}, login: {path: /login, upstreams: 'http://up', limits: [login]}}",
		fmt.Sprintf(limit, `, when: 'path == "/login"'`) + "routes: {site: {upstreams: 'http://up', limits: [login]}}",
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, text, hosts{"up": http.HandlerFunc(echoLogin)})
			for account, c := range []struct {
				target, body, override string
				want                   int // for a third guess
			}{
				{"/login", "valid", "", 401},
				{"/login", "valid&_method=POST", "", 401},
				{"/Login", "valid", "", 429},
				{"/login.json", "valid", "", 429},
				{"/login?_method=GET", "valid", "", 429},
				{"/login", "valid&_method=GET", "", 429},
				{"/login", "valid", "GET", 429},
			} {
				post := func(target, body, override string) int {
					res, _ := r.do("POST", target, body, "X-Account", fmt.Sprint(account), "X-HTTP-Method-Override", override)
					r.wantSettled()
					return res.StatusCode
				}
				got := [...]int{post("/login", "guess", ""), post(c.target, c.body, c.override), post("/login", "guess", ""), post("/login", "guess", "")}
				if got != [...]int{401, 200, 401, c.want} {
					t.Errorf("%s\n%+v between guesses: %v", text, c, got)
				}
			}
		})
	}
}

// Callers that share an account cannot reach each other's stored objects, unless the route says so.
func TestCredentialRestrictsCalls(t *testing.T) {
	const credential = ", headers: {Authorization: Bearer provider}"
	for fields, want := range map[string]int{"": 200, credential: 403, credential + ", llm: {calls: all}": 200} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, "routes: {llm: {kind: openai, upstreams: 'http://up'"+fields+"}}", hosts{"up": echoWithUsage()})
			if res, body := r.do("DELETE", "/v1/files/file-1", ""); res.StatusCode != want {
				t.Errorf("with %q, deleting a file gets %d %s, want %d", fields, res.StatusCode, body, want)
			}
			if res, body := r.do("POST", "/v1/chat/completions", chatBody); res.StatusCode != http.StatusOK {
				t.Errorf("with %q, a model call gets %d %s", fields, res.StatusCode, body)
			}
		})
	}
}
