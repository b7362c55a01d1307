// Package fleetstate stores small values shared by a cluster's gateways. It is their only code that
// encodes data in buckets, to reuse their ownership, replication, handoff and persistence.
//
// It calls only Limiter, never under a mutex. Keys and encodings are stored data, and must not change.
package fleetstate

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/noriahq/noria/cluster/clock"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
)

// A Limiter has the buckets, as *cluster.Node does.
type Limiter interface {
	Check(ctx context.Context, r bucket.Request) (bucket.Decision, error)
	CheckAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error)
	Settle(ctx context.Context, s ...bucket.Settlement) ([]bucket.Settled, error)
}

// Key returns the key prefix for the named item's counters, hints and lock. It never collides with
// policy keys.
func Key(names ...string) string {
	var text []byte
	for _, name := range names {
		text = append(binary.AppendUvarint(text, uint64(len(name))), name...)
	}
	sum := sha256.Sum256(text)
	return keyparts.ObjectPrefix + base64.RawURLEncoding.EncodeToString(sum[:16]) + "/"
}

// retryInterval applies to busy locks and stalled holders.
const retryInterval = 20 * time.Millisecond

// checkUntil retries until isDone or ctx ends.
func checkUntil(ctx context.Context, l Limiter, rs []bucket.Request, isDone func(bucket.Decisions) bool) (bucket.Decisions, error) {
	for {
		ds, err := l.CheckAll(ctx, rs)
		if err != nil || isDone(ds) {
			return ds, err
		}
		clock.Pause(ctx, retryInterval)
		if ctx.Err() != nil {
			return nil, fmt.Errorf("wait for the holders of %d buckets: %w", len(rs), ctx.Err())
		}
	}
}

func isDecided(ds bucket.Decisions) bool {
	return !slices.ContainsFunc(ds, func(d bucket.Decision) bool { return d.Degraded })
}
