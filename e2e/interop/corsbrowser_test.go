package interop

import (
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// In Chromium, a page on another origin calls an API that needs a key, whether the gateway
// responds to preflights, as in the gateway guide, or the API does. Other origins cannot.
func TestCrossOriginCallWithKey(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	const key = "test-key-0123456789abcdef0123456789abcdef"
	for name, isForwarded := range map[string]bool{"gateway responds": false, "API responds": true} {
		t.Run(name, func(t *testing.T) {
			allowed, other := serveBlankPage(t), serveBlankPage(t)
			var preflights, calls atomic.Int64
			api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if isForwarded && r.Header.Get("Origin") == allowed {
					w.Header().Set("Access-Control-Allow-Origin", allowed)
					w.Header().Set("Access-Control-Allow-Headers", "Authorization")
				}
				if r.Method == http.MethodOptions {
					preflights.Add(1)
					return
				}
				calls.Add(1)
				fmt.Fprintf(w, "orders at http://%s%s", r.Host, r.URL)
			}))
			defer api.Close()

			_, policy, _ := strings.Cut(guidePolicies(t, "api-gateway.md")[0], "\nlimits:")
			policy = strings.NewReplacer("http://10.0.0.100:9000", api.URL, "https://app.example.com", allowed).Replace(policy)
			if isForwarded {
				policy = regexp.MustCompile(`(?m)^ +(cors|forward_preflights):.*\n`).ReplaceAllString(policy, "")
			}
			dir := t.TempDir()
			write(t, filepath.Join(dir, "keys.yaml"), fmt.Sprintf("- {id: ann, sha256: %x}\n", sha256.Sum256([]byte(key))))
			write(t, filepath.Join(dir, "noria.yaml"), "identities: {keys: {file: keys.yaml}}\nlimits:"+policy)
			node := harness.Start(t, 1, harness.Options{Args: []string{"--config", filepath.Join(dir, "noria.yaml")}}).Alive()[0]

			orders := "http://" + node.Addr.HTTP + "/orders?page=2"
			call := func(page, key string, status int, text string) visit {
				request := &scriptRequest{URL: orders, Headers: map[string]string{"Authorization": "Bearer " + key}}
				return visit{Open: page, Fetch: request, status: status, text: text}
			}
			wantVisits(t,
				call(allowed, key, http.StatusOK, "orders at "+orders),
				call(allowed, "unknown", http.StatusUnauthorized, ""),
				call(other, key, 0, "Failed to fetch"),
			)
			if calls.Load() != 1 || (preflights.Load() > 0) != isForwarded {
				t.Errorf("the API got %d calls and %d preflights, want one call, and preflights only if they are forwarded",
					calls.Load(), preflights.Load())
			}
		})
	}
}

// serveBlankPage returns a new origin.
func serveBlankPage(t *testing.T) string {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "<!doctype html>") }))
	t.Cleanup(server.Close)
	return server.URL
}
