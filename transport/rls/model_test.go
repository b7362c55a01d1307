package rls_test

import (
	"fmt"
	"strings"
	"testing"

	commonpb "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	ratelimitpb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc/metadata"
	"pgregory.net/rapid"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/rls"
)

// A model is a reference implementation. It assumes no repeated limits and no elapsed time.
type model struct {
	limits map[string]int64 // by name; a name that begins with s means that the limit is soft
	left   map[string]int64 // by name and value
}

// check returns which name=value descriptors are over their limits. It charges the others unless a
// hard limit is exceeded, and always charges late costs.
func (m *model) check(all []string, costs []int64, late bool) (over []bool, allowed bool) {
	over, allowed = make([]bool, len(all)), true
	for i, one := range all {
		name, _, _ := strings.Cut(one, "=")
		if _, ok := m.left[one]; !ok {
			m.left[one] = m.limits[name]
		}
		over[i] = max(costs[i], 1) > m.left[one]
		allowed = allowed && (!over[i] || name[0] == 's')
	}
	for i, one := range all {
		switch name, _, _ := strings.Cut(one, "="); {
		case late:
			most := max(m.limits[name], min(costs[i], bucket.MaxOverdraft*m.limits[name])) // maximum overdraft
			m.left[one] = max(m.left[one]-costs[i], min(m.left[one], -most))
		case allowed && !over[i]:
			m.left[one] -= costs[i]
		}
	}
	return over, allowed
}

// Hard limits are charged atomically, soft ones if they have room, and late costs in full.
func TestModel(t *testing.T) {
	testtier.Slow(t)
	rapid.Check(t, func(t *rapid.T) {
		names := []string{"h0", "h1", "h2", "s0", "s1", "s2"}
		m := &model{limits: map[string]int64{}, left: map[string]int64{}}
		var text strings.Builder
		text.WriteString("domain: d\ndescriptors:\n")
		for _, name := range names {
			m.limits[name] = rapid.Int64Range(0, 12).Draw(t, name)
			fmt.Fprintf(&text, "- {key: %s, shadow_mode: %v, rate_limit: {unit: year, requests_per_unit: %d}}\n",
				name, name[0] == 's', m.limits[name])
		}
		buckets, err := store.New(store.Config{})
		if err != nil {
			t.Fatal(err)
		}
		s, err := rls.New(rls.Config{Limiter: localLimiter{buckets: buckets}, Rules: mustParse(t, text.String())})
		if err != nil {
			t.Fatal(err)
		}
		for range rapid.IntRange(1, 30).Draw(t, "requests") {
			var (
				all   []string
				costs []int64
				q     = &ratelimitpb.RateLimitRequest{Domain: "d"}
			)
			for _, name := range rapid.Permutation(names).Draw(t, "order")[:rapid.IntRange(1, len(names)).Draw(t, "many")] {
				all = append(all, name+"="+rapid.SampledFrom([]string{"x", "y"}).Draw(t, "value"))
				costs = append(costs, rapid.Int64Range(0, 5).Draw(t, "cost"))
				q.Descriptors = append(q.Descriptors, withHits(uint64(costs[len(costs)-1]), desc(all[len(all)-1])))
			}
			when := rapid.SampledFrom([]string{"before", "after"}).Draw(t, "costs come")
			over, allowed := m.check(all, costs, when == "after")
			got, err := s.ShouldRateLimit(metadata.NewIncomingContext(t.Context(), metadata.Pairs(rls.CostsHeader, when)), q)
			if err != nil {
				t.Fatal(err)
			}
			if (got.GetOverallCode() == ratelimitpb.RateLimitResponse_OK) != allowed {
				t.Fatalf("%v for %v got %s, want allowed %v", all, costs, summarize(got), allowed)
			}
			for i, one := range all {
				st := got.GetStatuses()[i]
				if hard := one[0] == 'h'; (st.GetCode() == ratelimitpb.RateLimitResponse_OVER_LIMIT) != (over[i] && hard) ||
					int64(st.GetLimitRemaining()) != max(m.left[one], 0) {
					t.Fatalf("%s for %d of %v for %v got %s, want over %v and %d left",
						one, costs[i], all, costs, summarize(got), over[i], m.left[one])
				}
			}
			peek(t, s, m)
		}
	})
}

// peek checks that s has as many tokens left as m.
func peek(t *rapid.T, s *rls.Service, m *model) {
	for one, left := range m.left {
		got, err := s.ShouldRateLimit(t.Context(),
			&ratelimitpb.RateLimitRequest{Domain: "d", Descriptors: []*commonpb.RateLimitDescriptor{withHits(0, desc(one))}})
		if err != nil || int64(got.GetStatuses()[0].GetLimitRemaining()) != max(left, 0) {
			t.Fatalf("%s has %s, %v, want %d left", one, summarize(got), err, left)
		}
	}
}
