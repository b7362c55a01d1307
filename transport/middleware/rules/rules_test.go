package rules_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/transport/middleware"
	"github.com/noriahq/noria/transport/middleware/rules"
	"github.com/noriahq/noria/transport/noria"
	"github.com/noriahq/noria/transport/noria/noriatest"
)

// text is a policy whose key file is next to it.
const text = `
identities:
  keys: {file: keys.yaml, header: X-Api-Key}
  anonymous: allow
limits:
  user: {key: identity.id, tiers: {pro: quota 3, anonymous: quota 1}, on_lost: deny}
  counted: {key: identity.id, limit: quota 1, shadow: true}
routes:
  api: {path: /api, limits: [user, counted]}
`

// reloadTime is longer than a changed file takes to apply.
const reloadTime = 3 * time.Second

func write(t *testing.T, file, text string) {
	t.Helper()
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// writeKey writes the key file of the policy in file, with one key for the caller u1.
func writeKey(t *testing.T, file, key string) {
	t.Helper()
	write(t, filepath.Join(filepath.Dir(file), "keys.yaml"), fmt.Sprintf("keys: [{sha256: %s, id: u1, tier: pro}]", identity.HashKey(key)))
}

// writePolicy returns the path of a new policy file, next to a key file with the key "password".
func writePolicy(t *testing.T, text string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "noria.yaml")
	write(t, file, text)
	writeKey(t, file, "password")
	return file
}

// A loggingFleet is a Fleet that records the log of its Rules.
type loggingFleet struct {
	*noria.Fleet

	mu  sync.Mutex
	log strings.Builder // guarded by mu
}

func (f *loggingFleet) Logger() *slog.Logger { return slog.New(slog.NewTextHandler(f, nil)) }

func (f *loggingFleet) Write(p []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.log.Write(p)
}

// takeLog returns the log since the last call.
func (f *loggingFleet) takeLog() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	defer f.log.Reset()
	return f.log.String()
}

// A service is an application behind policy middleware.
type service struct {
	*rules.Rules
	t       *testing.T
	handler http.Handler
}

func open(ctx context.Context, t *testing.T, fleet middleware.Checker, file string) service {
	t.Helper()
	r, err := rules.Open(ctx, fleet, file)
	if err != nil {
		t.Fatal(err)
	}
	limit, err := middleware.HTTP(middleware.Config{Checker: fleet}, r.StrictLimits)
	if err != nil {
		t.Fatal(err)
	}
	return service{r, t, limit(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))}
}

// expect sends one request for each status.
func (s service) expect(path, key string, statuses ...int) {
	s.t.Helper()
	for i, want := range statuses {
		q, w := httptest.NewRequest(http.MethodGet, path, http.NoBody), httptest.NewRecorder()
		if key != "" {
			q.Header.Set("X-Api-Key", key)
		}
		s.handler.ServeHTTP(w, q)
		if w.Code != want {
			s.t.Errorf("request %d for %s with key %q: %d %s; want %d", i+1, path, key, w.Code, w.Body, want)
		}
	}
}

func TestNodesShareLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleets, file := noriatest.StartN(t, 2), writePolicy(t, text)
		a, b := open(t.Context(), t, fleets[0], file), open(t.Context(), t, fleets[1], file)
		a.expect("/api", "", 200)
		b.expect("/api", "", 429)
		a.expect("/api/x", "password", 200, 200)
		b.expect("/api/y", "password", 200, 429)
		a.expect("/api", "wrong", 401)
	})
}

func TestReloadKeepsLastValidPolicy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet, file := &loggingFleet{Fleet: noriatest.Start(t)}, writePolicy(t, text)
		s := open(t.Context(), t, fleet, file)
		s.expect("/api", "password", 200, 200, 200, 429)
		for _, bad := range []struct{ text, reason string }{
			{"limits: [", "noria.yaml:1"},
			{"", "no routes"},
			{"limits: {slots: {unit: concurrency, limit: 5}}\nroutes: {all: {limits: [slots]}}", "only a gateway"},
			{strings.Replace(text, "keys.yaml", "missing.yaml", 1), "missing.yaml"},
		} {
			write(t, file, bad.text)
			time.Sleep(reloadTime)
			s.expect("/api", "password", 429)
			if log := fleet.takeLog(); strings.Count(log, "keeping the previous policy") != 1 || !strings.Contains(log, bad.reason) {
				t.Errorf("the log lacks one error with %q:\n%s", bad.reason, log)
			}
		}
		write(t, file, strings.Replace(text, "/api", "/v2", 1))
		time.Sleep(reloadTime)
		s.expect("/api", "password", 404)
		s.expect("/v2", "password", 429) // the spend is kept
		write(t, file, "limits: {ip: {key: client.ip, limit: 1/h}}\nroutes: {all: {limits: [ip]}}")
		time.Sleep(reloadTime)
		s.expect("/other", "", 200, 429)
		if log := fleet.takeLog(); !strings.Contains(log, "orphans") {
			t.Errorf("the log does not mention the spend of the removed quota:\n%s", log)
		}
	})
}

func TestFilesReloadUntilContextEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet, file := &loggingFleet{Fleet: noriatest.Start(t)}, writePolicy(t, text)
		ctx, cancel := context.WithTimeout(t.Context(), reloadTime+time.Second)
		defer cancel()
		s := open(ctx, t, fleet, file)
		writeKey(t, file, "second")
		time.Sleep(reloadTime)
		s.expect("/api", "password", 401)
		s.expect("/api", "second", 200)
		time.Sleep(reloadTime)
		write(t, file, "routes: {other: {path: /other}}")
		time.Sleep(reloadTime)
		s.expect("/api", "second", 200)
		if log := fleet.takeLog(); !strings.Contains(log, "not reloaded") {
			t.Errorf("the log does not mention the expired context:\n%s", log)
		}
	})
}

func TestUnroutedRequestsAreRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := noriatest.Start(t)
		for _, anonymous := range []string{"deny", "allow"} {
			s := open(t.Context(), t, fleet, writePolicy(t, strings.Replace(text, "allow", anonymous, 1)))
			s.expect("/public", "", 404)
			s.expect("/public", "password", 404)
			s.expect("/other/../public", "", 404)
			s.expect("/public/%2e%2e/api", "", 400)
			s.expect("/api/%2e%2e/public", "", 400)
		}
	})
}

func TestOpenRejectsInvalidPolicies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := noriatest.Start(t)
		if _, err := rules.Open(t.Context(), fleet, "missing.yaml"); !errors.Is(err, middleware.ErrConfig) || !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("a missing file: %v", err)
		}
		if _, err := rules.Open(t.Context(), nil, writePolicy(t, text)); !errors.Is(err, middleware.ErrConfig) {
			t.Errorf("no fleet: %v", err)
		}
		for _, bad := range []string{"", "limits: [", "limits: {l: {unit: concurrency, limit: 5}}\nroutes: {all: {limits: [l]}}"} {
			_, fromFile := rules.Open(t.Context(), fleet, writePolicy(t, bad))
			_, fromBytes := rules.OpenBytes(t.Context(), fleet, "noria.yaml", []byte(bad))
			for _, err := range []error{fromFile, fromBytes} {
				if !errors.Is(err, middleware.ErrConfig) || !strings.Contains(err.Error(), "noria.yaml") {
					t.Errorf("%q: %v; want ErrConfig with the file's name", bad, err)
				}
			}
		}
	})
}

func TestRequestCarriesLimitSettings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := open(t.Context(), t, noriatest.Start(t), writePolicy(t, text))
		met, err := s.StrictLimits(httptest.NewRequest(http.MethodGet, "/api", http.NoBody))
		if err != nil || len(met) != 2 || met[0].Request.OnLost != bucket.Deny || met[0].Request.Cost != 1 || !met[1].Shadow {
			t.Errorf("StrictLimits = %+v, %v", met, err)
		}
	})
}

// The handler gets the host and path that were checked.
func TestHandlerGetsCheckedRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, err := rules.OpenBytes(t.Context(), noriatest.Start(t), "noria.yaml", []byte(`
limits: {l: {limit: 1/s}}
routes: {orders: {path: /orders, methods: [DELETE], loose: true, limits: [l]}, site: {}}`))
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
			limits, err := r.StrictLimits(in)
			if got := fmt.Sprint(len(limits), " ", in.Host, " ", in.URL.Path, " ", in.RequestURI); got != want || len(in.Header) > 0 || err != nil {
				t.Errorf("%s: %s with %v, and %v; want %s", request, got, in.Header, err, want)
			}
		}
	})
}

// A service has no "noria config check", so each policy that it loads logs its warnings.
func TestWarningsAreLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const risky = "limits: {ip: {key: client.ip, limit: sliding 5 per 1h ban 1m}}\nroutes: {all: {limits: [ip]}}"
		fleet, file := &loggingFleet{Fleet: noriatest.Start(t)}, writePolicy(t, risky)
		open(t.Context(), t, fleet, file)
		opened := fleet.takeLog()
		write(t, file, strings.Replace(risky, "5 per", "6 per", 1))
		time.Sleep(reloadTime)
		if reloaded := fleet.takeLog(); !strings.Contains(opened, "risky setting") || !strings.Contains(reloaded, "risky setting") {
			t.Errorf("a log lacks the warning:\n%s\n%s", opened, reloaded)
		}
	})
}
