// Package api serves a node's public interface: gRPC and HTTP/JSON for checks, and HTTP for operators.
//
// A denial is a normal response. An error means that nothing was decided; failure.Of maps
// it for callers.
//
// This package is outside the contract of docs/reference/go-packages.md, and may change in any release.
package api

import (
	"cmp"
	"log/slog"
	"time"

	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/port/shed"
)

// MaxChecks is the maximum number of checks in one all-or-nothing request.
const MaxChecks = 1000

// MaxBody is the maximum size in bytes of a JSON or protobuf request. It fits MaxChecks checks with
// maximum-length keys.
const MaxBody = 1 << 20

// maxName is the maximum length of a limit's name in a check, in bytes.
const maxName = 64

// NoHold is the MaxHold that disables response delays.
const NoHold time.Duration = -1

// Config tunes NewHTTP and NewGRPC. Its zero value is ready for use.
type Config struct {
	// MaxHold is the longest that the server delays the response to a queued request, keeping the
	// call open. For longer waits it responds immediately and the caller must wait. Default: 30s;
	// NoHold for none.
	MaxHold time.Duration

	// maxHeld limits the number of delayed responses, which cost a few kilobytes each. Further
	// callers must wait themselves. Default: 10,000.
	maxHeld int

	// maxInFlight limits the concurrent checks, and so the memory, of one StreamChecks stream. At
	// the limit the server stops reading. Default and minimum: MaxChecks. Checks waiting for an
	// unresponsive holder stop counting after 50 ms, up to maxHeld across all streams.
	maxInFlight int

	// Stopping is closed to drain the server: delayed responses are sent immediately, streams
	// accept no more requests, and health checks return NOT_SERVING. Unary calls are still served.
	// Default: nil (never drains).
	Stopping <-chan struct{}

	// MaxConnAge is the approximate connection age at which gRPC clients are asked to reconnect.
	// Minimum: 1s. Default: 0, no limit.
	MaxConnAge time.Duration

	// MaxConnAgeGrace is how long in-flight calls may continue after that. Default: 0, no limit.
	MaxConnAgeGrace time.Duration

	// Gate sheds streamed checks under overload. Unary calls and HTTP requests must pass it before
	// they reach this package. Default: nil (no shedding).
	Gate *shed.Gate

	// Meter counts what the calls to the limiter do not show. Default: nothing is counted.
	Meter capability.Meter

	// HealthNames are additional service names for gRPC health checks.
	HealthNames []string

	// Log receives internal errors. Default: discard.
	Log *slog.Logger
}

func (c Config) withDefaults() Config {
	c.MaxHold = cmp.Or(c.MaxHold, 30*time.Second)
	if c.maxHeld <= 0 {
		c.maxHeld = 10_000
	}
	c.maxInFlight = max(c.maxInFlight, MaxChecks)
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	return c
}
