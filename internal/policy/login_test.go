package policy

import (
	"net/url"
	"os"
	"strings"
	"testing"
)

// A loose route also matches variants of its path that an application may accept, and Respell
// normalizes them. To clear is to reset a key's failure count. Route.Meet collects the limits that
// apply to a request, and their keys, in a Met. Warnings returns warnings.

func TestLooseRouteMatchesOtherSpellings(t *testing.T) {
	p := parseFragment(t, `
limits: {l: {key: body.user, limit: 1/s}}
routes:
  login: {path: /login, methods: [POST], loose: true, limits: [l]}
  logout: {path: /login, methods: [DELETE]}
  help: {path: /login/help}
  static: {path: /static-files}
  other: {hosts: [other.example]}
  site: {}`, nil)
	for request, want := range map[string]string{
		"POST /login":                     "login /login clears",
		"POST /login?next=/a":             "login /login clears",
		"POST /login?_method=GET":         "login /login",
		"POST /login/":                    "login /login",
		`POST /login/a\b`:                 "login /login/a/b",
		"POST //login":                    "login /login",
		"POST /%6cogin":                   "login /login",
		"POST /LOGIN":                     "login /login",
		"POST /log%C4%B1n":                "login /login",
		"POST /login;x":                   "login /login",
		"POST /login%3Bx":                 "login /login",
		"POST /;%2Fa/login":               "login /login",
		"POST /login;%2F..%2Fa":           "login /login",
		"POST /static-files/..;/login":    "login /login",
		"POST /login/help/..;/":           "login /login/help/..;",
		"POST /a%5C..%5Clogin":            "login /login",
		"POST /login%20":                  "login /login",
		"POST /Login.json":                "login /login",
		"POST /Login/Otp":                 "login /login/otp",
		"PUT /Login body":                 "site",
		"GET /login?user=ann":             "site",
		"GET /login?next=/a":              "site",
		"GET /login.css":                  "site",
		"POST /login-help":                "site",
		"DELETE /login body":              "logout",
		"POST /login/help":                "help",
		"POST http://other.example/Login": "other",
	} {
		words := strings.Fields(request)
		u, err := url.ParseRequestURI(words[1])
		if err != nil {
			t.Fatal(err)
		}
		g := p.Routing(u.Host, words[0], u, nil, len(words) > 2)
		r := g.Route
		got, a := r.Name, Attributes{Method: words[0], IsOverridden: g.IsOverridden}
		a.Path, a.IsExactPath = r.Respell(u)
		if r.Loose {
			got += " " + a.Path
			if r.MayClear(&a) {
				got += " clears"
			}
		}
		if got != want {
			t.Errorf("%s: %s, want %s", request, got, want)
		}
	}
}

// A limit that cannot read its field gets no bucket, and rejects the request unless it is a shadow
// limit or does not apply.
func TestBodyFieldErrors(t *testing.T) {
	for _, c := range []struct {
		limit, body  string
		limits, want int
	}{
		{"key: body.user", "user=ann", 1, 0},
		{"key: body.user", "x=1", 0, 400},
		{"key: body.user", "user=%ff", 0, 415},
		{"key: body.user", strings.Repeat("x", 1<<17), 0, 413},
		{"key: body.user, shadow: true", "x=1", 0, 0},
		{"key: body.user, when: has(body.user)", "x=1", 0, 0},
		{"key: body.user, when: has(body.user)", "user=a&user=b", 0, 400},
		{"key: body.user, when: has(body.user)", `{"user": 1}`, 0, 400},
		{"when: has(body.user.email)", "user[email]=a&user.email=b", 0, 400},
		{"when: has(body.user)", `{"user": 1}`, 1, 0},
		{`key: body.user, when: 'method == "PUT"'`, "<a/>", 0, 0},
		{`when: 'body["user"] == "ann"'`, "x=1", 0, 400},
		{`when: 'body.user == "ann"', shadow: true`, "x=1", 0, 0},
	} {
		p := mustParse(t, "limits: {l: {limit: 1/s, "+c.limit+"}}\nroutes: {web: {limits: [l]}}", nil)
		var m Met
		err, status := p.Routes[0].Meet(new(requestOf(t, "body "+c.body)), &m), 0
		if m.BodyError() != nil {
			status = m.BodyError().Status()
		}
		if err != nil || m.Len() != c.limits || status != c.want {
			t.Errorf("%s, %.20s: %d limits, status %d, %v; want %d and %d", c.limit, c.body, m.Len(), status, err, c.limits, c.want)
		}
	}
}

func TestTrimmedKeyMatchesItsLookup(t *testing.T) {
	p := withLimit(t, "key", "trim(lower(body.user))")
	want, err := p.PartOf(p.Limits[0], "body.user", " ANN")
	for _, body := range []string{"user=ann", "user=+Ann%09%00", `{"user": "\ufeffann\u00a0"}`} {
		if got := matchedLimits(t, p, requestOf(t, "body "+body)); err != nil || !strings.HasSuffix(got[0], "#"+want.Value) {
			t.Errorf("%s: %q, %v; want the hash %s", body, got, err, want.Value)
		}
	}
}

// Nested fields work like others, in forms and JSON.
func TestNestedBodyFieldsInConditions(t *testing.T) {
	const form, object = "user[email]=ann&a[b][c]=1", `{"user": {"email": "ann"}, "a": {"b": {"c": 1}}}`
	for condition, want := range map[string]bool{
		`has(body.user.email)`:                                                        true,
		`has(body.user.phone)`:                                                        false,
		`has(body.team.email)`:                                                        false,
		`has(body.user) && has(body.a.b) && has(body.a.b.c)`:                          true,
		`has(body.user.email.domain)`:                                                 false,
		`body.user.email == "ann"`:                                                    true,
		`body.user.email.startsWith("b")`:                                             false,
		`"user.email" in body && body["user.email"] == "ann"`:                         true,
		`["ann"].exists(name, body.user.email == name)`:                               true,
		`[{"x": {"y": 1}}].exists(body, has(body.x.y))`:                               true,
		`size(body) == 2 && body.exists(name, name.startsWith("user")) && body != {}`: true,
	} {
		p := withLimit(t, "when", condition)
		for _, body := range []string{form, object} {
			var m Met
			err := p.Routes[0].Meet(new(requestOf(t, "body "+body)), &m)
			if got := m.Len() > 0; got != want || err != nil || m.BodyError() != nil {
				t.Errorf("%s is %v for %s (%v, %v), want %v", condition, got, body, err, m.BodyError(), want)
			}
		}
	}
}

func TestWeakLoginLimitsAreReported(t *testing.T) {
	const (
		login     = "login: {path: /login, methods: [POST], upstreams: [http://app], limits: [l]"
		site      = ", site: {upstreams: [http://app]}"
		rewritten = login + ", upstream_path: /auth/login"
	)
	for _, c := range []struct{ limit, routes, want string }{
		{"sliding 5 per 15m ban 15m", login + "}" + site, ""},
		{"sliding 3 per 2d ban 1h", login + "}", "warning: outlasts its ban"},
		{"quota 9 per day ban 1h", login + "}", "warning: outlasts its ban"},
		{"5/h", "login: {path: /login, upstreams: [http://app], limits: [l]}", "warning: loading any page"},
		{"5/h", "api: {methods: [GET, POST], upstreams: [http://app], limits: [l]}", ""},
		{"5/h", login + "}, www: {hosts: [www.example], upstreams: [http://app]}", "route www lets requests for route login with another Host"},
		{"5/h", rewritten + "}" + site, "clients can bypass limit l on route login through route site"},
		{"5/h", login + "}, api: {path: /api, upstream_path: /, upstreams: [http://app]}", "clients can bypass limit l on route login through route api"},
		{"5/h", rewritten + "}, site: {upstreams: [http://cdn]}", ""},
		{"5/h", rewritten + ", loose: false}" + site, ""},
		{"5/h", rewritten + "}, inner: {path: /auth/login, upstreams: [http://app], methods: [POST], limits: [l]}" + site, ""},
	} {
		wantFinding(t, "limits: {l: {key: header.X-User, count: [401], clear: [2xx], limit: "+c.limit+"}}\nroutes: {"+c.routes+"}", c.want)
	}
}

// The policies of the login guide are valid, cause no warning, and never clear a count.
func TestLoginGuidePolicies(t *testing.T) {
	page, err := os.ReadFile("../../docs/tasks/login.md")
	blocks := strings.Split(string(page), "```yaml\n")[1:]
	if err != nil || len(blocks) != 2 {
		t.Fatalf("the guide has %d policies, want 2: %v", len(blocks), err)
	}
	for _, block := range blocks {
		text, _, _ := strings.Cut(block, "```")
		p := mustParse(t, text, nil)
		if notes := p.Warnings(); len(notes) > 0 {
			t.Errorf("%s\nhas the warnings %q", text, notes)
		}
		for _, l := range p.Limits {
			if !l.Clear.IsZero() || !l.Count.Has(400) {
				t.Errorf("limit %s counts %s and clears on %s; want 400 among the former, and no clear", l.Name, l.Count, l.Clear)
			}
		}
	}
}
