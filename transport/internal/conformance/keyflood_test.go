package conformance

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	commonpb "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	ratelimitpb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/policy/descriptors"
	"github.com/noriahq/noria/transport/gubernator"
	pb "github.com/noriahq/noria/transport/gubernatorpb"
	"github.com/noriahq/noria/transport/middleware"
	"github.com/noriahq/noria/transport/rls"
)

// A takeFunc requests one token for user under the named 2/h limit.
type takeFunc func(ctx context.Context, limit, user string) (allowed bool, err error)

func takeByKey(n *cluster.Node, keyOf func(limit, user string) (string, error)) takeFunc {
	return func(ctx context.Context, limit, user string) (bool, error) {
		key, err := keyOf(limit, user)
		if err != nil {
			return false, err
		}
		d, err := n.Check(ctx, bucket.Request{Key: key, Limit: bucket.Limit{Tokens: 2, Per: time.Hour, Burst: 2}, Cost: 1})
		return d.Allowed, err
	}
}

func takeFuncsByAPI(t *testing.T, n *cluster.Node) map[string]takeFunc {
	t.Helper()
	p, err := policy.Parse("n.yaml", []byte(`
identities: {keys: {}}
limits:
  visitor: {key: identity.id, limit: 2/h}
  customer: {key: identity.id, limit: 2/h}
routes:
  visitor: {path: /visitor, limits: [visitor]}
  customer: {path: /customer, limits: [customer]}
`), nil)
	if err != nil {
		t.Fatal(err)
	}
	rules, err := descriptors.Parse(descriptors.File{Name: "rls.yaml", Text: []byte(`
domain: d
descriptors:
  - {key: visitor, rate_limit: {unit: hour, requests_per_unit: 2}}
  - {key: customer, rate_limit: {unit: hour, requests_per_unit: 2}}
`)})
	if err != nil {
		t.Fatal(err)
	}
	envoy, err := rls.New(rls.Config{Limiter: n, Rules: rules})
	if err != nil {
		t.Fatal(err)
	}
	clients := gubernator.New(n, nil, slog.New(slog.DiscardHandler))
	return map[string]takeFunc{
		"policy": takeByKey(n, func(limit, user string) (string, error) {
			var met policy.Met
			err := p.Route("", "GET", "/"+limit).Meet(&policy.Attributes{Caller: &policy.Caller{ID: user}}, &met)
			return met.Keys(nil)[0], err
		}),
		"middleware": takeByKey(n, func(limit, user string) (string, error) { return middleware.Key(limit, user), nil }),
		"Envoy": func(ctx context.Context, limit, user string) (bool, error) {
			out, err := envoy.ShouldRateLimit(ctx, &ratelimitpb.RateLimitRequest{Domain: "d", Descriptors: []*commonpb.RateLimitDescriptor{
				{Entries: []*commonpb.RateLimitDescriptor_Entry{{Key: limit, Value: user}}},
			}})
			return out.GetOverallCode() == ratelimitpb.RateLimitResponse_OK, err
		},
		"Gubernator": func(ctx context.Context, limit, user string) (bool, error) {
			out, err := clients.GetRateLimits(ctx, &pb.GetRateLimitsReq{Requests: []*pb.RateLimitReq{
				{Name: limit, UniqueKey: user, Hits: 1, Limit: 2, Duration: 3_600_000},
			}})
			if err != nil {
				return false, err
			}
			if text := out.GetResponses()[0].GetError(); text != "" {
				return false, fmt.Errorf("error response: %s", text)
			}
			return out.GetResponses()[0].GetStatus() == pb.Status_UNDER_LIMIT, nil
		},
	}
}

// Flooding one limit with keys must not affect new callers of another limit with the same rate.
func TestKeyFloodIsIsolatedPerLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) { c.LimitKeys = 10 }}, "a")
		for name, take := range takeFuncsByAPI(t, c.Node("a")) {
			for i := range 20 {
				if _, err := take(t.Context(), "visitor", fmt.Sprint("made up ", i)); err != nil {
					t.Fatalf("%s: %v", name, err)
				}
			}
			if ok, err := take(t.Context(), "visitor", "a new one"); ok || err != nil {
				t.Errorf("%s: the next visitor is allowed %t, %v; want denied, where keys share a bucket", name, ok, err)
			}
			if ok, err := take(t.Context(), "customer", "the first one ever"); !ok || err != nil {
				t.Errorf("%s: the first customer is allowed %t, %v; want allowed", name, ok, err)
			}
		}
	})
}
