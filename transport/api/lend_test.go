package api

import (
	"context"
	"fmt"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/lease"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/failure"
	pb "github.com/noriahq/noria/transport/noriapb"
)

type fakeLender struct {
	capability.Limiter
	borrower string
	received lease.Renewal
	lease    lease.Loan
	err      error
}

func (l *fakeLender) Lend(_ context.Context, borrower string, r lease.Renewal) (lease.Loan, error) {
	l.borrower, l.received = borrower, r
	return l.lease, l.err
}

func TestLendPassesAllFields(t *testing.T) {
	lender := &fakeLender{lease: lease.Loan{Holder: "b", Level: 1, Leased: 2, SetAside: 3, Lease: 4}}
	s := service{limiter: lender, limits: newLimitCache()}
	got, err := s.lend(t.Context(), &pb.LendRequest{
		Borrower: "me", Serial: 5, Rest: 6, Back: 7, LeaseNs: 8,
		Check: &pb.CheckRequest{Key: "k", Limit: "100/s burst 200", Cost: proto.Int64(9), Durability: pb.Durability_DURABILITY_NONE},
	})
	if want := (&pb.LendResponse{Node: "b", Remaining: 1, Held: 2, Next: 3, LeaseNs: 4}); err != nil || !proto.Equal(got, want) {
		t.Errorf("Lend = %v, %v, want %v", got, err, want)
	}
	want := lease.Renewal{
		Request: bucket.Request{
			Key: "k", Limit: bucket.Limit{Tokens: 100, Per: time.Second, Burst: 200}, Cost: 9, Durability: bucket.Ephemeral,
		},
		Serial: 5, Kept: 6, Returned: 7, Lease: 8,
	}
	if lender.borrower != "me" || lender.received != want {
		t.Errorf("Lend was called by %q for %+v, want me and %+v", lender.borrower, lender.received, want)
	}
}

func TestLendErrors(t *testing.T) {
	check := &pb.CheckRequest{Key: "k", Limit: "100/s burst 200"}
	for _, tt := range []struct {
		name   string
		lender *fakeLender
		check  *pb.CheckRequest
		want   codes.Code
	}{
		{"no check", &fakeLender{}, nil, codes.InvalidArgument},
		{"no limit", &fakeLender{}, &pb.CheckRequest{Key: "k"}, codes.InvalidArgument},
		{"a bad name", &fakeLender{err: fmt.Errorf("%w: too short", bucket.ErrID)}, check, codes.InvalidArgument},
		{"a node that starts", &fakeLender{err: cluster.ErrNotReady}, check, codes.Unavailable},
		{"a lost holder", &fakeLender{err: fmt.Errorf("%w: %w", cluster.ErrNotLent, protocol.ErrPeerLost)}, check, codes.FailedPrecondition},
	} {
		s := service{limiter: tt.lender, limits: newLimitCache()}
		if _, err := s.lend(t.Context(), &pb.LendRequest{Check: tt.check}); status.Code(failure.GRPC(err)) != tt.want {
			t.Errorf("%s: %v, want %v", tt.name, err, tt.want)
		}
	}
}
