package policy

import (
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// A sentRequest is parsed from "METHOD TARGET", followed by any of "Name:value" and "body=CONTENT".
type sentRequest struct {
	method string
	url    *url.URL
	header http.Header
	body   io.Reader
	form   []string // the methods that the body names
}

func parseRequest(t rapid.TB, text string) sentRequest {
	t.Helper()
	words := strings.Fields(text)
	u, err := url.ParseRequestURI(words[1])
	if err != nil {
		t.Fatal(err)
	}
	r := sentRequest{method: words[0], url: u, header: http.Header{}}
	for _, word := range words[2:] {
		if content, ok := strings.CutPrefix(word, "body="); ok {
			r.body = strings.NewReader(content)
			r.form, _, _ = FormMethods(nil, strings.NewReader(content))
		} else {
			name, value, _ := strings.Cut(word, ":")
			r.header.Add(name, value)
		}
	}
	return r
}

func (r sentRequest) routing(p *Policy) Routing {
	return p.Routing(r.url.Host, r.method, r.url, r.header, r.body != nil, r.form...)
}

func (r sentRequest) attributes(p *Policy) (*Route, *Attributes) {
	g := r.routing(p)
	a := &Attributes{Host: r.url.Host, Method: r.method, Query: r.url.RawQuery, Header: r.header, Others: g.Others, IsOverridden: g.IsOverridden}
	a.Path, a.IsExactPath = g.Route.Respell(r.url)
	a.Body, _, _ = g.Route.ReadBody(a, r.body)
	return g.Route, a
}

// describeRouting lists the route of each reading, with any override.
func describeRouting(g Routing) string {
	var words []string
	for r := range g.All() {
		words = append(words, strings.TrimSuffix(r.Route.Name+":"+r.Method, ":"))
	}
	if g.IsUnrouted {
		words = append(words, "(unrouted)")
	}
	if g.HasConflictingOverrides {
		words = append(words, "(conflict)")
	}
	return strings.Join(words, " ")
}

func TestReadingsOfRequests(t *testing.T) {
	for routes, requests := range map[string]map[string]string{
		`api: {}, signup: {path: /users, methods: [POST], loose: true}, avatar: {path: /users/avatar}, list: {path: /users, methods: [GET]}`: {
			"POST /users": "signup", "POST /users/": "signup", "PUT /users/7": "api", "PUT /users/7 body=x": "api signup", "POST /Users": "signup api",
			"PUT /users/avatar body=x": "avatar", "GET /users body=x": "list", "HEAD /users body=x": "list", "GET /Users body=x": "api signup list",
			"POST /users/avatar;x": "signup avatar", "POST /usersx": "api", "POST /users.json/x": "signup api",
		},
		`create: {path: /items, methods: [POST]}, remove: {path: /items, methods: [DELETE], loose: true}, edit: {path: /items, methods: [PUT]},
		 drafts: {path: /items/drafts}`: {
			"POST /items body=x": "create", "POST /items?_method=PUT body=x": "create edit:PUT", "POST /items?method=DELETE": "create",
			"POST /items?_method=delete": "create remove:DELETE", "POST /items?a=1;.METHOD=DELETE": "create remove:DELETE",
			"POST /items X-HTTP-Method-Override:DELETE":                  "create remove:DELETE",
			"POST /items x_http_method:DELETE X-Method-Override:,POST":   "create remove:DELETE",
			"POST /items?_method=DELETE X-Method-Override:DELETE,DELETE": "create remove:DELETE",
			"POST /items?_method=+DELETE%00":                             "create remove:DELETE",
			"POST /items?_method=PUT X-Method-Override:DELETE":           "create remove:DELETE edit:PUT (conflict)",
			"POST /items/drafts?_method=DELETE":                          "drafts",
			"GET /items?_method=DELETE":                                  "remove:DELETE (unrouted)",
			"GET /other?_method=DELETE&_method=PUT":                      "(unrouted)",
			"DELETE /Items":                                              "remove", "PATCH /items body=x": "remove (unrouted)",
		},
		`site: {}, docs: {path: /api/docs, loose: true}, api: {path: /api, loose: true}, keys: {path: /api/docs/keys, loose: true}`: {
			"GET /api/docs": "docs", "GET /api/Docs": "docs api", "GET /API/docs": "docs api site", "GET /api/docs.json": "docs api",
			"GET /API/docs/keys": "keys docs api site", `GET /api/docs/a\b`: "docs docs", "GET /api;%2Fx/docs": "api docs site",
		},
		`wide: {path: /shop}, admin: {hosts: [admin.test], path: "/{area}/orders", methods: [GET], loose: true},
		 own: {hosts: [www.test], path: /shop}, domain: {hosts: ["*.test"], path: "/{area}/carts", loose: true},
		 near: {hosts: ["*.eu.test", "*.example"], path: /shop}, items: {path: /shop/items, loose: true}`: {
			"GET http://admin.test/shop/Orders": "admin wide", "PUT http://admin.test/shop/orders body=x": "wide",
			"GET http://www.test/shop/items": "own", "GET http://a.test/shop/Carts": "domain wide", "GET http://WWW.test:80/shop/Carts": "own",
			"GET http://a.eu.test/shop/Carts": "near", "GET http://a.test/shop/Items": "items wide", "GET http://a.example/shop/Items": "near",
		},
		`rest: {path: /items}, add: {path: /items, methods: [POST], loose: true}, remove: {path: /items, methods: [DELETE], loose: true}`: {
			"GET /items": "rest", "PUT /items body=x": "rest add remove", "POST /Items body=x": "add remove", "DELETE /Items body=x": "remove add",
		},
		`user: {path: "/users/{id}", loose: true}, me: {path: /users/me}, export: {path: "/{kind}/{id}/export", loose: true}`: {
			"GET /users/me": "me", "GET /Users/me": "me (unrouted)", "GET /users/7;x": "user user", "GET /users/7/export": "user",
			"GET /Users/7/export": "user export", "GET /teams/7/export.csv": "export", "GET /teams.json/7": "(unrouted)",
		},
	} {
		p := parseFragment(t, "routes: {"+strings.ReplaceAll(routes, "\t", "")+"}", nil)
		for request, want := range requests {
			if got := describeRouting(parseRequest(t, request).routing(p)); got != want {
				t.Errorf("%s has the readings %q, want %q", request, got, want)
			}
		}
	}
}

// Making a route loose removes no reading of any request. Unless a route is strict, it has those of its other spellings.
func TestLooseOnlyAddsReadings(t *testing.T) {
	pick := func(t *rapid.T, of ...string) string { return rapid.SampledFrom(of).Draw(t, "") }
	path := func(t *rapid.T, of ...string) string {
		return "/" + strings.Join(rapid.SliceOfN(rapid.SampledFrom(of), 0, 3).Draw(t, "path"), "/")
	}
	rapid.Check(t, func(t *rapid.T) {
		text := "routes:\n"
		for i := range rapid.IntRange(1, 6).Draw(t, "routes") {
			route := fmt.Sprintf("  r%d: {path: '%s', loose: %s%s%s}\n", i, path(t, "a", "b", "{x}"), pick(t, "true", "off", "unset"),
				pick(t, "", "", ", methods: GET", ", methods: [POST, PUT]"), pick(t, "", "", "", ", hosts: a.test", ", hosts: '*.test'"))
			route = strings.Replace(route, ", loose: unset", "", 1)
			if _, err := Parse("f", []byte(text+route), nil); err == nil {
				text += route
			}
		}
		before, err := Parse("f", []byte(text), nil)
		after, _ := Parse("f", []byte(strings.Replace(text, "off", "true", 1)), nil)
		if err != nil {
			t.Fatal(err)
		}
		for range 30 {
			line := pick(t, "GET", "HEAD", "POST", "DELETE") + " http://" + pick(t, "a.test", "b.test", "c") + path(t, "a", "b", "c")
			canonical := parseRequest(t, line).routing(after).Exact
			respelled := strings.NewReplacer("/b", pick(t, "/b", "/B", "/b;x", "/b%20"), "/c", pick(t, "/c", "/c.json")).Replace(line)
			respelled = strings.NewReplacer("//B", "//b", "//b;x", "//b", "//b%20", "//b", "//c.json", "//c").Replace(respelled)
			request := parseRequest(t, respelled+pick(t, "", " body=x", "?_method=PUT", "?_method=GET"))
			got := slices.Collect(request.routing(after).All())
			for want := range request.routing(before).All() {
				if !slices.ContainsFunc(got, func(r Reading) bool {
					return r.Route.Name == want.Route.Name && r.Method == want.Method && cleanPath(r.Path) == cleanPath(want.Path)
				}) {
					t.Fatalf("%s has lost the reading %s of route %s", respelled, want.Path, want.Route.Name)
				}
			}
			if canonical != nil && !canonical.Strict && !slices.ContainsFunc(got, func(r Reading) bool { return r.Route == canonical }) {
				t.Fatalf("%s lacks the route %s of %s", respelled, canonical.Name, line)
			}
		}
	})
}

// Each route's limits see their own reading, and a bucket that several share is charged once.
func TestLimitsOfAllReadings(t *testing.T) {
	p := parseFragment(t, `
limits:
  shared: {limit: 1/s}
  each: {key: route, limit: 1/s}
  paths: {key: path, limit: 1/s}
  removals: {limit: 1/s, when: method == "DELETE"}
  private: {limit: 1/s, when: '!path.startsWith("/files/public/")'}
  account: {key: body.user, limit: 1/s}
  tokens: {unit: llm_tokens, limit: 1/s, shadow: true}
routes:
  site: {limits: [shared, each]}
  login: {path: /login, methods: [POST], loose: true, limits: [account, each, shared]}
  accounts: {path: /login/accounts, methods: [PUT], loose: true, limits: [account]}
  files: {path: /files, methods: [GET, POST, DELETE], loose: true, limits: [paths, removals, private]}
  models: {kind: openai, path: /v1, limits: [tokens, paths]}
  list: {kind: openai, path: /v1/list, loose: true, limits: []}
`, nil)
	for request, want := range map[string]string{
		"POST /login body=user=ann":        "account each5:login shared",
		"POST /Login body=user=ann":        "account each5:login shared each4:site",
		"GET /login?user=ann":              "shared each4:site account each5:login",
		"GET /login?_method=POST&user=ann": "shared each4:site account each5:login 400",
		"GET /login/accounts?user=ann":     "shared each4:site account each5:login",
		"POST /login/accounts?user=ann":    "each5:login shared account 400",
		"PUT /login/Accounts body=x=1":     "each5:login shared each4:site 400",
		"GET /files/public/a":              "paths15:/files/public/a",
		`GET /files/public\a`:              "paths15:/files/public/a private",
		"POST /files/a?_method=DELETE":     "paths8:/files/a private removals",
		"GET /v1/List":                     "paths8:/v1/List",
	} {
		route, a := parseRequest(t, request).attributes(p)
		var m Met
		for range 2 { // as for the models of a call, which are merged later
			if err := route.Meet(a, &m); err != nil {
				t.Fatal(err)
			}
		}
		var got []string
		for _, key := range m.Keys(nil)[m.Len()/2:] {
			name, _, _ := strings.Cut(key[2:], "43#")
			got = append(got, name)
		}
		if err := m.BodyError(); err != nil {
			got = append(got, fmt.Sprint(err.Status()))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s meets %q, want %q", request, got, want)
		}
	}
}

// The checks that precede or replace Meet also see every reading.
func TestOtherChecksSeeAllReadings(t *testing.T) {
	p := parseFragment(t, `
limits:
  members: {tiers: {anonymous: deny, default: 1/s}}
  closed: {limit: deny}
  models: {key: model, limit: 1/s}
  calls: {limit: 1/s}
routes:
  api: {limits: [members, closed, models, calls]}
  tools: {kind: mcp, path: /mcp, loose: true, limits: [closed, calls]}
`, nil)
	for request, hasOthers := range map[string]bool{"GET /mcp": false, "GET /MCP": true} {
		route, a := parseRequest(t, request).attributes(p)
		var announced, ping Met
		route.MeetPreflight(a, &announced)
		a.Message = &Message{Method: "ping", Role: Upkeep}
		_ = route.Meet(a, &ping)
		got := []bool{route.MayRequireIdentity(a), route.ContentLimit(a, nil) != nil, !route.MayClear(a), ping.Len() == 4}
		if slices.Contains(got, !hasOthers) || announced.Len() != 1 {
			t.Errorf("%s: %v and %d denials, want all %t and one", request, got, announced.Len(), hasOthers)
		}
	}
}

func TestOnlyUnambiguousRequestClears(t *testing.T) {
	p := parseFragment(t, `routes: {login: {path: /login, methods: [GET, POST], loose: true}, plain: {path: /plain}, any: {path: /any/, loose: true},
  remove: {path: /plain, methods: [DELETE], loose: true}, strict: {path: /strict, methods: [POST], loose: false}, post: {path: /post, methods: [POST]}}`, nil)
	for request, want := range map[string]bool{
		"POST /login body=a=1": true, "POST /plain/x": true, "POST /strict?_method=GET": true, "PUT /any/": true, "POST /any": false, "HEAD /login": false,
		"POST /login body=_method=PUT": false, "POST /login X_Method_Override:PUT": false, "POST /plain?_method=DELETE": false,
		"POST /post?_method=GET": false, "POST /post body=_method=GET": false, `POST /post body={"_method":"GET"}`: false, "POST /post body=a=1": true,
	} {
		if route, a := parseRequest(t, request).attributes(p); route.MayClear(a) != want {
			t.Errorf("%s may clear: %t, want %t", request, !want, want)
		}
	}
}

func TestRouteEnforcesOtherRoute(t *testing.T) {
	const limits = `
limits:
  plain: {limit: 1/s}
  queued: {limit: 1/s}
  tokens: {unit: llm_tokens, limit: 1/s}
  trial: {unit: llm_tokens, limit: 1/s, shadow: true}
  model: {key: model, limit: 1/s}
  field: {key: body.user, limit: 1/s}
  tool: {key: mcp.tool, limit: 1/s}
schedulers: {s: {limits: [queued]}}
`
	for _, c := range []struct {
		serving, other string
		want           bool
	}{
		{"", "limits: [plain, field, model]", true},
		{"kind: openai", "limits: [plain]", true},
		{"kind: openai", "limits: [field]", false},
		{"", "kind: openai", false},
		{"kind: anthropic", "kind: openai", false},
		{"kind: openai", "kind: openai, limits: [trial]", true},
		{"kind: openai", "kind: openai, limits: [tokens]", false},
		{"kind: openai", "kind: openai, limits: [model]", false},
		{"kind: openai, limits: [tokens, model]", "kind: openai, limits: [tokens, model, plain]", true},
		{"kind: openai", "kind: openai, llm: {calls: inference}", false},
		{"kind: openai, llm: {calls: inference, allow_paths: /a}", "kind: openai, llm: {calls: inference}", false},
		{"kind: openai", "kind: openai, llm: {unknown_paths: deny}", false},
		{"kind: openai, llm: {unmetered: allow}", "kind: openai", false},
		{"kind: openai", "kind: openai, llm: {reserve: strict}", false},
		{"kind: mcp, mcp: {unmetered: allow}", "kind: mcp", false},
		{"kind: mcp", "kind: mcp, limits: [tool]", false},
		{"", "scheduler: s", false},
		{"scheduler: s", "scheduler: s", true},
	} {
		p := parseFragment(t, fmt.Sprintf("%sroutes: {a: {%s}, b: {path: /b, %s}}", limits, c.serving, c.other), nil)
		if got := p.Routes[0].Enforces(p.Routes[1]); got != c.want {
			t.Errorf("{%s} enforces {%s}: %t, want %t", c.serving, c.other, got, c.want)
		}
	}
}

// The request for /a/x covers that for /b/x if the limits of b cannot reject what those of a admit.
func TestRoutingCoversAnother(t *testing.T) {
	for _, c := range []struct {
		limit, onA string
		want       bool
	}{
		{"", "l", true},
		{"", "", false},
		{"shadow: true", "", true},
		{"key: [client.ip, header.X-Team, segment.2]", "l", true},
		{"key: segment.1", "l", false},
		{"key: param.first", "l", false},
		{"key: path", "l", false},
		{"key: route", "l", false},
		{`when: path == "/c" && identity.tier == "free"`, "", true},
		{`when: host == "c" || query.q == "1" || method == "PUT"`, "", true},
		{`when: path != "/c"`, "l", true},
		{`when: path == "/b/x"`, "l", false},
		{`when: identity.tier == "free"`, "l", true},
		{`when: identity.tier == "free"`, "", false},
		{`when: client.ip != ""`, "", false},
		{`when: 'segment[1] == identity.org'`, "l", false},
		{`when: path == "/a/x" || identity.tier == "free"`, "l", true},
		{`when: path == "/b/x" || identity.tier == "free"`, "l", false},
	} {
		p := parseFragment(t, fmt.Sprintf(`
limits: {l: {limit: 1/s, %s}}
routes: {a: {path: "/{first}", methods: [GET], limits: [%s]}, b: {path: "/{first}/x", methods: [GET], hosts: b, limits: [l]}}`, c.limit, c.onA), nil)
		first, second := parseRequest(t, "GET /a/x").routing(p), parseRequest(t, "GET http://b/b/x").routing(p)
		if got := first.Covers(second, Attributes{Method: "GET"}); got != c.want {
			t.Errorf("{%s} and [%s]: covers: %t, want %t", c.limit, c.onA, got, c.want)
		}
	}
}
