package rls_test

import (
	"context"
	"fmt"

	commonpb "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	ratelimitpb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/policy/descriptors"
	"github.com/noriahq/noria/transport/rls"
)

// A localLimiter is a local Limiter with a frozen clock.
type localLimiter struct {
	capability.Limiter // nil

	buckets *store.Store
}

func (s localLimiter) Check(_ context.Context, r bucket.Request) (bucket.Decision, error) {
	d, err := s.buckets.Take(0, 0, &r)
	d.Node = "example"
	return d, err
}

func (s localLimiter) CheckAll(_ context.Context, rs []bucket.Request) (bucket.Decisions, error) {
	items := make([]store.Item, len(rs))
	for i := range rs {
		items[i].Request = &rs[i]
	}
	_, err := s.buckets.TakeAll(0, items, false)
	ds := make(bucket.Decisions, len(rs))
	for i := range items {
		ds[i] = items[i].Decision
		ds[i].Node = "example"
	}
	return ds, err
}

func (s localLimiter) GiveBack(_ context.Context, r bucket.Request) (bucket.Decision, error) {
	_, d, err := s.buckets.Credit(0, 0, &r)
	d.Node = "example"
	return d, err
}

func (s localLimiter) Charge(_ context.Context, r bucket.Request) error {
	return s.buckets.Overdraw(0, 0, &r)
}

// A service uses the files of Envoy's ratelimit service. In production its Limiter is a *cluster.Node.
func Example() {
	rules, err := descriptors.Parse(descriptors.File{Name: "messaging.yaml", Text: []byte(`
domain: messaging
descriptors:
  - key: message_type
    value: marketing
    descriptors:
      - key: to_number
        rate_limit: {unit: day, requests_per_unit: 1}
`)})
	if err != nil {
		fmt.Println(err)
		return
	}
	buckets, err := store.New(store.Config{})
	if err != nil {
		fmt.Println(err)
		return
	}
	service, err := rls.New(rls.Config{Limiter: localLimiter{buckets: buckets}, Rules: rules})
	if err != nil {
		fmt.Println(err)
		return
	}
	request := &ratelimitpb.RateLimitRequest{Domain: "messaging", Descriptors: []*commonpb.RateLimitDescriptor{{
		Entries: []*commonpb.RateLimitDescriptor_Entry{{Key: "message_type", Value: "marketing"}, {Key: "to_number", Value: "2061111111"}},
	}}}
	for range 2 {
		response, err := service.ShouldRateLimit(context.Background(), request)
		if err != nil {
			fmt.Println(err)
			return
		}
		fmt.Println(response.GetOverallCode(), response.GetStatuses()[0].GetDurationUntilReset().AsDuration())
	}
	// Output:
	// OK 24h0m0s
	// OVER_LIMIT 24h0m0s
}
