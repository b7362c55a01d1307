package protocol

import (
	"context"
	"errors"
	"time"

	"github.com/noriahq/noria/bucket"
)

// Errors of a node. Package cluster exports and documents them. They are defined here so that remote clients can share
// them without linking gossip.
var (
	ErrConfig      = errors.New("invalid configuration")
	ErrNotReady    = errors.New("node has not joined yet")
	ErrClosed      = errors.New("node is closed")
	ErrPanicked    = errors.New("node stopped after a panic")
	ErrNoSeed      = errors.New("cannot join any seed")
	ErrNameTaken   = errors.New("name is taken by a live node")
	ErrMismatch    = errors.New("node is incompatible with this cluster")
	ErrStateDir    = errors.New("cannot open the state directory")
	ErrNotSaved    = errors.New("buckets could not be saved")
	ErrBucketsLost = errors.New("buckets may be lost")
	ErrTooLate     = errors.New("wait would exceed the deadline")
	ErrNotLent     = errors.New("the key's holder did not grant a lease")
	ErrAlive       = errors.New("member is alive")
	ErrNotMissing  = errors.New("no such member is missing")
	ErrUnsure      = errors.New("members may be alive behind a network partition")
)

// MaxDelay implements cluster.MaxDelay, for nodes and remote clients.
//
// It reserves a tenth of the remaining time, at most 50 ms, for the round trip. Under overload,
// admitted requests get nearly their maximum delay, so without a margin all would miss their
// deadlines.
func MaxDelay(ctx context.Context) time.Duration {
	end, ok := ctx.Deadline()
	if !ok {
		return bucket.Never
	}
	left := max(time.Until(end), 0)
	return left - min(left/10, 50*time.Millisecond)
}
