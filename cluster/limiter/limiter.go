// Package limiter limits the requests of a program by one limit that all nodes of a cluster share. It has the usual
// methods of a limiter: Allow, Wait, Reserve. Try counts only failures, such as wrong passwords.
//
// This package is for applications.
//
// It works with a cluster.Node in the same process, or with a client of a cluster that runs elsewhere.
package limiter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/protocol"
)

// Errors of a Limiter. A Limiter returns errors of its Cluster unchanged. Errors of Wait may also wrap cluster.ErrTooLate.
var (
	ErrConfig  = errors.New("limiter configuration")        // New got an invalid Config
	ErrCrowded = errors.New("too many callers are waiting") // Config.MaxWaiting callers are in Wait
	ErrGone    = errors.New("no such reservation")          // it expired, or was never made because the cluster was unreachable
)

// A Cluster decides on requests. Implementations are *cluster.Node, *noria.Fleet of package transport/noria, and
// *client.Client of transport/client.
type Cluster interface {
	// Check takes r's cost from its bucket, or refuses. A refusal is a Decision, not an error.
	Check(ctx context.Context, r bucket.Request) (bucket.Decision, error)

	// Settle reports the actual costs of reservations. It returns one Settled for each.
	Settle(ctx context.Context, s ...bucket.Settlement) ([]bucket.Settled, error)

	// Reset makes the bucket named key full again.
	Reset(ctx context.Context, key string) error
}

// A Blocker is a Cluster that supports Limiter.Block. All implementations that Cluster names do.
type Blocker interface {
	// Block denies all requests for r's key for d.
	Block(ctx context.Context, r bucket.Request, d time.Duration) error
}

// Config configures a Limiter.
type Config struct {
	// Cluster decides on the requests. Required.
	Cluster Cluster

	// Limit is the limit of each key. Required. bucket.ParseLimit reads one from text.
	Limit bucket.Limit

	// Name gives the Limiter buckets of its own, which it shares only with Limiters of the same name, in any process. The
	// bucket of a key is Key(Name, key), so name and keys may be any bytes, of any length. Default: none, and the
	// Limiter shares the bucket of a key with all others that have no name. If their limits differ, the stricter one
	// may not hold.
	Name string

	// Prefix is put before each key of a Limiter without a Name. Default: none.
	Prefix string

	// Durability, OnLost and ColdStart apply to all requests, as in bucket.Request.
	Durability bucket.Durability
	OnLost     bucket.OnLost
	ColdStart  bucket.ColdStart

	// Keep is the lifetime of a reservation that is neither settled nor renewed, at most bucket.MaxReserve. Default:
	// 1m. If the process that reserved dies, its tokens stay unavailable for that long.
	Keep time.Duration

	// MaxWaiting is the largest number of callers that may be in Wait, over all keys; further ones get ErrCrowded.
	// As many may wait in Try; further ones are decided without waiting. Default: 10,000.
	MaxWaiting int

	// TryWait is the longest time that Try waits for running attempts to return a token. Default: 10s; negative for no wait.
	TryWait time.Duration
}

const (
	defaultKeep    = time.Minute
	defaultWaiting = 10_000
)

// A Limiter applies one limit to each key. It is safe for concurrent use.
type Limiter struct {
	config   Config
	lines    *Lines
	attempts *attempts
}

// New returns a Limiter. It sends nothing. Errors wrap ErrConfig.
func New(c Config) (*Limiter, error) {
	c.Keep = cmp.Or(c.Keep, defaultKeep)
	c.TryWait = cmp.Or(c.TryWait, defaultTryWait)
	c.MaxWaiting = cmp.Or(c.MaxWaiting, defaultWaiting)
	switch {
	case c.Cluster == nil:
		return nil, fmt.Errorf("%w: Cluster is required; use a *cluster.Node or a *client.Client", ErrConfig)
	case c.Limit == bucket.Limit{}:
		return nil, fmt.Errorf("%w: Limit is required, for example bucket.MustParseLimit(%q)", ErrConfig, "100/s burst 200")
	case c.Name != "" && c.Prefix != "":
		return nil, fmt.Errorf("%w: Name and Prefix are mutually exclusive; set only one", ErrConfig)
	case c.Keep < 0 || c.Keep > bucket.MaxReserve:
		return nil, fmt.Errorf("%w: Keep is %v; it must be positive and at most %v, or 0 for the default of %v", ErrConfig, c.Keep, bucket.MaxReserve, defaultKeep)
	case c.MaxWaiting < 0:
		return nil, fmt.Errorf("%w: MaxWaiting is %d; it must be positive, or 0 for the default of %d", ErrConfig, c.MaxWaiting, defaultWaiting)
	}
	if err := c.Limit.Validate(); err != nil {
		return nil, fmt.Errorf("%w: Limit: %w", ErrConfig, err)
	}
	return &Limiter{config: c, lines: NewLines(c.MaxWaiting), attempts: &attempts{lines: NewLines(c.MaxWaiting)}}, nil
}

// request returns a request for n tokens of key.
func (l *Limiter) request(key string, n int64) bucket.Request {
	c := &l.config
	return bucket.Request{
		Key: l.bucketKey(key), Limit: c.Limit, Cost: n, Durability: c.Durability, OnLost: c.OnLost, ColdStart: c.ColdStart,
	}
}

// check decides on r. If ctx has ended, it sends nothing. If r costs more than its limit can ever hold, check refuses
// it and takes no tokens.
func (l *Limiter) check(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	if err := ctx.Err(); err != nil {
		return bucket.Decision{}, err
	}
	if !isExcess(&r) {
		return l.config.Cluster.Check(ctx, r)
	}
	r.Cost, r.ID, r.Reserve = 0, "", 0
	d, err := l.config.Cluster.Check(ctx, r)
	if err != nil {
		return bucket.Decision{}, err
	}
	d.Allowed, d.Undecided, d.RetryAfter = false, false, bucket.Never
	return d, nil
}

// isExcess reports whether r costs more than its limit can ever hold. It returns false for a limit that denies everything,
// because the cluster itself refuses its requests.
func isExcess(r *bucket.Request) bool {
	return r.Cost > r.Limit.Burst && r.Limit.Window != bucket.DenyAll
}

// Allow takes one token of key, or refuses. It blocks for as long as Cluster.Check does. If ctx has ended, it takes nothing and
// returns ctx's error; all methods that take tokens do the same.
//
// The Decision has the number of tokens left and, for a refusal, the time to wait before trying again. If the limit has
// a queue, an allowed caller must wait for Decision.Delay before it proceeds; Wait does that for its caller.
func (l *Limiter) Allow(ctx context.Context, key string) (bucket.Decision, error) {
	return l.AllowN(ctx, key, 1)
}

// AllowN takes n tokens of key, or none. If n is more than the limit can ever hold, it refuses with a RetryAfter of
// bucket.Never.
func (l *Limiter) AllowN(ctx context.Context, key string, n int64) (bucket.Decision, error) {
	return l.check(ctx, l.request(key, n))
}

// AllowOnce is AllowN for a request that may be repeated, such as an order that its buyer sends twice. All requests
// with one ID get the answer of the first one and take nothing more. This holds for some minutes, but not if the node
// that holds key dies: its heir knows which tokens were taken, but not the IDs. ReserveOnce has no such exception. id
// must have 1 to bucket.MaxID bytes.
func (l *Limiter) AllowOnce(ctx context.Context, key, id string, n int64) (bucket.Decision, error) {
	if id == "" {
		return bucket.Decision{}, fmt.Errorf("%w: the ID is empty; it must be 1 to %d bytes", bucket.ErrID, bucket.MaxID)
	}
	r := l.request(key, n)
	r.ID = id
	return l.check(ctx, r)
}

// Wait takes n tokens of key as soon as they are available, and returns when the caller may proceed. Callers that wait
// for one key at this Limiter are served in the order in which they came. Callers at other Limiters are not part of this order.
// For one order over the whole cluster, use a limit with a queue, which the holder of the key manages.
// Do not use a limit with a ban: the denial that makes a caller wait also begins the ban.
//
// If ctx ends before the tokens can be available, or if they never will be, Wait returns an error at once that wraps
// cluster.ErrTooLate. It has then taken no tokens, and no turn in the limit's queue (see cluster.MaxDelay). If n
// is more than the limit can ever hold, the error also wraps bucket.ErrCost. Wait may also return ErrCrowded, the error of ctx, or
// an error of Cluster.Check. If a caller gives up, the next one in line gets its turn.
func (l *Limiter) Wait(ctx context.Context, key string, n int64) (bucket.Decision, error) {
	r := l.request(key, n)
	if isExcess(&r) {
		d, err := l.check(ctx, r)
		if err == nil {
			err = fmt.Errorf("%w: %w: cost %d exceeds the burst of limit %q", protocol.ErrTooLate, bucket.ErrCost, n, r.Limit)
		}
		return d, err
	}
	return l.lines.Wait(ctx, r.Key, n, r.Limit, func(ctx context.Context) (bucket.Decision, error) {
		r.CapDelay(protocol.MaxDelay(ctx))
		return l.config.Cluster.Check(ctx, r)
	})
}

// Peek returns the state of key and takes nothing. If no token is left, RetryAfter is the time until Allow can take
// one: see bucket.Decision.NextToken.
func (l *Limiter) Peek(ctx context.Context, key string) (bucket.Decision, error) {
	d, err := l.AllowN(ctx, key, 0)
	if err == nil {
		d.RetryAfter = d.NextToken(&l.config.Limit)
	}
	return d, err
}

// Reset makes the bucket of key full again, lifts its ban or block, and forgets its strikes. It treats an address as Block does.
func (l *Limiter) Reset(ctx context.Context, key string) error {
	return withClientKey(key, func(key string) error { return l.config.Cluster.Reset(ctx, l.bucketKey(key)) })
}

// Block denies all requests for key for d, which must be positive and at most bucket.MaxBan. Their Decisions are Banned. The limit
// needs no ban, but must not be a concurrency limit. Block never shortens a ban or block, and adds no strike. It does not revoke
// leased tokens or turns in a queue. The error wraps errors.ErrUnsupported if the Cluster is not a Blocker.
//
// If key is an IP address, Block also blocks the key that middleware.ByIP gives it, such as its IPv6 /64.
func (l *Limiter) Block(ctx context.Context, key string, d time.Duration) error {
	blocker, ok := l.config.Cluster.(Blocker)
	if !ok {
		return fmt.Errorf("%w: %T cannot block keys; implement limiter.Blocker", errors.ErrUnsupported, l.config.Cluster)
	}
	return withClientKey(key, func(key string) error { return blocker.Block(ctx, l.request(key, 0), d) })
}
