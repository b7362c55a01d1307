package middleware

import (
	"context"
	"errors"
	"net/http"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/protoadapt"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/transport/internal/problem"
)

// GRPCLimits returns the limits of a call. The argument method has the form "/package.Service/Method". All of them have
// to allow the call, or it is refused and nothing is taken. A call without limits passes. If the error wraps ErrCaller,
// the call ends with UNAUTHENTICATED. If the error has a gRPC status, the call ends with that status. Any other error
// is logged, and the call ends with INTERNAL. In an interceptor of a client, ctx is the caller's context.
type GRPCLimits func(ctx context.Context, method string) ([]Met, error)

// UnaryServer returns an interceptor that applies limits. A denied call ends with RESOURCE_EXHAUSTED and the details
// QuotaFailure, which names the limit, and RetryInfo, unless waiting does not help. A call that cannot be decided on
// ends with UNAVAILABLE. An error wraps ErrConfig.
func UnaryServer(c Config, limits GRPCLimits) (grpc.UnaryServerInterceptor, error) {
	c, err := c.withDefaults(limits == nil)
	if err != nil {
		return nil, err
	}
	g := &guard{Config: c}
	return func(ctx context.Context, m any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		if err := g.call(ctx, info.FullMethod, limits); err != nil {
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
	g := &guard{Config: c}
	return func(srv any, s grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
		if err := g.call(s.Context(), info.FullMethod, limits); err != nil {
			return err
		}
		return next(srv, s)
	}, nil
}

// call returns the status with which a call of method ends, or nil if it may proceed.
func (g *guard) call(ctx context.Context, method string, limits GRPCLimits) error {
	met, err := limits(ctx, method)
	if err == nil {
		err = g.checkCounting(met)
	}
	if err != nil {
		return g.unmetCall(ctx, err)
	}
	v := g.newVerdict(met)
	defer g.release(v)
	switch refusal, _ := g.decide(ctx, v); {
	case refusal == nil:
		return nil
	case refusal.Status == problem.ClientGone:
		return status.FromContextError(ctx.Err()).Err()
	default:
		return statusOf(refusal)
	}
}

// unmetCall returns the status of a call for which the GRPCLimits function returned err.
func (g *guard) unmetCall(ctx context.Context, err error) error {
	if errors.Is(err, ErrCaller) {
		return status.Error(codes.Unauthenticated, err.Error())
	}
	if _, is := status.FromError(err); is {
		return err
	}
	g.log(ctx, err)
	return status.Error(codes.Internal, faultDetail)
}

// statusOf converts p to a status. A fault gets INTERNAL, an undecided request gets UNAVAILABLE, and any other problem
// gets RESOURCE_EXHAUSTED.
func statusOf(p *problem.Problem) error {
	code := codes.ResourceExhausted
	switch p.Status {
	case http.StatusInternalServerError:
		return status.Error(codes.Internal, p.Detail)
	case http.StatusServiceUnavailable:
		code = codes.Unavailable
	}
	s := status.New(code, p.Detail)
	var more []protoadapt.MessageV1
	if p.DeniedBy != "" {
		more = append(more, &errdetails.QuotaFailure{Violations: []*errdetails.QuotaFailure_Violation{{Subject: p.DeniedBy, Description: p.Limit}}})
	}
	if p.After > 0 && p.After != bucket.Never {
		more = append(more, &errdetails.RetryInfo{RetryDelay: durationpb.New(p.After)})
	}
	if len(more) == 0 {
		return s.Err()
	}
	whole, err := s.WithDetails(more...)
	if err != nil {
		return s.Err() // the status then has only the code and the text
	}
	return whole.Err()
}
