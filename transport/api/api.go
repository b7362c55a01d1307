// Package api is the public interface of a node: gRPC and HTTP/JSON for checks, and HTTP for operators.
//
// This package is for building servers. Applications use transport/noria.
//
// It decodes and validates a request, asks a Limiter and encodes the decision. A denial is a normal answer, not an error. An
// error means that nothing was decided; transport.FailureOf converts it to the form that callers get.
package api

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/transport/shed"
)

// A Limiter decides on requests. *cluster.Node is one. Its methods are called concurrently. Requests to block a key are
// rejected as unsupported, unless it also has the method Block of cluster.Node.
type Limiter interface {
	// Check takes r's cost from its bucket, or denies r.
	Check(ctx context.Context, r bucket.Request) (bucket.Decision, error)

	// CheckAll takes the costs of all of rs or of none. It returns one decision for each of rs, in their order.
	CheckAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error)

	// Settle settles reservations. It returns one Settled for each of s, in their order.
	Settle(ctx context.Context, s ...bucket.Settlement) ([]bucket.Settled, error)

	// Reset forgets the bucket named key: it is full again.
	Reset(ctx context.Context, key string) error

	// Status returns the node's view of itself and of the cluster.
	Status() cluster.Status
}

// MaxChecks is the maximum number of checks in one all-or-nothing request.
const MaxChecks = 1000

// MaxBody is the maximum size of one request in bytes, in JSON and in protobuf. It is enough for MaxChecks checks with keys
// of the maximum length.
const MaxBody = 1 << 20

// MaxName is the maximum length of a limit's name in a check, in bytes.
const MaxName = 64

// NoHold is the MaxHold of a server that never delays answers.
const NoHold time.Duration = -1

// Config tunes NewHTTP and NewGRPC. Its zero value is ready for use.
type Config struct {
	// MaxHold is the longest time that the server delays the answer to a request that has to wait for its turn. If
	// the wait is longer, the server answers at once and the caller has to wait. Default: 30s; NoHold for none. With
	// a higher value, more calls stay open.
	MaxHold time.Duration

	// MaxHeld is the maximum number of answers that the server delays at a time. Beyond that number, callers have to wait
	// themselves. Default: 10,000. Each delayed answer costs some kilobytes.
	MaxHeld int

	// MaxInFlight is the maximum number of checks that the server processes concurrently for one StreamChecks stream. The
	// server reads no more until there is room. Default: MaxChecks, which is also the minimum. A higher value costs memory if
	// a client asks faster than it is answered. Checks that wait for a silent holder make room after 50 ms, up to MaxHeld of
	// them over all streams.
	MaxInFlight int

	// Stopping is closed to make the server drain: delayed answers go out at once, streams take no more requests, and health
	// checks return NOT_SERVING. Calls are still answered. Default: nil (the server never drains).
	Stopping <-chan struct{}

	// MaxConnAge is the approximate age at which the server of NewGRPC asks a client to open a new connection.
	// Minimum: 1s. Default: 0, no limit.
	MaxConnAge time.Duration

	// MaxConnAgeGrace is how long calls under way on such a connection may continue before the server cuts them.
	// Default: 0, which means until they end.
	MaxConnAgeGrace time.Duration

	// Gate decides which checks in streams are refused when the node is overloaded. Unary calls and HTTP requests have to
	// pass the gate before they reach this package. Default: nil (no check is refused).
	Gate *shed.Gate

	// Lender lends tokens to clients of the gRPC API. Default: the Limiter, if it implements Lender. Without a Lender,
	// clients get no leases.
	Lender Lender

	// HealthNames are services that gRPC health checks may name, besides the services of the server. Default: none.
	HealthNames []string

	// Log receives errors that are the node's fault. Default: none are logged.
	Log *slog.Logger
}

// withDefaults returns c with defaults in place of its zeros.
func (c Config) withDefaults() Config {
	c.MaxHold = cmp.Or(c.MaxHold, 30*time.Second)
	if c.MaxHeld <= 0 {
		c.MaxHeld = 10_000
	}
	c.MaxInFlight = max(c.MaxInFlight, MaxChecks)
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	return c
}
