package target

import (
	"bufio"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/policy"
)

// request parses "METHOD TARGET", followed by any "Name:value".
func request(t testing.TB, text string) *http.Request {
	t.Helper()
	words := strings.Fields(text)
	head := words[0] + " " + words[1] + " HTTP/1.1\r\n" + strings.Join(append(words[2:], "", ""), "\r\n")
	r, err := http.ReadRequest(bufio.NewReader(strings.NewReader(head)))
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func routes(t testing.TB, text string) *policy.Policy {
	t.Helper()
	var used []string
	for name, limit := range map[string]string{"l": "", "users": "key: segment.2, ", "tokens": "unit: llm_tokens, "} {
		if strings.Contains(text, "limits: ["+name+"]") {
			used = append(used, name+": {"+limit+"limit: 1/s}")
		}
	}
	p, err := policy.Parse("f", []byte("limits: {"+strings.Join(used, ", ")+"}\nroutes:"+strings.ReplaceAll(text, "UP", "upstreams: 'http://up'")), nil)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// gateway meters the paths that end in /paid.
func gateway() Validator {
	return Validator{Match: Match, IsGateway: true, SameMetering: func(r *policy.Route, _, a, b string) bool {
		return r.Kind == policy.HTTP || strings.HasSuffix(a, "/paid") == strings.HasSuffix(b, "/paid")
	}}
}

// expect validates each request. Its result is the serving route and the target to forward, or part of the rejection.
func expect(t *testing.T, v Validator, p *policy.Policy, results map[string]string) {
	t.Helper()
	for text, want := range results {
		to, rejection := v.Validate(p, Normalize(request(t, text)))
		if rejection != nil {
			if !strings.Contains(rejection.Detail, want) {
				t.Errorf("%.80s: %s; want %q", text, rejection.Detail, want)
			}
		} else if got := to.Route.Name + " " + escapedPath(to.URL); got != want {
			t.Errorf("%.80s becomes %.80q, want %.80q", text, got, want)
		}
	}
}

const (
	dots     = ". or .. segments"
	unrouted = "No route"
)

func TestTargetNeedsPathAndRoute(t *testing.T) {
	p := routes(t, `
  root: {upstreams: 'http://other', hosts: h}
  login: {UP, path: /login, methods: [POST], loose: true}
  remove: {UP, path: /items, methods: [DELETE], loose: true}
  models: {UP, kind: openai, path: /v1, limits: [tokens]}
  files: {UP, path: /v1/files, loose: true}`)
	expect(t, gateway(), p, map[string]string{
		"GET *": "no path", "GET http:http://h/x": "no path", "CONNECT h:443": "no path", "GET http://h": "root /",
		"GET /x": unrouted, "POST /Login": "login /Login", "POST /Login/../login": dots, "PUT /login Content-Length:1": unrouted, "POST /items?_method=DELETE": unrouted,
		"POST /login?_method=PUT&_method=GET": "at most one override",
		"GET /v1/files":                       "files /v1/files", "GET /v1/Files": "meant for route models",
	})
}

func TestDotSegmentsMustNotMatter(t *testing.T) {
	p := routes(t, `
  site: {UP}
  docs: {UP, path: /docs, loose: true}
  keys: {UP, path: /docs/keys, methods: [DELETE], loose: true}
  carts: {UP, path: /carts, methods: [DELETE], loose: true}
  old: {UP, path: /docs/old, methods: [DELETE]}
  models: {UP, kind: openai, path: /v1}
  based: {upstreams: 'http://up/base', hosts: based}
  slash: {upstreams: 'http://up/', hosts: slash}
  replaced: {UP, path: /old/api, upstream_path: /new}`)
	expect(t, gateway(), p, map[string]string{
		"GET /a/../b": "site /a/../b", "GET /../b": "site /../b", "GET /docs/../b": dots, "GET /docs/a/../b": "docs /docs/a/../b",
		"GET /Docs/a/../b": "docs /Docs/a/../b", "GET /docs/../Docs": dots, "GET /Docs/../Docs/x": "docs /Docs/../Docs/x",
		"GET /docs/keys/../a": "docs /docs/keys/../a", "GET /docs/keys/../a?_method=DELETE": dots,
		"GET /Docs/keys/../a?_method=DELETE": dots, "GET /docs/keys/a/../b?_method=DELETE": "docs /docs/keys/a/../b",
		"GET /carts/../a?_method=PUT&_method=DELETE": dots, "GET /a/../b?_method=PUT&_method=DELETE": "site /a/../b",
		"GET /docs/a/../keys?_method=DELETE": dots, "GET /docs/old/../a?_method=DELETE": dots,
		"GET /v1/a/../b": "models /v1/a/../b", "GET /v1/paid/.": dots,
		"GET http://based/a/../b": "based /a/../b", "GET http://based/../b": dots, "GET http://slash/../b": "slash /../b",
		"GET /old/api/a/../b": "replaced /old/api/a/../b", "GET /old/api/../api/b": dots,
		"GET /a/.." + strings.Repeat("/b", 9000): dots,
	})
	expect(t, Validator{Match: Match}, p, map[string]string{"GET /v1/paid/.": "models /v1/paid/."})
	expect(t, gateway(), routes(t, "\n  site: {UP, loose: true}"), map[string]string{"GET /a/./b": "site /a/./b", "GET /A/../b": "site /A/../b"})
}

// Leading slashes are merged only if the path without its first segment has a guard that the whole path lacks.
func TestLeadingSlashes(t *testing.T) {
	p := routes(t, `
  site: {UP}
  orders: {UP, path: /orders, limits: [l]}
  carts: {UP, path: /carts, limits: [l]}
  users: {UP, path: /users, limits: [users]}
  forms: {UP, path: /forms, max_body: 1KiB}
  cookies: {UP, path: /cookies, max_header: 1KiB}
  local: {UP, path: /local, forward_preflights: false}
  models: {UP, kind: openai, path: /v1}
  tools: {UP, kind: mcp, path: /mcp}
  export: {UP, path: "/teams/{id}/export"}
  based: {upstreams: 'http://up/base', path: /based}
  mixed: {upstreams: ['http://up/base', 'http://other'], path: /mixed}
  replaced: {UP, path: /old, upstream_path: /new}
  app: {UP, path: /my/app, upstream_path: /}
  admin: {UP, path: /my/app/admin, upstream_path: /admin, limits: [l]}`)
	results := map[string]string{
		"GET //a/orders": "site /a/orders", "GET ///a/orders/%2f?q": "site /a/orders/%2f", "GET //a%2Fb/orders": "site /a%2Fb/orders",
		"GET //a//b/orders": "site /a//b/orders", "GET //a/%6frders/|": "site /a/%6frders/|", "GET //users/users/7": "users /users/users/7",
		"GET //a/forms": "site /a/forms", "GET //a/cookies": "site /a/cookies", "GET //a/local": "site /a/local",
		"GET //a/v1": "site /a/v1", "GET //a/mcp": "site /a/mcp", "GET //mcp/mcp": "tools /mcp/mcp",
		"GET //a/b/../c": "site /a/b/../c", "GET //a/teams/a%2Fb/export": "site /a/teams/a%2Fb/export",
		"GET //mixed/orders": "mixed /mixed/orders", "GET //my//app//a/admin": "app //my//app/a/admin",
	}
	for target, route := range map[string]string{
		"//": "site", "//a": "site", "//a//b//": "site", "//orders/7": "orders", "//carts/orders": "carts", "/a//orders": "site",
		"/%2Fa/orders": "site", `//a\orders`: "site", "//local/local": "local", "//forms/a": "forms", "//v1/v1/a": "models",
		"//based/orders": "based", "//old/orders": "replaced", "/old//a/orders": "replaced", "//my/app/orders": "app", "/my/app//a/b": "app",
	} {
		results["GET "+target] = route + " " + target
	}
	expect(t, gateway(), p, results)
	expect(t, Validator{Match: Match}, p, map[string]string{
		"GET //a/forms": "site //a/forms", "GET //a/v1": "site //a/v1", "GET //based/orders": "based /based/orders",
	})
	sites := routes(t, "\n  www: {UP, hosts: www.test}\n  admin: {UP, hosts: admin.test, limits: [l]}")
	expect(t, gateway(), sites, map[string]string{
		"GET //v1/a Host:www.test": "www //v1/a", "GET //Admin.test:80/a Host:www.test": "www /Admin.test:80/a",
		"GET //x@admin.test/a Host:www.test": "www /x@admin.test/a", "GET //%61dmin.test/a Host:www.test": "www /%61dmin.test/a",
		"GET //ａdmin.test/a Host:www.test": "www /ａdmin.test/a", "GET //www.test/a Host:admin.test": "admin //www.test/a",
		"GET //v1//admin.test/a Host:www.test": "www /v1//admin.test/a", "GET //v1//v2/a Host:www.test": "www //v1//v2/a",
	})
	one := routes(t, "\n  all: {UP, kind: openai}")
	expect(t, gateway(), one, map[string]string{"GET //a/paid": "all //a/paid", "GET //paid": "all /paid"})
	one = routes(t, "\n  api: {UP, path: /api}")
	expect(t, gateway(), one, map[string]string{"GET //api/orders": "api /api/orders"})
	expect(t, Validator{Match: Match}, one, map[string]string{"GET //api/orders": "api /api/orders"})
}

// Another reading of dot segments may need respelling even if the path as sent does not, so limits must see both.
func TestDotSegmentsKeepPathAsSent(t *testing.T) {
	to, _ := gateway().Validate(routes(t, "\n  docs: {UP, path: /docs, loose: true}"), request(t, "GET /docs/a%255Cb/."))
	if len(to.Others) != 1 || to.Others[0].IsRespelled || !to.IsRespelled {
		t.Errorf("the readings are %+v, want a respelled one and the path as sent", to.Routing)
	}
}

// Reroute applies to the second reading of leading slashes only if that has the same exact route.
func TestRerouteCoversOneExactRoute(t *testing.T) {
	p := routes(t, "\n  site: {UP, limits: [users]}\n  orders: {UP, path: /orders, limits: [l]}\n  named: {UP, path: /named}")
	v := Validator{Match: Match, Reroute: func(g policy.Routing, _ *url.URL) policy.Routing {
		g.Route = p.Routes[2]
		return g
	}}
	expect(t, v, p, map[string]string{"GET /a": "named /a", "GET //a/b": "named //a/b", "GET //a/orders": "named /a/orders"})
}

// However a path is spelled, its further readings together have at most maxWork bytes.
func TestReadingsShareOneBound(t *testing.T) {
	p := routes(t, `
  site: {UP}
  export: {UP, path: "/users/{id}/export", loose: true}`)
	for _, prefix := range []string{"/files/", "//files/", "/files/./", "/users/7/export/"} {
		for _, part := range []string{"a", "a%2f", `a%2f%5c\/;/`, "/a/", "a/%2e%2e%2f"} {
			for _, size := range []int{100, 3000, 12_000, 30_000} {
				r, work := request(t, "GET "+prefix+strings.Repeat(part, size/len(part))), 0
				v := gateway()
				v.Match = func(p *policy.Policy, _ *http.Request, u *url.URL, formMethods []string) policy.Routing {
					if u != r.URL {
						work += max(len(u.Path), int(minWork))
					}
					return Match(p, r, u, formMethods)
				}
				_, rejection := v.Validate(p, r)
				isOrdinary := part == "a" && !strings.Contains(prefix, ".") || part == "a%2f" && prefix == "/files/"
				if work > int(maxWork) || isOrdinary && rejection != nil {
					t.Errorf("%d bytes of %s after %s: %d bytes matched, rejection %v", size, part, prefix, work, rejection)
				}
			}
		}
	}
}

func TestHostIsForwardedAsMatched(t *testing.T) {
	p := routes(t, "\n  site: {UP}\n  listed: {UP, hosts: [www.test, '2001:db8::1']}")
	for sent, want := range map[string]string{
		"WWW.test": "www.test", "www.TEST:8080": "www.test:8080", "www.test.": "www.test", "www.test.:80": "www.test:80",
		"www.test:80:81": "www.test:80", "www.test:": "www.test:", "[2001:DB8::1]:80": "[2001:db8::1]:80", "2001:db8::1": "2001:db8::1",
		"Other.test.:80": "other.test.:80",
	} {
		if to, _ := gateway().Validate(p, request(t, "GET / Host:"+sent)); to.Host != want {
			t.Errorf("%s becomes %s, want %s", sent, to.Host, want)
		}
	}
}

func TestNormalizeCopiesOnlyToChange(t *testing.T) {
	for text, want := range map[string]string{
		"GET /a": "", "purge /a": "", "CONNECT h:443": "", "GET x:y": "", "get /a": "GET /a", "GET http://h": "GET /", "Patch http://h": "PATCH /",
	} {
		sent := request(t, text)
		before := sent.Method + " " + sent.URL.Path
		r := Normalize(sent)
		if got := r.Method + " " + r.URL.Path; (r == sent) != (want == "") || r != sent && got != want || sent.Method+" "+sent.URL.Path != before {
			t.Errorf("%s becomes %s, want %q", text, got, want)
		}
	}
}

func TestPathHeaders(t *testing.T) {
	for name, want := range map[string]bool{
		"SCRIPT_NAME": true, "script-name": true, "Path_Info": true, "X-Script-Name": true, "Script-Kind": false,
		"X-Original-URL": true, "x_original_url": true, "X-Rewrite-URL": true, "X-Matched-Path": true, "X-Original-Host": false,
	} {
		r := request(t, "GET / Accept:a "+name+":/x")
		h, found := r.Header, PathHeader(r)
		RemovePathHeaders(h)
		if strings.EqualFold(found, name) != want || len(h) == 1 != want || h.Get("Accept") == "" {
			t.Errorf("%s: found %q, and left %v", name, found, slices.Collect(maps.Keys(h)))
		}
	}
}

func TestStrictestBoundsApply(t *testing.T) {
	p := routes(t, `
  site: {UP, max_body: 1KiB, max_header: 64KiB, forward_preflights: false}
  files: {UP, path: /files, loose: true, max_header: 2KiB}
  plain: {UP, hosts: plain}
  small: {UP, hosts: plain, path: /files, loose: true, max_header: 1KiB}
  large: {UP, hosts: plain, path: /large, loose: true, max_header: 1MiB, max_body: 1GiB, forward_preflights: false}`)
	type bounds struct {
		body, header                  int64
		perMessage, forwardsPreflight bool
	}
	for text, want := range map[string]bounds{
		"GET /Files": {1 << 10, 2 << 10, false, false}, "GET /files": {10 << 20, 2 << 10, true, true},
		"GET http://plain/Files": {10 << 20, 1 << 10, true, true}, "GET http://plain/Large": {10 << 20, 32 << 10, false, false},
	} {
		r := request(t, text)
		s := Strictest(Match(p, r, r.URL, nil))
		if got := (bounds{s.MaxBody, s.MaxHeader, s.MaxBodyPerMessage, s.ForwardPreflights}); got != want {
			t.Errorf("%s has %+v, want %+v", text, got, want)
		}
	}
}
