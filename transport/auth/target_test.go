package auth_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/transport/auth"
)

// A loose route adds its limits for the spellings that a proxy misses, and a bad target is a rejection that nginx understands.
func TestOriginalTarget(t *testing.T) {
	expectStatuses(t, strings.ReplaceAll(`
trusted_proxies: [192.0.2.0/24]
limits:
  closed: {limit: deny}
  admin: {limit: deny, when: path == "/admin"}
  outside: {limit: deny, when: '!path.startsWith("/files/open/") || method == "DELETE"'}
  slots: {unit: concurrency, limit: 5}
  trial: {unit: concurrency, limit: 5, shadow: true}
routes:
  api: {path: /api, limits: [closed]}
  signup: {path: /api/users, methods: [POST], loose: true, limits: []}
  files: {path: /files, loose: true, limits: [outside]}
  jobs: {path: /jobs, loose: true, limits: [slots]}
  tasks: {path: /tasks, loose: true, limits: [trial]}
  site: {limits: [admin]}
  login: {path: /login, methods: [POST], loose: true, limits: [closed]}
  other: {path: /other, limits: []}
`, "limits: [", "upstreams: 'http://up', limits: ["), map[string]int{
		"login POST /login": 429, "site POST /Login": 429, "site post /login.json": 429, "site PUT /login": 429,
		"site GET /login":  200,
		"site POST /login": 429, "site POST /login#x": 400,
		`site GET /a\b`: 200, `site GET /a\b?c#`: 400, `site GET http://a/b\c`: 400,
		"other POST /Login": 200, "other GET /admin": 200,
		"signup POST /api/users": 200, "api POST /api/users": 200, "site POST /api/Users": 200,
		"site POST /API/users": 429, "api PUT /api/users/7": 429, "api POST /API/users": 429,
		"site GET /login?_method=POST": 429, "site GET /login X-HTTP-Method:POST": 429, "site GET /login?_method=PUT&_method=POST": 400,
		"files GET /FILES/open/a": 429, "files GET /files/open/a": 200, "files GET /files/open/a/./b": 200,
		"files GET /files/open%255Ca/.": 400, "login PUT /../login": 400, "site GET /files/open/a?_method=DELETE": 429,
		"site GET /Jobs": 400, "site GET /Tasks": 200, "site GET /tasks?_method=PUT": 200,
		"site GET /a SCRIPT_NAME:/a": 400, "site?deny=403 GET /a path_info:/": 403,
		"site GET //a/b": 200, "site GET //a/api": 400, "site GET //a/admin": 400, "other GET //other/a": 200, "other GET //a/admin": 200,
		`site GET /\a/api`: 400, `site GET //a\api`: 400,
		"site GET *": 400, "site GET http:http://a/admin": 400, "site GET /other/../x": 400, "site GET /admin/.": 400,
		"site?deny=403 GET *": 403, "site?deny=403 GET /admin/.": 403, "site?deny=403 GET /%zz": 403,
	})
}

// By default, a narrower route guards the spellings that a proxy may miss. A plain request keeps
// the limits of the proxy's choice, but still needs the narrower route's credentials.
func TestNamedRouteMeetsGuardsOfOtherSpellings(t *testing.T) {
	expectStatuses(t, `
trusted_proxies: [192.0.2.0/24]
identities: {keys: {}, anonymous: allow}
limits:
  closed: {limit: deny}
  deletes: {limit: deny, when: method == "DELETE"}
routes:
  site: {}
  admin: {path: /admin, anonymous: deny}
  login: {path: /login, methods: [POST], limits: [closed]}
  files: {path: /files/, limits: [closed]}
  export: {path: "/users/{id}/export", limits: [closed]}
  remove: {path: /items, methods: [DELETE], limits: [closed]}
  notes: {path: /notes, limits: [deletes]}
  exact: {path: /exact, loose: false, anonymous: deny, limits: [closed]}
  other: {path: /other}
`, map[string]int{
		"admin GET /admin": 401, "admin GET /elsewhere": 401, "site GET /admin": 401, "site GET /admin/users/": 401,
		"site GET /admin Authorization:foreign": 401, "other GET /admin": 200, "site GET /exact": 200,
		"site GET /Admin/users": 401, "site GET /%61dmin": 401, "site GET /admin;x/users": 401, "site GET /admin//users": 401,
		"site GET /admin/./users": 401, "site GET /administrators": 200, "other GET /Admin": 200,
		"site POST /login": 200, "site POST /Login": 429, "site POST /login.json": 429, "site GET /Login": 200, "site PUT /Login": 200,
		"site POST /login/": 429, "site GET /files/": 200, "site GET /files": 429,
		"site GET /users/7/export": 200, "site GET /users/7/export/": 429, "site GET /users/7/Export": 429,
		"site POST /items/7": 200, "site POST /items/7?_method=DELETE": 429, "site POST /Items/7 X-HTTP-Method-Override:delete": 429,
		"site POST /items/7?_method=PUT&_method=DELETE": 429, "site POST /items/7 Content-Type:application/x-www-form-urlencoded": 200,
		"notes POST /notes": 200, "notes POST /notes?_method=DELETE": 429, "notes POST /Notes?_method=DELETE": 429,
		"notes DELETE /elsewhere": 429, "notes POST /elsewhere?_method=DELETE": 429,
		"exact GET /exact": 401, "site GET /Exact": 200, "site GET /exact/": 200,
	})
}

// A subrequest cannot remove a path header, so only one that repeats the request's URL passes.
func TestPathHeadersAreRejected(t *testing.T) {
	expectStatuses(t, "trusted_proxies: [192.0.2.0/24]\nroutes: {site: {}}", map[string]int{
		"site GET /a X-Original-URL:/admin": 400, "site GET /a X-Rewrite-URL:/admin": 400, "site GET /a X_Script_Name:/admin": 400,
		"site GET /a?q X-Original-URL:/a?q": 200, "site GET /a?q X-Original-URL:/a?r": 400, "site GET /a X_Original_URL:/a": 400,
		"site GET /a X-Forwarded-Host:www.test X-Original-URL:https://WWW.test/a":   200,
		"site GET /a X-Forwarded-Host:www.test X-Original-URL:https://admin.test/a": 400,
	})
}

// expectStatuses sends a subrequest for each "ROUTE METHOD TARGET", which any "Name:value" may follow.
func expectStatuses(t *testing.T, text string, statuses map[string]int) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		h := newHandler(t, clustertest.Start(t, "a").Node("a"), text)
		for request, want := range statuses {
			words := strings.Fields(request)
			w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, auth.Path+words[0], nil)
			r.Header.Set("X-Forwarded-Method", words[1])
			r.Header.Set("X-Forwarded-Uri", words[2])
			for _, line := range words[3:] {
				name, value, _ := strings.Cut(line, ":")
				r.Header.Set(name, value)
			}
			h.ServeHTTP(w, r)
			if w.Code != want {
				t.Errorf("%s: %d %s, want %d", request, w.Code, w.Body, want)
			}
		}
	})
}
