package policy

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/noriahq/noria/bucket"
)

// Without loose, the exact route serves every request, and other spellings only add guards.
func TestDefaultReadings(t *testing.T) {
	const limits = `limits: {account: {key: body.user, limit: 1/s}, purges: {limit: 1/s, when: method == "PURGE"}}` + "\n"
	for routes, requests := range map[string]map[string]string{
		`site: {}, admin: {path: /admin}, exact: {path: /exact, loose: false}, next: {path: /admin.v2}, item: {path: "/items/{id}/edit"}`: {
			"GET /admin/users": "admin", "GET /admin/a;b": "admin", "GET /": "site", "GET /administrator": "site", "GET /admin.v2": "next",
			"GET /Admin/users": "site admin", "GET /admin;x/users": "site admin", `GET /admin\users`: "site admin", "GET /admin%20": "site admin",
			"GET /admin.json": "site admin", "GET /admin.tar.gz/": "site admin", "GET /admin.v1/users": "site", "GET /admin.v2.json": "site admin next",
			"GET /items/7/Edit.json": "site item", "GET /items/7/edit.v2/x": "site", "GET /Exact": "site",
			"POST /admin?_method=DELETE&_method=PUT": "admin",
		},
		`site: {}, remove: {path: /posts, methods: [DELETE]}, edit: {path: /posts, methods: [PUT]}, cache: {path: /cache, limits: [purges]}`: {
			"POST /posts body=a=1": "site", "PATCH /posts/7 body=a=1": "site", "POST /posts/7 body=payment_method=delete": "site",
			"POST /posts/7 body=_method=delete": "site remove:DELETE", "POST /Posts/7?_method=DELETE": "site remove:DELETE",
			"POST /posts/7 X-HTTP-Method:PUT body=_method=delete": "site remove:DELETE edit:PUT", "DELETE /posts?_method=GET": "remove site",
			"POST /cache?_method=A,B,C,PURGE": "cache cache:A cache:PURGE",
		},
		`site: {}, login: {path: /login, methods: [POST], limits: [account]}, logout: {path: /logout, methods: [DELETE], limits: [account]}`: {
			"PUT /login body=user=ann": "site login", "GET /Login/?user=ann": "site login", "GET /login?next=a": "site",
			"PUT /login/7 body=user=ann": "site", "POST /logout body=user=ann": "site",
		},
		`create: {path: /a, methods: [POST], loose: false}, rest: {path: /a}, site: {}`: {
			"POST /A?_method=GET": "site rest", "POST /A": "site", "POST /a?_method=GET": "create rest",
		},
		`admin: {path: /admin}`: {"GET /Admin": "admin (unrouted)"},
		`site: {upstreams: 'http://app'}, same: {path: /same, upstreams: ['http://b', 'http://APP:80/']}, other: {path: /other, upstreams: 'http://b'},
		 below: {path: /below, upstreams: 'http://app/x'}, loose: {path: /loose, loose: true, upstreams: 'http://b'}, tls: {path: /tls, upstreams: 'https://app'},
		 api: {path: /api, upstream_path: /, upstreams: 'http://app'}, login: {path: /api/login, upstream_path: /login, upstreams: 'http://app'}`: {
			"GET /Same": "site same", "GET /Other": "site", "GET /Below": "site", "GET /Loose": "loose site", "GET /TLS": "site",
			"GET /api/Login": "api login", "GET /API/login": "site",
		},
	} {
		p := parseFragment(t, limits+"routes: {"+strings.ReplaceAll(routes, "\t", "")+"}", nil)
		for request, want := range requests {
			if got := describeRouting(parseRequest(t, request).routing(p)); got != want {
				t.Errorf("%s has the readings %q, want %q", request, got, want)
			}
		}
	}
}

// A server reads a form only if a method in it could add a guard.
func TestDependsOnMethod(t *testing.T) {
	const limits = `limits: {deletes: {limit: 1/s, when: method == "DELETE"}, login: {key: path, limit: 1/s, count: 401, clear: 2xx}}` + "\n"
	for routes, want := range map[string]bool{
		`site: {}, a: {path: /a}, b: {path: /b, methods: DELETE}`:          false,
		`site: {}, a: {path: /a, methods: DELETE}`:                         true,
		`site: {}, a: {path: /a, methods: DELETE, loose: false}`:           false,
		`site: {}, a: {path: /a, methods: POST, loose: false}`:             true,
		`site: {loose: false}, a: {path: /a, methods: POST, loose: false}`: false,
		`site: {limits: deletes}`:                                          true,
		`site: {limits: login}`:                                            true,
		`site: {}, a: {path: /a, limits: deletes, loose: false}`:           false,
	} {
		if got := parseRequest(t, "POST /a body=a=1").routing(parseFragment(t, limits+"routes: {"+routes+"}", nil)).DependsOnMethod; got != want {
			t.Errorf("%s: POST /a depends on its method: %t, want %t", routes, got, want)
		}
	}
}

// The shortcut for requests with one reading changes no result.
func TestOneReadingAgreesWithAllReadings(t *testing.T) {
	pick := func(t *rapid.T, of ...string) string { return rapid.SampledFrom(of).Draw(t, "") }
	path := func(t *rapid.T, most int, of ...string) string {
		return "/" + strings.Join(rapid.SliceOfN(rapid.SampledFrom(of), 0, most).Draw(t, "path"), "/")
	}
	shortcuts := 0
	rapid.Check(t, func(r *rapid.T) {
		text := "limits: {l: {key: body.user, limit: 1/s}}\nroutes:\n  r: {path: /r, limits: [" + pick(r, "", "l") + "]}\n"
		for i := range rapid.IntRange(1, 4).Draw(r, "routes") {
			route := fmt.Sprintf("  r%d: {path: '%s'%s%s}\n", i, path(r, 2, "a", "a", "b", "b", "{x}", "B"),
				pick(r, "", "", ", methods: DELETE", ", methods: POST, limits: l"), pick(r, "", "", "", "", ", loose: true", ", loose: false"))
			if _, err := Parse("f", []byte(text+route), nil); err == nil || strings.Contains(err.Error(), "no route lists") {
				text += route
			}
		}
		p := parseFragment(t, text, nil)
		for range 100 {
			line := pick(r, "GET", "POST", "PUT") + " " + path(r, 4, "a", "a", "a", "b", "b", "b", "A", "Z", "b.json", "..", "", "a;x", `a\b`, "b%20", "b%C2%A0") +
				pick(r, "", "", "?a=1", "?user=a", "?_method=DELETE", " X-HTTP-Method:DELETE", " body=_method=DELETE", " Content-Type:a/json body={}")
			sent := parseRequest(r, line)
			q := looseRequest{method: sent.method, query: sent.url.RawQuery, hasBody: sent.body != nil}
			if !p.table.hasOneReading(q, sent.url.Path, sent.header) {
				continue
			}
			shortcuts++
			if sent.method != "POST" {
				sent.form = nil
			}
			got, want := sent.routing(p), p.allReadings(q, sent.url, sent.header, sent.form)
			if got.Reading != want.Reading || describeRouting(got) != describeRouting(want) || want.IsOverridden {
				r.Fatalf("%s has the readings %q, want %q", line, describeRouting(got), describeRouting(want))
			}
		}
	})
	if shortcuts == 0 {
		t.Error("no request took the shortcut")
	}
}

// keysMet returns the keys of a request's limits, with a * if they may not be cleared, and the status of any rejection.
func keysMet(t *testing.T, p *Policy, request string, overrides Overrides) string {
	t.Helper()
	route, a := parseRequest(t, request).attributes(p)
	m := Met{Overrides: overrides}
	if err := route.Meet(a, &m); err != nil {
		t.Fatal(err)
	}
	var got []string
	for i, key := range m.Keys(nil) {
		name, _, _ := strings.Cut(key[2:], "43#")
		if m.IsRespelled(i) {
			name += "*"
		}
		got = append(got, name)
	}
	if err := m.BodyError(); err != nil {
		got = append(got, fmt.Sprint(err.Status()))
	}
	return strings.Join(got, " ")
}

// Another spelling gets no bucket of its own, and values keep theirs. Another method needs the field.
func TestDefaultKeys(t *testing.T) {
	p := mustParse(t, `
limits: {user: {key: segment.2, limit: 1/s}, account: {key: body.user, limit: 1/s}, all: {limit: 1/s}}
routes: {site: {}, users: {path: /users, limits: [user]}, login: {path: /login, methods: [POST], limits: [account, all]}}`, nil)
	for request, want := range map[string]string{
		"GET /users/Ann": "user3:Ann", "GET /USERS;x/Ann": "user3:Ann", "GET /users/a%5Cb": `user3:a\b`,
		"PUT /login body=user=ann": "account all", "GET /login?user=ann": "account all", "PUT /login body=a=1": "",
		"PUT /login body=user=a&user=b": "all 400", "POST /login body=a=1": "all 400",
	} {
		if got := keysMet(t, p, request, nil); got != want {
			t.Errorf("%s meets %q, want %q", request, got, want)
		}
	}
}

// A condition also holds for other spellings of what it names, and for nothing else.
func TestConditionsSeeOtherSpellings(t *testing.T) {
	for when, requests := range map[string]map[string]string{
		`path == "/login"`: {
			"GET /login": "/login", "GET /Login": "/login*", "GET /LOGIN.json": "/login*", "GET /login;x": "/login*", `GET /login\`: "/login*",
			"GET /logins": "", "GET /login.d/a": "",
		},
		`path in ["/a", "/a/Big"]`:                          {"GET /a/big": "/a/Big*", "GET /A": "/a*"},
		`path.startsWith("/v1/") && !path.endsWith(".css")`: {"GET /V1/Ann": "/v1/Ann*", "GET /v1/a.css": "", "GET /V1/a.css": ""},
		`segment[1] == "a" && segment[2] != "Acme"`:         {"GET /A/b": "/a/b*", "GET /a/Acme": "", "GET /a.json": "/a*"},
		`segment[1] == "static" && !path.endsWith(".css")`:  {"GET /static/a.css": ""},
		`!path.startsWith("/Public/")`:                      {"GET /Public/a": "", "GET /public/a": "/public/a", "GET /Public/;x": "/Public*"},
		`path.matches("^/users/[0-9]+/(export|edit)$")`:     {"GET /Users/7/EDIT.csv": "/users/7/edit*", "GET /users/x/edit": ""},
		`path.matches("(?i)^/login$")`:                      {"GET /Login.json": "/Login*"},
		`method == "GET"`:                                   {"HEAD /": "/*", "POST /": ""},
		`path == "/a" || method in ["GET", "POST"]`:         {"HEAD /": "/*"},
		`method == "GET" && method != "HEAD"`:               {"HEAD /": ""},
		`method != "HEAD"`:                                  {"HEAD /": ""},
	} {
		text := fmt.Sprintf("limits: {l: {key: path, limit: 1/s, when: %q}}\nroutes: {r: {limits: [l], %%s}}", when)
		p, exact := mustParse(t, fmt.Sprintf(text, ""), nil), mustParse(t, fmt.Sprintf(text, "loose: false"), nil)
		for request, want := range requests {
			if _, got, _ := strings.Cut(keysMet(t, p, request, nil), ":"); got != want {
				t.Errorf("%s: %s has the key %q, want %q", when, request, got, want)
			}
			if got := keysMet(t, exact, request, nil); (got != "") != (want != "" && !strings.HasSuffix(want, "*")) {
				t.Errorf("%s: with loose: false, %s meets %q", when, request, got)
			}
		}
	}
}

// exemptKey is an override that lifts the limit of one key.
type exemptKey string

func (exemptKey) Has(*Limit) bool { return true }

func (k exemptKey) Amount(_ *Limit, key, _ string, configured bucket.Limit) bucket.Limit {
	if key == string(k) {
		return bucket.Limit{}
	}
	return configured
}

// Overrides, preflights and the checks before a body is read see the same spelling as the limit.
func TestOtherChecksSeeConditionSpellings(t *testing.T) {
	p := mustParse(t, `
limits: {l: {key: path, limit: deny, when: path == "/a"}, field: {key: body.user, limit: 1/s, when: path == "/b"}}
routes: {r: {limits: [l, field]}}`, nil)
	if got := keysMet(t, p, "GET /A", exemptKey("1:l2:/a")); got != "" {
		t.Errorf("with an override for /a, /A meets %q", got)
	}
	for request, want := range map[string][2]bool{"GET /A": {true, false}, "GET /B": {false, true}, "GET /C": {}} {
		route, a := parseRequest(t, request).attributes(p)
		var announced Met
		route.MeetPreflight(a, &announced)
		if got := [2]bool{announced.Len() > 0, route.ContentLimit(a, nil) != nil}; got != want {
			t.Errorf("%s is denied in a preflight, and needs its content: %v, want %v", request, got, want)
		}
	}
}

// BenchmarkRouting shows that the cost of a request does not depend on the number of routes.
func BenchmarkRouting(b *testing.B) {
	for _, n := range []int{10, 2000} {
		p := mustParse(b, string(manyRoutes(n)), nil)
		for name, path := range map[string]string{"exact": "/api/route-7/orders/42", "respelled": "/API/route-7.json"} {
			b.Run(fmt.Sprint(n, "/", name), func(b *testing.B) {
				u := &url.URL{Path: path}
				b.ReportAllocs()
				for b.Loop() {
					p.Routing("api.example.com", "GET", u, nil, false)
				}
			})
		}
	}
}
