// Package fleetstate stores the small facts that the gateways of a fleet share. It is the only code that stores data other than
// tokens in buckets, which are already held by one node, replicated, handed over and saved.
//
// It calls only Limiter, and never under a mutex. Its keys and encodings are shared with other releases and with saved state.
package fleetstate

import (
	"context"

	"github.com/noriahq/noria/bucket"
)

// A Limiter has the buckets, as *cluster.Node does.
type Limiter interface {
	Check(ctx context.Context, r bucket.Request) (bucket.Decision, error)
	CheckAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error)
	Settle(ctx context.Context, s ...bucket.Settlement) ([]bucket.Settled, error)
}
