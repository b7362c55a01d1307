package middleware

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/httpstatus"
	"github.com/noriahq/noria/cluster/limiter"
)

// Errors of this package.
var (
	ErrConfig = errors.New("middleware configuration")          // the arguments of a constructor are not valid
	ErrCaller = errors.New("unknown caller")                    // from HTTPLimits or GRPCLimits: the sender is not authenticated
	ErrQueue  = errors.New("the wait in the queue is too long") // never returned: such a request gets a Refusal
)

// A Checker decides on requests. *cluster.Node is one, and so are *noria.Fleet of package transport/noria and
// *client.Client of transport/client.
type Checker interface {
	// CheckAll takes the costs of all of rs or of none. It returns one decision for each of rs, in their order.
	CheckAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error)
}

// Met describes one limit that applies to a request.
type Met struct {
	// Name names the limit to callers. It should not contain the key, which may be private. It does not separate
	// buckets: only Request.Key does, which One builds from the name. Default: "default".
	Name string

	// Request is the request to the limit. It must not reserve tokens, and its limit must not be a concurrency limit.
	Request bucket.Request

	// Shadow makes the limit decide and count without ever refusing a request.
	Shadow bool

	// Queue, if not nil, bounds the wait of a server's request for its turn, beside Config.MaxHold. Package rules sets it to
	// the queue of the policy's route. If several limits have one, the last one counts.
	Queue Queue

	// Message is optional text for callers whom the limit rejects. HTTP responses have it in the field "message".
	Message string

	// Count, if not nil, has the only response statuses that are charged. Clear, which may be nil, has those that reset the key.
	// See ByStatus. They require HTTP, a Checker with the Settle method of *cluster.Node, and a limit without a queue.
	// Otherwise requests fail with ErrConfig, even with FailOpen.
	Count, Clear *httpstatus.Set
}

// A Queue bounds the requests that wait for their turn. Its methods are called concurrently.
//
// A Queue should also have a method MaxWait() time.Duration, which returns the longest delay that it accepts. A request that has
// to wait then calls Enter with the longest delay that it may get, and is charged at its turn. Without that method, the request is
// charged on arrival and calls Enter with its exact delay. It uses up its turn even if it is rejected or canceled.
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

	// FailOpen lets requests pass if Checker returns an error. Default: they get 503, or UNAVAILABLE. If only a
	// limit's holder cannot be reached, the limit's OnLost rule applies instead, and an Undecided request gets 503.
	// So do bucket.ErrBansFull and, under a limit with a ban, bucket.ErrFull, which clients can provoke.
	FailOpen bool

	// Refuse answers HTTP requests that are refused, for services whose errors have a form of their own. Retry-After
	// and the headers of the limits are set already, and Refuse may change them. It is called concurrently, and not
	// for clients that have disconnected. Default: nil, the answer is an RFC 9457 problem.
	Refuse func(w http.ResponseWriter, r *http.Request, why Refusal)

	// HideHeaders omits the RateLimit and X-RateLimit headers from HTTP responses. Rejections keep Retry-After.
	HideHeaders bool

	// MaxHold is the longest time that a server's request waits for its turn, if a limit has a queue or Count. A request that
	// would wait longer is rejected, and takes neither a turn nor tokens. Default: 30s; api.NoHold for none.
	MaxHold time.Duration

	// MaxWaiting is the number of a client's requests that may wait at once. Further requests fail with
	// limiter.ErrCrowded. Default: 10,000.
	MaxWaiting int

	// Log receives the errors of requests that could not be decided on, at most one a second. Default: none are
	// logged, and only the warning of ByStatus about a page that clears goes to slog.Default().
	Log *slog.Logger
}

// A Refusal describes why a request is refused.
type Refusal struct {
	// Status is the matching HTTP status: 429 if a limit denied, 503 if no decision was possible, 401 if the HTTPLimits
	// function returned an error that wraps ErrCaller, and 500 otherwise.
	Status int

	// Title and Detail describe the reason to a client.
	Title, Detail string

	// DeniedBy is the name of the limit that denied, and Limit its text, such as "2/h". Both are empty if no limit
	// denied, or if the wait in a limit's queue is too long.
	DeniedBy, Limit string

	// Banned reports whether that limit has banned or blocked the key.
	Banned bool

	// Needed is the cost of the request under that limit, and Left the tokens that its bucket had. Left is 0 if the bucket's
	// holder did not answer.
	Needed, Left int64

	// RetryAfter is the time until the request may pass: 0 if that is unknown, bucket.Never if waiting does not help.
	RetryAfter time.Duration

	// Err is the error of the Checker or of the HTTPLimits function. It is nil if a limit denied. It may contain
	// details that clients should not see.
	Err error
}

// withDefaults returns c with defaults in place of its zeros, or an error if c is not valid. The argument isNil is true
// if the HTTPLimits or GRPCLimits function is nil.
func (c Config) withDefaults(isNil bool) (Config, error) {
	switch {
	case c.Checker == nil:
		return c, fmt.Errorf("%w: no Checker; expected a *cluster.Node or a *client.Client", ErrConfig)
	case isNil:
		return c, fmt.Errorf("%w: no limits; expected a function that returns the limits for a request", ErrConfig)
	case c.MaxHold < 0 && c.MaxHold != -1: // api.NoHold
		return c, fmt.Errorf("%w: MaxHold is %v; expected 0 or more, or api.NoHold", ErrConfig, c.MaxHold)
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

// One returns the Met for a request that costs 1 under the limit l with that name. Each key has a bucket of its own,
// and may be any text. The key of the bucket is Key(name, key). So limits with different names never share a bucket, and
// limits with the same name always do, even in different middleware. Give each limit a name of its own.
func One(name string, l bucket.Limit, key string) Met {
	return Met{Name: name, Request: bucket.Request{Key: Key(name, key), Limit: l, Cost: 1}}
}

// Key returns the key of a bucket from parts, which may be any bytes. It is the same as limiter.Key.
func Key(parts ...string) string { return limiter.Key(parts...) }
