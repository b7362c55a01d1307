package gateway_test

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/middleware"
	"github.com/noriahq/noria/transport/middleware/rules"
)

// A loose route also matches variants of its path and method, such as /Login. To clear is to reset
// the count of failed logins.

const bodyPolicy = `
limits:
  login: {key: lower(trim(body.user)), limit: quota 2, count: [401], clear: [2xx]}
  watch: {key: body.user, limit: quota 1, shadow: true}
routes:
  login: {path: /login, methods: [POST], loose: true, upstreams: [http://up], limits: [login]}
  site: {upstreams: [http://up], limits: [watch]}`

// echoLogin responds with the request's body, and with 401 if that has a guess.
func echoLogin(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	if strings.Contains(string(body), "guess") {
		w.WriteHeader(http.StatusUnauthorized)
	}
	w.Write(body)
}

// The gateway and policy middleware count by a body field, pass the body on unchanged, and let only
// the exact request clear.
func TestBodyKeyOnLooseRoute(t *testing.T) {
	large := "user=ann&x=" + strings.Repeat("x", 200_000)
	steps := []struct {
		request, body string
		status        int
		detail        string // of a rejection
	}{
		{"POST /login", "user=ann&guess", 401, ""},
		{"POST /login", "user=ann", 200, ""},
		{"POST /Login", `{"user": " Ann", "guess": 1}`, 401, ""},
		{"POST /login/", "user=ann", 200, ""},
		{"POST /login", "user=ann&_method=GET", 200, ""},
		{"GET /login", "", 200, ""},
		{"GET /login?user=ann", "", 200, ""},
		{"PUT /login", "user=ann&guess", 401, ""},
		{"POST /login", "user=ann", 429, "login"},
		{"POST /login", "user=bob", 200, ""},
		{"POST /login", "guess", 400, `requires the body field \"user\", but it is missing`},
		{"POST /login?user=ann", "user=bob", 400, "in the query"},
		{"POST /login", large, 413, "exceeds 65536 bytes"},
		{"POST /upload", large, 200, ""},
	}
	for _, adapter := range []string{"gateway", "middleware"} {
		synctest.Test(t, func(t *testing.T) {
			n := startCluster(t, "a").Node("a")
			client := newFixtureAt(t, n, bodyPolicy, hosts{"up": http.HandlerFunc(echoLogin)}).client
			if adapter == "middleware" {
				limits, err := rules.OpenBytes(t.Context(), n, "noria.yaml", []byte(bodyPolicy))
				if err != nil {
					t.Fatal(err)
				}
				limit, _ := middleware.HTTP(middleware.Config{Checker: n}, limits.StrictLimits)
				client = &http.Client{
					Transport: &http.Transport{DialContext: serve(t, &http.Server{Handler: limit(http.HandlerFunc(echoLogin))})},
				}
			}
			for _, s := range steps {
				method, target, _ := strings.Cut(s.request, " ")
				req, _ := http.NewRequestWithContext(t.Context(), method, "http://gateway"+target, strings.NewReader(s.body))
				res, err := client.Do(req)
				if err != nil {
					t.Fatal(err)
				}
				got, _ := io.ReadAll(res.Body)
				res.Body.Close()
				if res.StatusCode != s.status || !strings.Contains(string(got), cmp.Or(s.detail, s.body)) {
					t.Errorf("%s: %s %.40s: %d %.200s, want %d %s", adapter, s.request, s.body, res.StatusCode, got, s.status, s.detail)
				}
			}
		})
	}
}

// Under the policies of the login guide, any number of users behind one address log in, while that
// address can fail only for a limited number of accounts. The guide's condition lets refresh requests pass.
func TestLoginGuideAddressLimit(t *testing.T) {
	testtier.Slow(t)
	page, err := os.ReadFile("../../docs/tasks/login.md")
	if err != nil {
		t.Fatal(err)
	}
	policies := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(string(page), -1)
	oauth := strings.ReplaceAll(policies[0][1], "\n    count:", "\n    "+regexp.MustCompile("when: [^`]+").FindString(string(page))+"\n    count:")
	for _, c := range []struct {
		name, policy, valid string
		success, failure    int
	}{
		{"API", policies[0][1], "username=u%d", 200, 401},
		{"form", policies[1][1], "username=u%d", 303, 200},
		{"OAuth2", oauth, "grant_type=refresh_token&refresh_token=%d", 200, 400},
	} {
		synctest.Test(t, func(t *testing.T) {
			app := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.PostFormValue("password") == "guess" {
					w.WriteHeader(c.failure)
				} else {
					w.WriteHeader(c.success)
				}
			})
			policy := strings.ReplaceAll(c.policy, "127.0.0.1:9009", "up")
			f := newFixtureAt(t, startCluster(t, "a").Node("a"), policy, hosts{"up": app})
			count := func(form string, status int) (n int) {
				for i := range 110 {
					res, _ := f.do("POST", "/login", fmt.Sprintf(form, i), "Content-Type", "application/x-www-form-urlencoded")
					if res.StatusCode == status {
						n++
					}
				}
				return n
			}
			valid, guesses := count(c.valid, c.success), count("grant_type=password&username=u%d&password=guess", c.failure)
			if valid != 110 || guesses != 100 {
				t.Errorf("%s: of 110 each, %d valid requests and %d guesses pass, want 110 and 100", c.name, valid, guesses)
			}
		})
	}
}
