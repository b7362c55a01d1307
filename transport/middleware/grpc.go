package middleware

import (
	"context"
	"errors"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/internal/problem"
)

// GRPCLimits returns the limits, if any, of a call to method ("/package.Service/Method"). Each is a
// Met, and they are charged atomically. ErrCaller ends the call with UNAUTHENTICATED, and a gRPC
// status error with that status. Other errors are logged and yield INTERNAL. In client
// interceptors, ctx is the caller's.
type GRPCLimits func(ctx context.Context, method string) ([]Met, error)

// UnaryServer returns an interceptor that applies limits. A denied call gets RESOURCE_EXHAUSTED
// with a QuotaFailure naming the limit and, if waiting helps, a RetryInfo. A call that could not be
// checked gets UNAVAILABLE. Errors wrap ErrConfig.
func UnaryServer(c Config, limits GRPCLimits) (grpc.UnaryServerInterceptor, error) {
	c, err := c.withDefaults(limits == nil)
	if err != nil {
		return nil, err
	}
	g := newServerGuard(c)
	return func(ctx context.Context, m any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		var a admission
		defer a.slots.release(ctx)
		if err := g.call(ctx, info.FullMethod, limits, &a); err != nil {
			return nil, err
		}
		return next(ctx, m)
	}, nil
}

// StreamServer is UnaryServer for streams. Each stream counts once, when it begins.
func StreamServer(c Config, limits GRPCLimits) (grpc.StreamServerInterceptor, error) {
	c, err := c.withDefaults(limits == nil)
	if err != nil {
		return nil, err
	}
	g := newServerGuard(c)
	return func(srv any, s grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
		var a admission
		defer a.slots.release(s.Context())
		if err := g.call(s.Context(), info.FullMethod, limits, &a); err != nil {
			return err
		}
		return next(srv, s)
	}, nil
}

// call returns the rejection status, or nil.
func (g *guard) call(ctx context.Context, method string, limits GRPCLimits, a *admission) error {
	applied, err := limits(ctx, method)
	v, err := g.verdictOf(ctx, applied, err)
	if v == nil {
		return g.limitsErrorStatus(ctx, err)
	}
	defer g.release(v)
	switch rejection, _ := g.decideAndReserve(ctx, v, a); {
	case rejection == nil:
		return nil
	case rejection == v.Unknown:
		return g.limitsErrorStatus(ctx, err)
	case rejection.Status == problem.ClientGone:
		return status.FromContextError(ctx.Err()).Err()
	default:
		return statusOf(rejection)
	}
}

// limitsErrorStatus maps an error from GRPCLimits.
func (g *guard) limitsErrorStatus(ctx context.Context, err error) error {
	if errors.Is(err, ErrCaller) {
		return status.Error(codes.Unauthenticated, err.Error())
	}
	if _, is := status.FromError(err); is {
		return err
	}
	g.log(ctx, err)
	if errors.Is(err, failure.ErrUndecided) {
		return statusOf(undecided(err))
	}
	return status.Error(codes.Internal, faultDetail)
}

func statusOf(p *problem.Problem) error { return problem.GRPCStatus(p, p.Detail).Err() }
