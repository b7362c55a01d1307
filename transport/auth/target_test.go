package auth_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
	"github.com/noriahq/noria/transport/auth"
)

// A loose route adds its limits for the spellings that a proxy misses, and a bad target is a rejection that nginx understands.
func TestOriginalTarget(t *testing.T) {
	p, err := policy.Parse("noria.yaml", []byte(strings.ReplaceAll(`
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
`, "limits: [", "upstreams: 'http://up', limits: [")), nil)
	if err != nil {
		t.Fatal(err)
	}
	bubble.Test(t, func(t *testing.T) {
		h, err := auth.New(auth.Config{Policy: p, Limiter: clustertest.Start(t, "a").Node("a")})
		if err != nil {
			t.Fatal(err)
		}
		for request, want := range map[string]int{
			"login POST /login": 429, "site POST /Login": 429, "site post /login.json": 429, "site PUT /login": 429,
			"site GET /login":  200,
			"site POST /login": 429, "site POST /login#x": 400,
			`site GET /a\b`: 200, `site GET /a\b?c#`: 400, `site GET http://a/b\c`: 400,
			"other POST /Login": 200, "other GET /admin": 200,
			"signup POST /api/users": 200, "api POST /api/users": 200, "site POST /API/users": 200, "site POST /api/Users": 200, "api PUT /api/users/7": 429, "api POST /API/users": 429,
			"site GET /login?_method=POST": 429, "site GET /login X-HTTP-Method:POST": 429, "site GET /login?_method=PUT&_method=POST": 400,
			"files GET /FILES/open/a": 429, "files GET /files/open/a": 200, "files GET /files/open/a/./b": 200,
			"files GET /files/open%255Ca/.": 400, "login PUT /../login": 400, "site GET /files/open/a?_method=DELETE": 429,
			"site GET /Jobs": 400, "site GET /Tasks": 200, "site GET /tasks?_method=PUT": 200,
			"site GET /a SCRIPT_NAME:/a": 400, "site?deny=403 GET /a path_info:/": 403,
			"site GET //a/b": 200, "site GET //a/api": 400, "site GET //a/admin": 400, "other GET //other/a": 200, "other GET //a/admin": 200,
			`site GET /\a/api`: 400, `site GET //a\api`: 400,
			"site GET *": 400, "site GET http:http://a/admin": 400, "site GET /other/../x": 400, "site GET /admin/.": 400,
			"site?deny=403 GET *": 403, "site?deny=403 GET /admin/.": 403, "site?deny=403 GET /%zz": 403,
		} {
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
