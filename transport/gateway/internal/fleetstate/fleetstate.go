// Package fleetstate stores the small facts that the gateways of a fleet share. It is their only code that stores data other than
// tokens in buckets, which are already held by one node, replicated, handed over and saved.
//
// It calls only Limiter, and never under a mutex. Its keys and encodings are shared with other releases and with saved state.
package fleetstate

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/transport/internal/sleep"
)

// A Limiter has the buckets, as *cluster.Node does.
type Limiter interface {
	Check(ctx context.Context, r bucket.Request) (bucket.Decision, error)
	CheckAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error)
	Settle(ctx context.Context, s ...bucket.Settlement) ([]bucket.Settled, error)
}

// Key returns the beginning of the keys of the counters, hints and lock of the thing with the given names.
// No key of a policy begins like it.
func Key(names ...string) string {
	var text []byte
	for _, name := range names {
		text = append(binary.AppendUvarint(text, uint64(len(name))), name...)
	}
	sum := sha256.Sum256(text)
	return keyparts.ObjectPrefix + base64.RawURLEncoding.EncodeToString(sum[:16]) + "/"
}

// retryPause is the pause before a busy lock or a silent holder is asked again.
const retryPause = 20 * time.Millisecond

// checkUntil sends rs to the limiter until isDone accepts the answer, or until ctx ends.
func checkUntil(ctx context.Context, l Limiter, rs []bucket.Request, isDone func(bucket.Decisions) bool) (bucket.Decisions, error) {
	for {
		ds, err := l.CheckAll(ctx, rs)
		if err != nil || isDone(ds) {
			return ds, err
		}
		sleep.For(ctx, retryPause)
		if ctx.Err() != nil {
			return nil, fmt.Errorf("wait for the holders of %d buckets: %w", len(rs), ctx.Err())
		}
	}
}

// isDecided reports whether the buckets themselves have answered.
func isDecided(ds bucket.Decisions) bool {
	return !slices.ContainsFunc(ds, func(d bucket.Decision) bool { return d.Degraded })
}
