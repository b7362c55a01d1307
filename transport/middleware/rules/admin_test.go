package rules_test

import (
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/transport/middleware"
	"github.com/noriahq/noria/transport/noria"
	"github.com/noriahq/noria/transport/noria/noriatest"
)

const token = "0123456789abcdef0123456789abcdef"

// admin sends a request with the token to the admin handler, and returns the response's body.
// headers are names and values in turn.
func (s service) admin(want int, method, path, body string, headers ...string) []byte {
	s.t.Helper()
	h, err := s.Admin(token + "\n")
	if err != nil {
		s.t.Fatal(err)
	}
	q, w := httptest.NewRequest(method, "/policy"+path, strings.NewReader(body)), httptest.NewRecorder()
	q.Header = http.Header{"Authorization": {"Bearer " + token}, "Content-Type": {"application/json"}}
	for i := 0; i < len(headers); i += 2 {
		q.Header.Set(headers[i], headers[i+1])
	}
	http.StripPrefix("/policy/", h).ServeHTTP(w, q)
	if w.Code != want {
		s.t.Errorf("%s %s with %q: %d %s; want %d", method, path, headers, w.Code, w.Body, want)
	}
	return w.Body.Bytes()
}

func TestChangesApplyAtEveryNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleets, file := noriatest.StartN(t, 2), writePolicy(t, text)
		a, b := open(t.Context(), t, fleets[0], file), open(t.Context(), t, fleets[1], file)
		var made callers.NewKey
		if err := json.Unmarshal(a.admin(200, "POST", "/api-keys", `{"id": "ann", "tier": "pro"}`), &made); err != nil {
			t.Fatal(err)
		}
		b.expect("/api", made.Secret, 200, 200, 200, 429)
		a.admin(200, "POST", "/limits/changes",
			`{"changes": [{"action": "set", "limit": "user", "for": {"identity.id": "ann"}, "amount": "quota 4"}]}`)
		b.expect("/api", made.Secret, 200, 429)
		a.admin(200, "POST", "/api-keys/revoke", `{"id": "ann"}`)
		b.expect("/api", made.Secret, 401)
	})
}

func TestAdminNeedsToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := open(t.Context(), t, noriatest.Start(t), writePolicy(t, text))
		for _, bad := range []string{"", " \n", "short", token + " read-only"} {
			if h, err := s.Admin(bad); h != nil || !errors.Is(err, middleware.ErrConfig) {
				t.Errorf("Admin(%q) = %v, %v; want ErrConfig", bad, h, err)
			}
		}
		for _, sent := range []string{"", "Bearer ", "Bearer " + token[1:]} {
			for _, route := range new(callers.Service).Routes(nil, nil) {
				s.admin(401, route.Method, route.Path, "{}", "Authorization", sent)
			}
		}
		s.admin(403, "POST", "/api-keys", `{"id": "ann"}`, "Sec-Fetch-Site", "cross-site")
		s.admin(415, "POST", "/api-keys", `{"id": "ann"}`, "Content-Type", "text/plain")
		s.admin(404, "GET", "/status", "")
	})
}

// After a failed start, the policy's files still apply, and the admin handler is unavailable.
func TestFleetWithoutNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failed, err := noria.Start(t.Context(), noria.Config{Listen: "no address", Logger: slog.New(slog.DiscardHandler)})
		if !errors.Is(err, noria.ErrStopped) {
			t.Fatalf("Start = %v, want ErrStopped", err)
		}
		defer failed.Close()
		fleet := &loggingFleet{Fleet: failed}
		s := open(t.Context(), t, fleet, writePolicy(t, text))
		s.expect("/api", "wrong", 401)
		s.expect("/api", "password", 503)
		s.admin(503, "GET", "/usage?name=u1", "")
		if log := fleet.takeLog(); !strings.Contains(log, "do not apply") {
			t.Errorf("the log does not mention the missing overrides:\n%s", log)
		}
	})
}
