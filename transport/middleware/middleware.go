package middleware

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/limiter"
)

// Errors of this package.
var (
	ErrConfig = errors.New("middleware configuration")          // invalid constructor arguments
	ErrCaller = errors.New("unknown caller")                    // from HTTPLimits or GRPCLimits: the sender is not authenticated
	ErrQueue  = errors.New("the wait in the queue is too long") // never returned: such a request gets a Refusal
)

// A Checker decides requests. *cluster.Node, *noria.Fleet and *client.Client implement it.
type Checker interface {
	// CheckAll charges all of rs or none, and returns their decisions in order.
	CheckAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error)
}

// Met describes one limit that applies to a request.
type Met struct {
	// Name is shown to callers, so it should not contain the key. Only Request.Key, which One
	// builds from the name, separates buckets. Default: "default".
	Name string

	// Request must not reserve tokens. Under a concurrency limit, the slots are held until the handler
	// returns, which requires a server-side middleware and a Checker with cluster.Node's Settle method.
	Request bucket.Request

	// Shadow makes the limit count without rejecting.
	Shadow bool

	// Queue, if not nil, bounds server-side waits in addition to Config.MaxHold. Package rules sets
	// the route's queue. If several limits have one, the last wins.
	Queue Queue

	// Message is optional text for the "message" field of HTTP rejections.
	Message string

	// Count, if not nil, restricts charging to these response statuses, and Clear optionally lists
	// those that reset the key; see ByStatus. They require HTTP, a Checker with cluster.Node's
	// Settle method, and a limit without a queue. Otherwise requests fail with ErrConfig, even with
	// FailOpen.
	Count, Clear StatusSet
}

// A StatusSet is a set of HTTP status codes. Has is called concurrently.
type StatusSet interface {
	Has(status int) bool
}

// A Queue bounds waiting requests. Its methods are called concurrently.
//
// It should also implement MaxWait() time.Duration, its longest accepted delay. A request then
// calls Enter with its maximum delay and is charged when it leaves the queue. Otherwise it calls
// Enter with its exact delay and is charged on arrival, even if later rejected or canceled.
type Queue interface {
	// Enter reports whether a request may wait for delay.
	Enter(delay time.Duration) bool

	// Leave ends the wait of a request that has entered.
	Leave()
}

// Config configures the limits of a service or a client. Checker is required.
type Config struct {
	// Checker decides.
	Checker Checker

	// FailOpen admits requests if Checker returns an error, instead of returning 503 or
	// UNAVAILABLE. An unreachable holder follows the limit's fallback rule (OnLost) instead, and
	// requests that time out waiting for it get 503. So do bucket.ErrBansFull and, under a limit
	// with a ban, bucket.ErrFull, which clients can provoke.
	FailOpen bool

	// Refuse writes custom HTTP rejections. Retry-After and the rate limit headers are already set,
	// and it may change them. It is called concurrently, and not for disconnected clients. Default:
	// an RFC 9457 problem, or the error of a gRPC, gRPC-Web or Connect call.
	Refuse func(w http.ResponseWriter, r *http.Request, why Refusal)

	// HideHeaders omits the RateLimit and X-RateLimit headers from HTTP responses. Rejections keep Retry-After.
	HideHeaders bool

	// MaxHold is the longest server-side wait under a limit with a queue or Count. Requests that
	// would wait longer are rejected without queuing or taking tokens. Default: 30s; -1 for none.
	MaxHold time.Duration

	// MaxWaiting limits a client's waiting requests. Further ones fail with limiter.ErrCrowded.
	// Default: 10,000.
	MaxWaiting int

	// Log receives check errors, at most one per second. By default they are discarded, and
	// ByStatus's page-view warning goes to slog.Default().
	Log *slog.Logger
}

// A Refusal describes why a request was rejected.
type Refusal struct {
	// Status is 429 if a limit denied, 503 if the request could not be checked, 401 for ErrCaller,
	// and 500 otherwise.
	Status int

	// Title and Detail describe the reason to a client.
	Title, Detail string

	// DeniedBy and Limit are the denying limit's name and text, such as "2/h". Both are empty if
	// none denied or the queue wait is too long.
	DeniedBy, Limit string

	// Banned reports whether that limit has banned or blocked the key.
	Banned bool

	// Needed is the request's cost, and Left the remaining tokens, or 0 if the holder did not respond.
	Needed, Left int64

	// RetryAfter is 0 if unknown, and bucket.Never if waiting does not help.
	RetryAfter time.Duration

	// Err is the Checker or HTTPLimits error, or nil for a denial. It may be unsafe to show to clients.
	Err error
}

// withDefaults validates c and applies defaults.
func (c Config) withDefaults(limitsIsNil bool) (Config, error) {
	switch {
	case c.Checker == nil:
		return c, fmt.Errorf("%w: no Checker; expected a *cluster.Node or a *client.Client", ErrConfig)
	case limitsIsNil:
		return c, fmt.Errorf("%w: no limits; expected a function that returns the limits for a request", ErrConfig)
	case c.MaxHold < 0 && c.MaxHold != -1:
		return c, fmt.Errorf("%w: MaxHold is %v; expected 0 or more, or -1 for no waiting", ErrConfig, c.MaxHold)
	case c.MaxWaiting < 0:
		return c, fmt.Errorf("%w: MaxWaiting is %d; expected 1 or more, or 0 for %d", ErrConfig, c.MaxWaiting, maxWaiting)
	}
	if c.MaxHold == 0 {
		c.MaxHold = 30 * time.Second
	}
	if c.MaxWaiting == 0 {
		c.MaxWaiting = maxWaiting
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	return c, nil
}

const maxWaiting = 10_000

// One returns a Met that charges 1 to the bucket Key(name, key) under l. key may be any text.
// Limits with the same name share buckets, even across middleware, so give each a unique name.
func One(name string, l bucket.Limit, key string) Met {
	return Met{Name: name, Request: bucket.Request{Key: Key(name, key), Limit: l, Cost: 1}}
}

// Key returns the key of a bucket from parts, which may be any bytes. It is the same as limiter.Key.
func Key(parts ...string) string { return limiter.Key(parts...) }
