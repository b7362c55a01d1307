package client

import (
	"context"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/bucket"
	pb "github.com/noriahq/noria/transport/noriapb"
)

// Block denies all requests for r's key for d, as cluster.Node.Block does. Clients may spend their
// leased tokens until the leases end. It waits and fails as Check does.
func (c *Client) Block(ctx context.Context, r bucket.Request, d time.Duration) error {
	if err := r.CheckBlock(d); err != nil {
		return status.Error(codes.InvalidArgument, err.Error())
	}
	m := checkOf(&r)
	q := &pb.BlockRequest{Key: r.Key, Limit: m.GetLimit(), LimitSpec: m.GetLimitSpec(), Durability: m.GetDurability(), DurationNs: int64(d)}
	return c.tryNodes(ctx, func(ctx context.Context, node *grpc.ClientConn) error {
		_, err := pb.NewBansClient(node).Block(ctx, q)
		return err
	})
}

// withCause restores bucket.ErrBansFull from the text, because stream errors have no details.
func withCause(err error) error {
	if status.Code(err) == codes.Unavailable && strings.Contains(err.Error(), bucket.ErrBansFull.Error()) {
		return &causedError{err, []error{bucket.ErrBansFull, bucket.ErrFull}}
	}
	return err
}

// isFull reports whether a node's error stands for bucket.ErrFull.
func isFull(err error) bool {
	return status.Code(err) == codes.Unavailable && strings.Contains(err.Error(), bucket.ErrFull.Error())
}

// A causedError wraps extra causes without changing its text or gRPC status.
type causedError struct {
	error
	causes []error
}

func (e *causedError) Unwrap() []error { return append([]error{e.error}, e.causes...) }

// GRPCStatus makes status.Code return the code of the wrapped error.
func (e *causedError) GRPCStatus() *status.Status { return status.Convert(e.error) }
