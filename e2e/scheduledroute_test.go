package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A scheduler's rejections name their cause, for the client and in noria usage.
func TestScheduledRouteRejections(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/short/paused" {
			w.Header().Set("Retry-After", "600")
			w.WriteHeader(http.StatusTooManyRequests)
		}
	}))
	defer provider.Close()
	n := harness.Serve(t, "a", nil, nil, "--config", policyFile(t, fmt.Sprintf(`
identities: {anonymous: allow}
limits: {pace: {key: path, limit: 12/h burst 1}}
schedulers: {api: {limits: [pace]}}
routes:
  short: {path: /short, upstreams: [%[1]q], scheduler: api, headers: {Authorization: Bearer shared}}
  long: {path: /long, upstreams: [%[1]q], scheduler: api, queue: {wait: 10m, requests: 1}}
`, provider.URL)))
	n.WaitReady()
	for path, cause := range map[string]string{
		"/short": "has no capacity", "/short/paused": "is paused", "/long": "has too many waiting requests",
	} {
		bodies := make(chan string, 2)
		get := func() {
			_, body, err := harness.Get(t.Context(), n.Addr.HTTP, path)
			bodies <- fmt.Sprint(body, err)
		}
		get()
		<-bodies
		go get()
		go get() // on the long route, one of the two waits until the test ends
		if body := <-bodies; !strings.Contains(body, cause) || !strings.Contains(body, "Retry in") {
			t.Errorf("%s: got %s, expected %q", path, body, cause)
		}
		if usage := harness.Run(t, nil, "usage", "--admin", n.Addr.Admin, "127.0.0.1"); !strings.Contains(usage.Stdout, cause) {
			t.Errorf("%s: noria usage lacks %q: %+v", path, cause, usage)
		}
	}
}
