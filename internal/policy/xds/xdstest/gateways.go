package xdstest

import (
	"math"

	configpb "github.com/envoyproxy/go-control-plane/ratelimit/config/ratelimit/v3"
	"google.golang.org/protobuf/encoding/protowire"
)

// The node IDs for which the gateways provide their limits.
const (
	EnvoyGateway = "envoy-ratelimit"
	AIGateway    = "envoy-ai-gateway-ratelimit"
)

// The domains of the gateways' limits.
const (
	Listener = "default/web/http"   // of Envoy Gateway: a listener of a Gateway
	Shared   = "default/per-client" // of Envoy Gateway: a policy whose limits are shared by its routes
	Quota    = "ai-gateway-quota"   // of Envoy AI Gateway
)

// Route is the descriptor of a route in Listener.
const Route = "httproute/default/shop/rule/0/match/0/www_example_com"

func perHour(requests uint32) *configpb.RateLimitPolicy {
	return &configpb.RateLimitPolicy{Unit: configpb.RateLimitUnit_HOUR, RequestsPerUnit: requests}
}

// match returns a descriptor whose value equals its key, as gateways write rule conditions.
func match(key string, limit *configpb.RateLimitPolicy, below ...*configpb.RateLimitDescriptor) *configpb.RateLimitDescriptor {
	return &configpb.RateLimitDescriptor{Key: key, Value: key, RateLimit: limit, Descriptors: below}
}

// GatewayLimits mimics Envoy Gateway's output for four hourly rules: requests per header value,
// requests per address in a network, the maximum for a method, and 5 shared across routes.
func GatewayLimits(requests uint32) []*configpb.RateLimitConfig {
	network := &configpb.RateLimitDescriptor{
		Key: "masked_remote_address", Value: "127.0.0.0/8",
		Descriptors: []*configpb.RateLimitDescriptor{
			{Key: "remote_address", RateLimit: perHour(requests)},
		},
	}
	shared := Shared + "/rule/0"
	return []*configpb.RateLimitConfig{
		{Name: Listener, Domain: Listener, Descriptors: []*configpb.RateLimitDescriptor{
			match(Route, nil,
				&configpb.RateLimitDescriptor{Key: "rule-0-match-0", RateLimit: perHour(requests)},
				network,
				match("rule-2-method", perHour(math.MaxUint32)),
			),
		}},
		{
			Name: Shared, Domain: Shared,
			Descriptors: []*configpb.RateLimitDescriptor{match(shared, nil, match("rule-0-match--1", perHour(5)))},
		},
	}
}

// QuotaLimits mimics Envoy AI Gateway's output for a QuotaPolicy, all in quota_mode: tokens per
// hour for one model, a tenth per user of another, and a default quota.
func QuotaLimits(tokens uint32) []*configpb.RateLimitConfig {
	return []*configpb.RateLimitConfig{{Name: Quota, Domain: Quota, Descriptors: []*configpb.RateLimitDescriptor{{
		Key: "backend_name", Value: "default/openai", Descriptors: []*configpb.RateLimitDescriptor{
			withQuota(&configpb.RateLimitDescriptor{Key: "model_name_override", Value: "large"}, tokens),
			{Key: "model_name_override", Value: "small", Descriptors: []*configpb.RateLimitDescriptor{
				withQuota(&configpb.RateLimitDescriptor{Key: "rule-0-x-user-id-match-0"}, tokens/10),
			}},
			withQuota(&configpb.RateLimitDescriptor{Key: "model_name_override"}, 10*tokens),
		},
	}}}}
}

// The descriptors of the two buckets in SharedQuota.
const (
	PremiumBucket = "rule-0-x-tenant-id|premium-match-0"
	DefaultBucket = "rule-1-match--1"
)

// SharedQuota mimics Envoy AI Gateway's Shared mode: hourly tokens for one tenant, plus a default bucket.
func SharedQuota(premium, all uint32) []*configpb.RateLimitConfig {
	return []*configpb.RateLimitConfig{{Name: Quota, Domain: Quota, Descriptors: []*configpb.RateLimitDescriptor{{
		Key: "backend_name", Value: "default/openai", Descriptors: []*configpb.RateLimitDescriptor{{
			Key: "model_name_override", Value: "large", Descriptors: []*configpb.RateLimitDescriptor{
				withQuota(match(PremiumBucket, nil), premium), withQuota(match(DefaultBucket, nil), all),
			},
		}},
	}}}}
}

func withQuota(d *configpb.RateLimitDescriptor, tokens uint32) *configpb.RateLimitDescriptor {
	d.RateLimit = perHour(tokens)
	d.ProtoReflect().SetUnknown(protowire.AppendVarint(protowire.AppendTag(nil, 7, protowire.VarintType), 1)) // quota_mode
	return d
}
