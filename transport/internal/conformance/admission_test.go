package conformance

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/transport/middleware"
	"github.com/noriahq/noria/transport/middleware/rules"
	"github.com/noriahq/noria/transport/noria"
	"github.com/noriahq/noria/transport/noria/noriatest"
)

// Each entry point guards an application with the same limits: 4/h per address, 3/h per caller, 1/h
// per caller for /search, and a dry run of 1/h.

const validKey = "key-of-ann-0123456789"

func admissionPolicy(t *testing.T, upstreams string) *policy.Policy {
	return must(policy.Parse("noria.yaml", admissionText(t, upstreams), nil))
}

func admissionText(t *testing.T, upstreams string) []byte {
	keys := filepath.Join(t.TempDir(), "keys.yaml")
	if err := os.WriteFile(keys, fmt.Appendf(nil, "- {id: ann, sha256: %x}\n", sha256.Sum256([]byte(validKey))), 0o600); err != nil {
		t.Fatal(err)
	}
	return fmt.Appendf(nil, `
identities: {keys: {file: %q}, anonymous: deny}
limits:
  address: {key: client.ip, limit: 4/h}
  caller: {key: identity.id, limit: 3/h}
  search: {key: identity.id, limit: 1/h, when: 'path == "/search"'}
  stricter: {key: identity.id, limit: 1/h, shadow: true}
routes:
  site: {%s limits: [address, caller, search, stricter]}
`, keys, upstreams)
}

func admissionRules(onReject func(http.ResponseWriter, *http.Request, noria.Rejection)) noria.MiddlewareConfig {
	caller := func(r *http.Request) (string, error) {
		if r.Header.Get("Authorization") != "Bearer "+validKey {
			return "", noria.ErrUnauthenticated
		}
		return "ann", nil
	}
	return noria.MiddlewareConfig{OnReject: onReject, Rules: []noria.Rule{
		{Name: "caller", Limit: "3/h", Key: caller},
		{Name: "search", Limit: "1/h", Key: caller, When: func(r *http.Request) bool { return r.URL.Path == "/search" }},
		{Name: "stricter", Limit: "1/h", Key: caller, DryRun: true},
		{Name: "address", Limit: "4/h", Key: noria.ByIP()},
	}}
}

func entryPoints() map[string]func(*testing.T, *noria.Fleet) http.Handler {
	app := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) })
	return map[string]func(*testing.T, *noria.Fleet) http.Handler{
		"gateway": func(t *testing.T, f *noria.Fleet) http.Handler {
			return gatewayOf(admissionPolicy(t, "upstreams: [http://app],"), f)
		},
		"policy middleware": func(t *testing.T, f *noria.Fleet) http.Handler {
			r := must(rules.OpenBytes(t.Context(), f, "noria.yaml", admissionText(t, "")))
			return must(middleware.HTTP(middleware.Config{Checker: f}, r.StrictLimits))(app)
		},
		"Rule": func(_ *testing.T, f *noria.Fleet) http.Handler {
			return must(f.NewMiddleware(admissionRules(nil))).HTTP(app)
		},
		"Rule with OnReject": func(_ *testing.T, f *noria.Fleet) http.Handler {
			return must(f.NewMiddleware(admissionRules(func(w http.ResponseWriter, _ *http.Request, why noria.Rejection) {
				w.WriteHeader(why.Status)
			}))).HTTP(app)
		},
	}
}

// outcomeOf returns the status that a client of the request's protocol sees, and any dry run's verdict.
func outcomeOf(w *httptest.ResponseRecorder) string {
	outcome, body := fmt.Sprint(w.Code), w.Body.String()
	if code := w.Header().Get("Grpc-Status"); code != "" {
		outcome += " grpc " + code
	}
	if len(body) > 5 && body[0] == 2 && int(binary.BigEndian.Uint32([]byte(body[1:]))) == len(body)-5 {
		outcome += " end of stream"
	}
	if _, code, ok := strings.Cut(body, `"code":"`); ok {
		outcome += " " + code[:strings.IndexByte(code, '"')]
	}
	return strings.TrimSpace(outcome + " " + w.Header().Get("X-Ratelimit-Shadow"))
}

func TestAdmissionAgreesAcrossEntryPoints(t *testing.T) {
	type step struct{ key, request, header, want string }
	search := func(header, want string) step { return step{validKey, "POST /search", header, want} }
	for scenario, steps := range map[string][]step{
		"a rejection costs the other limits nothing": {
			search("", "204"), search("", "429"), search("", "429"), search("", "429"),
			{validKey, "GET /", "", "204 stricter"},
			{validKey, "HEAD /", "", "204 stricter"},
			{validKey, "GET /", "", "429"},
		},
		"invalid credentials count by address, in separate buckets": {
			{"", "GET /", "", "401"},
			{"a", "GET /", "", "401"},
			{"b", "GET /", "", "401"},
			{"c", "GET /", "", "401"},
			{"d", "GET /", "", "429"},
			{validKey, "GET /", "", "204"},
		},
		"calls are rejected in their own protocol": {
			search("", "204"),
			search("Content-Type: application/grpc", "200 grpc 8"),
			search("Content-Type: application/grpc-web+proto", "200 grpc 8"),
			search("Content-Type: application/grpc-web-text", "200 grpc 8"),
			search("Content-Type: application/connect+json", "200 end of stream resource_exhausted"),
			search("Connect-Protocol-Version: 1", "429 resource_exhausted"),
			{validKey, "GET /search?connect=v1&encoding=json", "", "429 resource_exhausted"},
			search("Content-Type: application/grpcurl", "429"),
			{"a", "POST /", "Content-Type: application/grpc", "200 grpc 16"},
			{"a", "POST /", "Connect-Protocol-Version: 1", "401 unauthenticated"},
		},
	} {
		for name, open := range entryPoints() {
			t.Run(scenario+"/"+name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					h := open(t, noriatest.Start(t))
					for i, s := range steps {
						method, target, _ := strings.Cut(s.request, " ")
						w, r := httptest.NewRecorder(), httptest.NewRequest(method, target, nil)
						if s.key != "" {
							r.Header.Set("Authorization", "Bearer "+s.key)
						}
						if name, value, ok := strings.Cut(s.header, ": "); ok {
							r.Header.Set(name, value)
						}
						if h.ServeHTTP(w, r); outcomeOf(w) != s.want {
							t.Errorf("step %d, %+v: got %q: %s", i, s, outcomeOf(w), w.Body)
						}
					}
				})
			})
		}
	}
}
