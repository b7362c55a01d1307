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

// perHour returns a limit per hour.
func perHour(requests uint32) *configpb.RateLimitPolicy {
	return &configpb.RateLimitPolicy{Unit: configpb.RateLimitUnit_HOUR, RequestsPerUnit: requests}
}

// match returns a descriptor whose value equals its key. The gateways use this form for the conditions of a rule.
func match(key string, limit *configpb.RateLimitPolicy, below ...*configpb.RateLimitDescriptor) *configpb.RateLimitDescriptor {
	return &configpb.RateLimitDescriptor{Key: key, Value: key, RateLimit: limit, Descriptors: below}
}

// GatewayLimits returns the configuration that Envoy Gateway generates for a route with four rules: requests an hour
// for each value of a header; the same number for each address in a network; the largest possible limit for a method;
// and 5 an hour for all requests together, shared with other routes.
func GatewayLimits(requests uint32) []*configpb.RateLimitConfig {
	network := &configpb.RateLimitDescriptor{Key: "masked_remote_address", Value: "127.0.0.0/8", Descriptors: []*configpb.RateLimitDescriptor{
		{Key: "remote_address", RateLimit: perHour(requests)},
	}}
	shared := Shared + "/rule/0"
	return []*configpb.RateLimitConfig{
		{Name: Listener, Domain: Listener, Descriptors: []*configpb.RateLimitDescriptor{
			match(Route, nil,
				&configpb.RateLimitDescriptor{Key: "rule-0-match-0", RateLimit: perHour(requests)},
				network,
				match("rule-2-method", perHour(math.MaxUint32)),
			),
		}},
		{Name: Shared, Domain: Shared, Descriptors: []*configpb.RateLimitDescriptor{match(shared, nil, match("rule-0-match--1", perHour(5)))}},
	}
}

// QuotaLimits returns the configuration that Envoy AI Gateway generates for a QuotaPolicy: tokens an hour for one
// model, a tenth of that for each user of another model, and a service quota for all other models. All have
// quota_mode.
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

// SharedQuota returns the configuration that Envoy AI Gateway generates for a model in the mode Shared: tokens an hour for one
// tenant, beside a default bucket for all.
func SharedQuota(premium, all uint32) []*configpb.RateLimitConfig {
	return []*configpb.RateLimitConfig{{Name: Quota, Domain: Quota, Descriptors: []*configpb.RateLimitDescriptor{{
		Key: "backend_name", Value: "default/openai", Descriptors: []*configpb.RateLimitDescriptor{{
			Key: "model_name_override", Value: "large", Descriptors: []*configpb.RateLimitDescriptor{
				withQuota(match(PremiumBucket, nil), premium), withQuota(match(DefaultBucket, nil), all),
			},
		}},
	}}}}
}

// withQuota gives d a limit of tokens an hour with quota_mode, and returns d.
func withQuota(d *configpb.RateLimitDescriptor, tokens uint32) *configpb.RateLimitDescriptor {
	d.RateLimit = perHour(tokens)
	d.ProtoReflect().SetUnknown(protowire.AppendVarint(protowire.AppendTag(nil, 7, protowire.VarintType), 1)) // quota_mode
	return d
}
