package noria

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/noriahq/noria/cluster/clock"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/limiter"
)

// A Limiter enforces one cluster-wide limit per key. Create one with Fleet.NamedLimiter or
// Fleet.NewLimiter. It is safe for concurrent use.
//
// Keys are arbitrary. A named Limiter's bucket key is limiter.Key(name, key). An unnamed one uses
// key, hashed if it is empty, not UTF-8 or over 256 bytes.
type Limiter struct {
	limiter *limiter.Limiter
	named   bool
	queued  *limiter.Limiter // deadline-aware, for Allow; nil if the limit has no queue
	errors  *errorLog
}

// An errorLog logs errors that Allow and Take cannot return.
type errorLog struct {
	log    *slog.Logger
	limit  bucket.Limit
	minute atomic.Int64 // of the last line, in Unix time
}

// report logs actionable errors, at most once per minute.
func (e *errorLog) report(ctx context.Context, err error) {
	if !errors.Is(err, bucket.ErrBansFull) {
		return
	}
	if minute := time.Now().Unix() / 60; e.minute.Swap(minute) != minute {
		e.log.ErrorContext(ctx, "requests are denied because their limit cannot be checked", "limit", e.limit.String(), "err", err)
	}
}

// A deadlineCluster rejects requests that would stay queued past the caller's deadline.
type deadlineCluster struct{ limiter.Cluster }

// Check implements limiter.Cluster.
func (c deadlineCluster) Check(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	r.CapDelay(cluster.MaxDelay(ctx))
	return c.Cluster.Check(ctx, r)
}

// NamedLimiter returns a Limiter with a name such as "login" and a limit such as "100/s burst 200";
// see bucket.ParseLimit. Only Limiters with the same name share buckets. It panics on an empty name
// or invalid limit, so use NewLimiter for dynamic input.
func (f *Fleet) NamedLimiter(name, limit string) *Limiter {
	return must(f.NewLimiter(namedConfig(name, limit)))
}

func namedConfig(name, limit string) limiter.Config {
	if name == "" {
		panic(fmt.Errorf("%w: limit %q has an empty name; use a name such as %q", limiter.ErrConfig, limit, "login"))
	}
	return limiter.Config{Name: name, Limit: bucket.MustParseLimit(limit)}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// NewLimiter returns a Limiter for c, with f as c.Cluster. Errors wrap limiter.ErrConfig. A limit
// is required; for concurrency limits, use NewSlots.
func (f *Fleet) NewLimiter(c limiter.Config) (*Limiter, error) {
	c.Cluster = f
	l, err := limiter.New(c)
	if err != nil {
		return nil, err
	}
	if c.Limit.Window == bucket.Concurrency {
		return nil, fmt.Errorf("%w: %q is a concurrency limit, whose slots must be released: use Fleet.NamedSlots(name, %q).Run, or NewSlots",
			limiter.ErrConfig, c.Limit, c.Limit)
	}
	var queued *limiter.Limiter
	if c.Limit.Queue > 0 {
		c.Cluster = deadlineCluster{f}
		if queued, err = limiter.New(c); err != nil {
			return nil, err
		}
	}
	f.names.add(c.Name)
	return &Limiter{limiter: l, named: c.Name != "", queued: queued, errors: &errorLog{log: f.log, limit: c.Limit}}, nil
}

// Allow takes one token for key and reports success. If the holder is unresponsive and the fallback
// rule (OnLost) does not admit the request, Allow waits for a response or failover until ctx's
// deadline, by default a few seconds. After that, or if ctx has ended, it returns false; Take
// reports a holder timeout as Undecided.
//
// With a queue, Allow blocks until the caller leaves the queue. If that is after ctx's deadline, it
// returns false immediately without queuing.
//
// Hot keys with a bucket.Limit.Lendable limit use leases. Allow may then deny while up to one
// second of refill remains.
func (l *Limiter) Allow(ctx context.Context, key string) bool {
	if l.queued == nil {
		return l.Take(ctx, key, 1).Allowed
	}
	d, err := l.queued.Allow(ctx, keyOf(key, l.named))
	if err != nil {
		l.errors.report(ctx, err)
		return false
	}
	return d.Allowed && (d.Delay == 0 || clock.Sleep(ctx, d.Delay) == nil)
}

// Take takes n tokens or none, and returns the full decision. It only peeks if n is 0, and does not
// wait for a queue's Delay. It returns the zero Decision, a denial, if ctx has ended, n is
// negative, or on bucket.ErrBansFull, which it logs once per minute.
func (l *Limiter) Take(ctx context.Context, key string, n int64) Decision {
	d, err := l.limiter.AllowN(ctx, keyOf(key, l.named), n)
	if err != nil {
		l.errors.report(ctx, err)
		return bucket.Decision{}
	}
	return d
}

// Wait blocks until it has taken a token and the caller may proceed. If ctx would end first, it
// fails immediately with an error that wraps cluster.ErrTooLate. See limiter.Limiter.Wait for other
// errors.
func (l *Limiter) Wait(ctx context.Context, key string) error {
	_, err := l.limiter.Wait(ctx, keyOf(key, l.named), 1)
	return err
}

// TryOutcome calls attempt if key has a token, and charges that token only if attempt returns Counted
// or panics. Cleared also forgets the key's failures and ban history. Concurrent attempts cannot
// exceed the limit. attempt was called if and only if the Decision is Allowed. See
// limiter.Limiter.Try for waits and errors.
func (l *Limiter) TryOutcome(ctx context.Context, key string, attempt func() Outcome) (Decision, error) {
	return l.limiter.TryOutcome(ctx, keyOf(key, l.named), attempt)
}

// Block denies all requests for key at all nodes, for d or until Reset. See limiter.Limiter.Block.
func (l *Limiter) Block(ctx context.Context, key string, d time.Duration) error {
	return l.limiter.Block(ctx, keyOf(key, l.named), d)
}

// Reset refills key's bucket and lifts its ban or block, cluster-wide. It takes Allow's key,
// whereas Fleet.Reset takes the bucket key.
func (l *Limiter) Reset(ctx context.Context, key string) error {
	return l.limiter.Reset(ctx, keyOf(key, l.named))
}

// maxUnhashedKey, in bytes, leaves room for a prefix.
const maxUnhashedKey = 256

// keyOf hashes keys that an unnamed limiter.Limiter would reject.
func keyOf(key string, named bool) string {
	if named || key != "" && len(key) <= maxUnhashedKey && utf8.ValidString(key) {
		return key
	}
	sum := sha256.Sum256([]byte(key))
	return "#" + base64.RawURLEncoding.EncodeToString(sum[:])
}
