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
	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/transport/rls"
)

// A model is a simple reference for the effect of requests on limits. In a request no limit may occur twice, and no
// time may pass.
type model struct {
	limits map[string]int64 // by name; a name that begins with s means that the limit is soft
	left   map[string]int64 // by name and value
}

// ask returns which of the descriptors, written name=value, are over their limits. It charges the others if none of
// the exceeded limits is a hard one. Late costs are charged in any case.
func (m *model) ask(all []string, costs []int64, late bool) (over []bool, allowed bool) {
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
			most := max(m.limits[name], min(costs[i], bucket.MaxOverdraft*m.limits[name])) // maximum debt
			m.left[one] = max(m.left[one]-costs[i], min(m.left[one], -most))
		case allowed && !over[i]:
			m.left[one] -= costs[i]
		}
	}
	return over, allowed
}

// For any requests, hard limits are charged all or not at all, soft ones if they have room, and late costs in full.
// The answers agree with that.
func TestModel(t *testing.T) {
	testtier.Slow(t)
	rapid.Check(t, func(t *rapid.T) {
		names := []string{"h0", "h1", "h2", "s0", "s1", "s2"}
		m := &model{limits: map[string]int64{}, left: map[string]int64{}}
		var text strings.Builder
		text.WriteString("domain: d\ndescriptors:\n")
		for _, name := range names {
			m.limits[name] = rapid.Int64Range(0, 12).Draw(t, name)
			fmt.Fprintf(&text, "- {key: %s, shadow_mode: %v, rate_limit: {unit: year, requests_per_unit: %d}}\n", name, name[0] == 's', m.limits[name])
		}
		buckets, err := bucket.NewStore(bucket.StoreConfig{})
		if err != nil {
			t.Fatal(err)
		}
		s, err := rls.New(rls.Config{Limiter: store{buckets}, Rules: mustParse(t, text.String())})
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
				q.Descriptors = append(q.Descriptors, own(uint64(costs[len(costs)-1]), of(all[len(all)-1])))
			}
			when := rapid.SampledFrom([]string{"before", "after"}).Draw(t, "costs come")
			over, allowed := m.ask(all, costs, when == "after")
			got, err := s.ShouldRateLimit(metadata.NewIncomingContext(t.Context(), metadata.Pairs(rls.CostsHeader, when)), q)
			if err != nil {
				t.Fatal(err)
			}
			if (got.GetOverallCode() == ratelimitpb.RateLimitResponse_OK) != allowed {
				t.Fatalf("%v for %v is answered %s, want allowed %v", all, costs, short(got), allowed)
			}
			for i, one := range all {
				st := got.GetStatuses()[i]
				if hard := one[0] == 'h'; (st.GetCode() == ratelimitpb.RateLimitResponse_OVER_LIMIT) != (over[i] && hard) || int64(st.GetLimitRemaining()) != max(m.left[one], 0) {
					t.Fatalf("%s for %d of %v for %v is answered %s, want over %v and %d left", one, costs[i], all, costs, short(got), over[i], m.left[one])
				}
			}
			peek(t, s, m)
		}
	})
}

// peek checks that s has as many tokens left as m.
func peek(t *rapid.T, s *rls.Service, m *model) {
	for one, left := range m.left {
		got, err := s.ShouldRateLimit(t.Context(), &ratelimitpb.RateLimitRequest{Domain: "d", Descriptors: []*commonpb.RateLimitDescriptor{own(0, of(one))}})
		if err != nil || int64(got.GetStatuses()[0].GetLimitRemaining()) != max(left, 0) {
			t.Fatalf("%s has %s, %v, want %d left", one, short(got), err, left)
		}
	}
}
