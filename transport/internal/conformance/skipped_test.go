package conformance

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	commonpb "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	ratelimitpb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/policy/descriptors"
	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/middleware"
	"github.com/noriahq/noria/transport/rls"
)

// startConverged waits for two nodes to converge. Until then a node may bypass its cached denials.
func startConverged(t *testing.T) *clustertest.Cluster {
	t.Helper()
	c := clustertest.Start(t, "a", "b")
	time.Sleep(5 * time.Second)
	return c
}

// A limit is skipped when another one has a cached denial.
func TestSkippedLimitHasNoHeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startConverged(t)
		n, spent, once := c.Node("a"), c.KeyAt("b", "spent"), bucket.MustParseLimit("1/d")
		limit := must(middleware.HTTP(middleware.Config{Checker: n}, func(*http.Request) ([]middleware.Met, error) {
			return []middleware.Met{
				{Name: "fresh", Request: bucket.Request{Key: "fresh", Limit: tenADay(), Cost: 1}},
				{Name: "spent", Request: bucket.Request{Key: spent, Limit: once, Cost: 1}},
			}, nil
		}))
		for range 3 {
			must(n.Check(t.Context(), bucket.Request{Key: spent, Limit: once, Cost: 1}))
		}
		body := `{"checks":[{"key":"fresh","limit":"10/d"},{"key":"` + spent + `","name":"spent","limit":"1/d"}]}`
		for name, h := range map[string]http.Handler{"API": api.NewHTTP(n, api.Config{}), "middleware": limit(http.NotFoundHandler())} {
			r, w := httptest.NewRequestWithContext(t.Context(), http.MethodPost,
				"/v1/check", strings.NewReader(body)), httptest.NewRecorder()
			r.Header.Set("Content-Type", "application/json")
			h.ServeHTTP(w, r)
			for _, header := range []string{"RateLimit", "RateLimit-Policy"} {
				if got := w.Header().Get(header); !strings.HasPrefix(got, `"spent";`) || strings.Contains(got, "fresh") {
					t.Errorf("%s: %s is %s, want only the limit that denied", name, header, got)
				}
			}
		}
	})
}

func TestSkippedLimitIsNotEmptyForEnvoy(t *testing.T) {
	const text = `{domain: d, descriptors: [{key: fresh, rate_limit: {unit: day, requests_per_unit: 10}},
  {key: spent, rate_limit: {unit: day, requests_per_unit: 1}}]}`
	synctest.Test(t, func(t *testing.T) {
		c := startConverged(t)
		rules := must(descriptors.Parse(descriptors.File{Name: "d.yaml", Text: []byte(text)}))
		of := func(key string) *commonpb.RateLimitDescriptor {
			return &commonpb.RateLimitDescriptor{Entries: []*commonpb.RateLimitDescriptor_Entry{{Key: key, Value: "v"}}}
		}
		skipped := 0
		for _, name := range c.Names() { // one of them is not the holder, and caches the denial
			s := must(rls.New(rls.Config{Limiter: c.Node(name), Costs: "before", Rules: rules}))
			check := func(all ...*commonpb.RateLimitDescriptor) *ratelimitpb.RateLimitResponse {
				return must(s.ShouldRateLimit(t.Context(), &ratelimitpb.RateLimitRequest{Domain: "d", Descriptors: all}))
			}
			for range 3 {
				check(of("spent"))
			}
			fresh := check(of("fresh"), of("spent")).GetStatuses()[0]
			if fresh.GetLimitRemaining() != 10 {
				t.Errorf("at %s the untouched limit is %v, want 10 remaining", name, fresh)
			}
			if fresh.GetCurrentLimit() == nil {
				skipped++
			}
		}
		if skipped == 0 {
			t.Error("each status has a current_limit, want none for a skipped limit")
		}
	})
}
