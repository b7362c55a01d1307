package api

import (
	"context"
	"log/slog"
	"slices"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/internal/port/presence"
	"github.com/noriahq/noria/internal/port/shed"
	pb "github.com/noriahq/noria/transport/noriapb"
)

// A service implements the gRPC service noria.v1.
type service struct {
	pb.UnimplementedNoriaServer
	limiter  capability.Limiter
	meter    capability.Meter
	limits   *limitCache
	delayer  *delayer
	inFlight int64               // maximum number of checks in flight on one stream
	parked   *semaphore.Weighted // checks, across streams, that wait for a holder and do not count as in flight
	gate     *shed.Gate
	stopping <-chan struct{}
	log      *slog.Logger
}

// Check implements pb.NoriaServer.
func (s *service) Check(ctx context.Context, m *pb.CheckRequest) (*pb.CheckResponse, error) {
	c, err := s.limits.readCheck(single, m)
	if err != nil {
		return nil, failure.GRPC(capability.Count(s.meter, err))
	}
	d, err := s.limiter.Check(ctx, c.req)
	if err != nil {
		return nil, s.convertError(ctx, err)
	}
	left, err := s.delayer.wait(ctx, d.Delay)
	if err != nil {
		return nil, failure.GRPC(err)
	}
	subtractWait(&d, d.Delay-left)
	response := checkResponse(&d)
	response.Reason = capability.Reason(s.limiter, &c.req.Limit, &d)
	return response, nil
}

// CheckAll implements pb.NoriaServer.
func (s *service) CheckAll(ctx context.Context, m *pb.CheckAllRequest) (*pb.CheckAllResponse, error) {
	v, err := s.checkAll(ctx, m.GetChecks())
	if err != nil {
		return nil, s.convertError(ctx, err)
	}
	left, err := s.delayer.wait(ctx, v.delay)
	if err != nil {
		return nil, failure.GRPC(err)
	}
	v.setDelayLeft(left)
	return checkAllResponse(&v), nil
}

func (s *service) checkAll(ctx context.Context, ms []*pb.CheckRequest) (verdict, error) {
	checks, err := s.limits.readChecks(ms)
	if err != nil {
		return verdict{}, capability.Count(s.meter, err)
	}
	return decideAll(ctx, s.limiter, checks)
}

// Peek implements pb.NoriaServer.
func (s *service) Peek(ctx context.Context, m *pb.PeekRequest) (*pb.PeekResponse, error) {
	none := int64(0)
	c, err := s.limits.readCheck(single, &pb.CheckRequest{
		Key: m.GetKey(), Limit: m.GetLimit(), LimitSpec: m.GetLimitSpec(), OnLost: m.GetOnLost(), Cost: &none,
	})
	if err != nil {
		return nil, failure.GRPC(capability.Count(s.meter, err))
	}
	d, err := s.limiter.Check(ctx, c.req)
	if err != nil {
		return nil, s.convertError(ctx, err)
	}
	return &pb.PeekResponse{
		Remaining:    d.Remaining,
		ResetAfterNs: nanos(d.ResetAfter),
		Source:       sourceNumber(sourceOf(&d)),
		Node:         d.Node,
		Banned:       d.Banned,
		RetryAfterNs: nanos(d.RetryAfter),
	}, nil
}

// Settle implements pb.NoriaServer.
func (s *service) Settle(ctx context.Context, m *pb.SettleRequest) (*pb.SettleResponse, error) {
	all, err := readSettlements(m.GetSettlements())
	if err != nil {
		return nil, failure.GRPC(capability.Count(s.meter, err))
	}
	results, err := s.limiter.Settle(presence.OfGRPC(ctx), all...)
	if err != nil {
		return nil, s.convertError(ctx, err)
	}
	out := &pb.SettleResponse{Settled: make([]*pb.Settled, len(results))}
	out.OutcomesAccepted = slices.ContainsFunc(all, func(s bucket.Settlement) bool { return s.Outcome != bucket.NoOutcome })
	for i := range results {
		out.Settled[i] = &pb.Settled{Known: results[i].Known, Reserved: results[i].Reserved, Charged: results[i].Charged}
	}
	return out, nil
}

// Reset implements pb.NoriaServer.
func (s *service) Reset(ctx context.Context, m *pb.ResetRequest) (*pb.ResetResponse, error) {
	if err := validKey(single, m.GetKey()); err != nil {
		return nil, failure.GRPC(err)
	}
	if err := s.limiter.Reset(presence.OfGRPC(ctx), m.GetKey()); err != nil {
		return nil, s.convertError(ctx, err)
	}
	return &pb.ResetResponse{}, nil
}

// Status implements pb.NoriaServer.
func (s *service) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	st := s.limiter.Status()
	return statusResponse(&st), nil
}

// convertError returns err as a gRPC status, and logs internal errors.
func (s *service) convertError(ctx context.Context, err error) error {
	converted := failure.GRPC(err)
	if status.Code(converted) == codes.Internal {
		s.log.ErrorContext(ctx, "cannot decide request", "err", err)
	}
	return converted
}
