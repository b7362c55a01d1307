package api

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/lease"
	pb "github.com/noriahq/noria/transport/noriapb"
)

// lend handles a lease request. These use the stream because it batches: a client may renew
// thousands of leases every few seconds.
func (s *service) lend(ctx context.Context, m *pb.LendRequest) (*pb.LendResponse, error) {
	c, err := s.limits.readCheck(single, m.GetCheck())
	if err != nil {
		return nil, err
	}
	loan, err := s.limiter.Lend(ctx, m.GetBorrower(), lease.Renewal{
		Request: c.req, Serial: m.GetSerial(), Kept: m.GetRest(), Returned: m.GetBack(), Lease: time.Duration(m.GetLeaseNs()),
	})
	if errors.Is(err, cluster.ErrNotLent) { // UNAVAILABLE would mean that this node is unavailable
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	}
	if err != nil {
		return nil, err
	}
	return &pb.LendResponse{
		Held: loan.Leased, Next: loan.SetAside, LeaseNs: int64(loan.Lease), Remaining: loan.Level, Node: string(loan.Holder),
	}, nil
}
