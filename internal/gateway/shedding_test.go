package gateway

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/policy"
)

// A shed check is Undecided: it was rejected without consulting its bucket.

// A sheddingLimiter sheds every check, as an overloaded node does.
type sheddingLimiter struct {
	capability.Limiter
	checks int
}

func (l *sheddingLimiter) Check(context.Context, bucket.Request) (bucket.Decision, error) {
	l.checks++
	return bucket.Decision{Degraded: true, Undecided: true, Shed: true, RetryAfter: time.Second}, nil
}

// The cache is per endpoint, skips conditional limits, and causes no settlement.
func TestShedRejectionIsCached(t *testing.T) {
	for condition, expected := range map[string]int{"": 3, `, when: 'method == "GET"'`: 4} {
		p, err := policy.Parse("noria.yaml", []byte("limits: {all: {unit: bytes, limit: 900/s, durability: sync"+condition+"}}\n"+
			"routes: {web: {path: /, upstreams: ['http://127.0.0.1:1'], limits: [all]}}"), nil)
		if err != nil {
			t.Fatal(err)
		}
		synctest.Test(t, func(t *testing.T) {
			l := &sheddingLimiter{}
			g, err := New(Config{Policy: p, Limiter: l})
			if err != nil {
				t.Fatal(err)
			}
			for _, path := range []string{"/a", "/a", "/a", "/b"} { // only the second is within shedCacheTTL of an equal one
				w := httptest.NewRecorder()
				g.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, path, nil))
				if w.Code != http.StatusServiceUnavailable || w.Header().Get("Retry-After") != "1" ||
					!strings.Contains(w.Body.String(), "overloaded") {
					t.Errorf("%s: status %d, %v, %s", path, w.Code, w.Header(), w.Body)
				}
				time.Sleep(shedCacheTTL / 2)
			}
			if s := g.Stats(); l.checks != expected || int(s.Shed) != 4-expected || s.Unsettled != 0 {
				t.Errorf("with %q: %d checks and %+v, expected %d checks", condition, l.checks, s, expected)
			}
		})
	}
}
