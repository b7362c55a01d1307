package server

import (
	"context"
	"fmt"

	ratelimitpb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"

	"github.com/noriahq/noria/internal/failure"
)

// noRules returns UNIMPLEMENTED to Envoy if the node has no rules. It counts and logs the call,
// because Envoy fails open.
type noRules struct {
	ratelimitpb.UnimplementedRateLimitServiceServer
	count func(error)
}

var errNoRules = fmt.Errorf("%w: this node has no Envoy rate limit rules; start it with --rls-config", failure.ErrUnsupported)

// ShouldRateLimit implements ratelimitpb.RateLimitServiceServer.
func (n noRules) ShouldRateLimit(context.Context, *ratelimitpb.RateLimitRequest) (*ratelimitpb.RateLimitResponse, error) {
	n.count(errNoRules)
	return nil, failure.GRPC(errNoRules)
}
