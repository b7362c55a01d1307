package rules_test

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
	"github.com/noriahq/noria/transport/gateway/identity"
	"github.com/noriahq/noria/transport/middleware"
	"github.com/noriahq/noria/transport/middleware/rules"
)

func parse(t *testing.T, text string) *policy.Policy {
	t.Helper()
	p, err := policy.Parse("test.yaml", []byte(text), nil)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// text is a policy. %q is its key file, where "password" is u1's key.
const text = `
identities:
  keys: {file: %q, header: X-Api-Key}
  anonymous: allow
limits:
  user: {key: identity.id, tiers: {pro: quota 3, anonymous: quota 1}, on_lost: deny}
  counted: {key: identity.id, limit: quota 1, shadow: true}
routes:
  api: {path: /api, limits: [user, counted]}
`

func policyWithKeys(t *testing.T) *policy.Policy {
	t.Helper()
	file := filepath.Join(t.TempDir(), "keys.yaml")
	entry := fmt.Sprintf("keys:\n  - {sha256: %s, id: u1, tier: pro}\n", identity.HashKey("password"))
	if err := os.WriteFile(file, []byte(entry), 0o600); err != nil {
		t.Fatal(err)
	}
	return parse(t, fmt.Sprintf(text, file))
}

func TestLimitsFollowActivePolicy(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r, err := rules.New(policyWithKeys(t), nil)
		if err != nil {
			t.Fatal(err)
		}
		limit, err := middleware.HTTP(middleware.Config{Checker: clustertest.Start(t, "a").Node("a")}, r.Limits)
		if err != nil {
			t.Fatal(err)
		}
		service := limit(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
		do := func(path, key string) *httptest.ResponseRecorder {
			q := httptest.NewRequest(http.MethodGet, path, http.NoBody)
			if key != "" {
				q.Header.Set("X-Api-Key", key)
			}
			w := httptest.NewRecorder()
			service.ServeHTTP(w, q)
			return w
		}
		for i, want := range []struct {
			path, key string
			status    int
		}{
			{"/api", "", 200},
			{"/api", "", 429},
			{"/api/x", "password", 200},
			{"/api/y", "password", 200},
			{"/api", "password", 200},
			{"/api", "password", 429},
			{"/api", "wrong", 401},
			{"/other", "wrong", 200},
		} {
			w := do(want.path, want.key)
			if w.Code != want.status || w.Code == 429 && w.Header().Get("X-RateLimit-Type") != "user" {
				t.Errorf("request %d, %s with %q: %d with %v; want %d", i, want.path, want.key, w.Code, w.Header(), want.status)
			}
		}
		if err := r.Replace(parse(t,
			"limits: {slots: {unit: concurrency, limit: 5}}\nroutes: {all: {path: /, limits: [slots]}}")); !errors.Is(err,
			middleware.ErrConfig) {
			t.Errorf("Replace by a policy that limits concurrency = %v, want ErrConfig", err)
		}
		if w := do("/other", "wrong"); w.Code != 200 {
			t.Errorf("after a policy that was rejected: %d", w.Code)
		}
		if err := r.Replace(parse(t,
			"limits: {ip: {key: client.ip, limit: 1/h}}\nroutes: {other: {path: /other, limits: [ip]}}")); err != nil {
			t.Fatal(err)
		}
		if first, second := do("/other", ""), do("/other", ""); first.Code != 200 || second.Code != 429 {
			t.Errorf("after Replace: %d, %d; want 200, 429", first.Code, second.Code)
		}
	})
}

// Limits passes unrouted requests, and says so once if the policy denies anonymous callers. StrictLimits rejects them.
func TestUnroutedRequests(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		node := clustertest.Start(t, "a").Node("a")
		for anonymous, wantWarnings := range map[string]int{"deny": 1, "allow": 0} {
			var log strings.Builder
			r, err := rules.NewAt(node, parse(t, "identities: {keys: {}, anonymous: "+anonymous+"}\nroutes: {api: {path: /api}}"),
				slog.New(slog.NewTextHandler(&log, nil)))
			if err != nil {
				t.Fatal(err)
			}
			for _, c := range []struct {
				limits middleware.HTTPLimits
				target string
				want   int
			}{
				{r.StrictLimits, "/public", 404},
				{r.Limits, "/public", 200},
				{r.Limits, "/other/../public", 200},
				{r.Limits, "/api/%2e%2e/public", 400},
			} {
				limit, err := middleware.HTTP(middleware.Config{Checker: node}, c.limits)
				if err != nil {
					t.Fatal(err)
				}
				w := httptest.NewRecorder()
				limit(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})).ServeHTTP(w, httptest.NewRequest(http.MethodGet, c.target, nil))
				if w.Code != c.want {
					t.Errorf("anonymous: %s: %s gets %d, want %d", anonymous, c.target, w.Code, c.want)
				}
			}
			if got := strings.Count(log.String(), "StrictLimits"); got != wantWarnings {
				t.Errorf("anonymous: %s: %d warnings, want %d:\n%s", anonymous, got, wantWarnings, &log)
			}
		}
	})
}

func TestRequestCarriesLimitSettings(t *testing.T) {
	r, err := rules.New(policyWithKeys(t), nil)
	if err != nil {
		t.Fatal(err)
	}
	met, err := r.Limits(httptest.NewRequest(http.MethodGet, "/api", http.NoBody))
	if err != nil || len(met) != 2 || met[0].Request.OnLost != bucket.Deny || met[0].Request.Cost != 1 || !met[1].Shadow {
		t.Errorf("Limits = %+v, %v", met, err)
	}
	if _, err := rules.New(nil, nil); !errors.Is(err, middleware.ErrConfig) {
		t.Errorf("New of no policy = %v, want ErrConfig", err)
	}
}

// The handler gets the host and path that were checked, also for a request without a route.
func TestHandlerGetsCheckedRequest(t *testing.T) {
	r, err := rules.New(parse(t, `
limits: {l: {limit: 1/s}}
routes: {orders: {path: /orders, methods: [DELETE], loose: true, limits: [l]}}`), nil)
	if err != nil {
		t.Fatal(err)
	}
	for request, want := range map[string]string{
		"DELETE //a/orders?q": "0 www.test /a/orders /a/orders?q", "DELETE //a/b": "0 www.test //a/b //a/b",
		"POST /orders?_method=DELETE": "1 www.test /orders /orders?_method=DELETE",
	} {
		method, target, _ := strings.Cut(request, " ")
		in := httptest.NewRequest(method, target, http.NoBody)
		in.Host, in.Header = "WWW.test", http.Header{"Script_name": {"/a"}}
		limits, err := r.Limits(in)
		if got := fmt.Sprint(len(limits), " ", in.Host, " ", in.URL.Path, " ", in.RequestURI); got != want || len(in.Header) > 0 || err != nil {
			t.Errorf("%s: %s with %v, and %v; want %s", request, got, in.Header, err, want)
		}
	}
}
