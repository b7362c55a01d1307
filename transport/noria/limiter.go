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

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/limiter"
)

// A Limiter applies one limit to each key, over all nodes of a fleet. Fleet.NamedLimiter, Fleet.Limiter and
// Fleet.NewLimiter return one. Its methods are safe for concurrent use.
//
// A key is any text. With a name, the key of its bucket is limiter.Key(name, key). Without a name it is the key itself,
// or its hash if it is empty, not UTF-8 or longer than 256 bytes.
type Limiter struct {
	limiter *limiter.Limiter
	named   bool
	queued  *limiter.Limiter // for Allow: takes no turn after the caller's deadline; nil if the limit has no queue
	errors  *errorLog
}

// An errorLog reports why a Limiter denies requests that are within their limit. Allow and Take cannot return the error.
type errorLog struct {
	log    *slog.Logger
	limit  bucket.Limit
	minute atomic.Int64 // of the last line, in Unix time
}

// report logs err, at most once per minute, if an operator has to act on it.
func (e *errorLog) report(ctx context.Context, err error) {
	if !errors.Is(err, bucket.ErrBansFull) {
		return
	}
	if minute := time.Now().Unix() / 60; e.minute.Swap(minute) != minute {
		e.log.ErrorContext(ctx, "requests are denied because their limit cannot be checked", "limit", e.limit.String(), "err", err)
	}
}

// A deadlineCluster rejects requests whose turn would come after the caller's deadline.
type deadlineCluster struct{ limiter.Cluster }

// Check implements limiter.Cluster.
func (c deadlineCluster) Check(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	r.CapDelay(cluster.MaxDelay(ctx))
	return c.Cluster.Check(ctx, r)
}

// NamedLimiter returns a Limiter with a name such as "login" and a limit such as "100/s burst 200"; see
// bucket.ParseLimit. It shares its buckets only with Limiters of the same name, at all nodes. NamedLimiter panics if name is
// empty or limit is not valid, so it is meant for constants. NewLimiter returns an error instead.
func (f *Fleet) NamedLimiter(name, limit string) *Limiter {
	return must(f.NewLimiter(namedConfig(name, limit)))
}

// Limiter is NamedLimiter without a name. All Limiters and Slots without a name share the bucket of a key. If their
// limits differ, the stricter one may not hold: "100/s" refills the bucket of "5/h". The Fleet logs one warning when it sees
// two limits take turns on a key.
func (f *Fleet) Limiter(limit string) *Limiter {
	return must(f.NewLimiter(limiter.Config{Limit: bucket.MustParseLimit(limit)}))
}

// namedConfig returns the configuration of a named limit. It panics if name is empty or limit is not valid.
func namedConfig(name, limit string) limiter.Config {
	if name == "" {
		panic(fmt.Errorf("%w: limit %q has an empty name; use a name such as %q", limiter.ErrConfig, limit, "login"))
	}
	return limiter.Config{Name: name, Limit: bucket.MustParseLimit(limit)}
}

// must returns v, or panics with err.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// NewLimiter returns a Limiter with the name, the limit, the OnLost rule and the other settings of c. It sets c.Cluster to f.
// Errors wrap limiter.ErrConfig. A missing limit is an error, and so is a concurrency limit, because its slots have
// to be given back: NewSlots does that.
func (f *Fleet) NewLimiter(c limiter.Config) (*Limiter, error) {
	c.Cluster = f
	l, err := limiter.New(c)
	if err != nil {
		return nil, err
	}
	if c.Limit.Window == bucket.Concurrency {
		return nil, fmt.Errorf("%w: %q is a concurrency limit, whose slots must be released: use Fleet.NamedSlots(name, %q).Run, or NewSlots", limiter.ErrConfig, c.Limit, c.Limit)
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

// Allow takes one token of key, and reports whether there was one. If the holder of the key is silent, the limit's
// OnLost rule may admit the request. Otherwise Allow waits for the holder or its successor, until ctx's deadline or by default
// for some seconds. After that, or if ctx has ended, the answer is false: Take shows whether it is Undecided.
// If the limit has a queue, Allow returns when it is the caller's turn. If that would be after ctx's deadline, Allow returns false
// immediately, and takes no turn.
//
// If a key is used often and its limit is bucket.Limit.Lendable, nodes borrow tokens. Allow may then return false
// although tokens are left, but never while more are left than the limit refills in a second.
func (l *Limiter) Allow(ctx context.Context, key string) bool {
	if l.queued == nil {
		return l.Take(ctx, key, 1).Allowed
	}
	d, err := l.queued.Allow(ctx, keyOf(key, l.named))
	if err != nil {
		l.errors.report(ctx, err)
		return false
	}
	return d.Allowed && (d.Delay == 0 || sleep(ctx, d.Delay) == nil)
}

// Take takes n tokens of key or none of them. It returns the whole decision, with the remaining tokens and the time
// to wait. It takes nothing if n is 0, and does not wait for the Delay of a limit with a queue. If ctx has ended or n
// is negative, it returns the zero Decision, which denies. It also does after bucket.ErrBansFull,
// which it logs once per minute.
func (l *Limiter) Take(ctx context.Context, key string, n int64) bucket.Decision {
	d, err := l.limiter.AllowN(ctx, keyOf(key, l.named), n)
	if err != nil {
		l.errors.report(ctx, err)
		return bucket.Decision{}
	}
	return d
}

// Wait takes one token of key as soon as there is one, and returns nil when the caller may proceed. If ctx ends
// before that, it returns at once with an error that wraps cluster.ErrTooLate. Other errors are those of
// limiter.Limiter.Wait.
func (l *Limiter) Wait(ctx context.Context, key string) error {
	_, err := l.limiter.Wait(ctx, keyOf(key, l.named), 1)
	return err
}

// Try calls attempt if key has a token, and charges that token only if attempt returns true or panics. Concurrent attempts cannot
// exceed the limit. attempt was called if and only if the Decision is Allowed. See limiter.Limiter.Try for waits and errors.
func (l *Limiter) Try(ctx context.Context, key string, attempt func() (failed bool)) (bucket.Decision, error) {
	return l.limiter.Try(ctx, keyOf(key, l.named), attempt)
}

// TryAndClear is Try, except that a success also forgets the key's earlier failures and strikes. See limiter.Limiter.TryAndClear.
func (l *Limiter) TryAndClear(ctx context.Context, key string, attempt func() (failed bool)) (bucket.Decision, error) {
	return l.limiter.TryAndClear(ctx, keyOf(key, l.named), attempt)
}

// TryOutcome is Try for an attempt with three results: bucket.Counted for a failure, bucket.Cleared for a success, and
// bucket.NoOutcome if it could not be checked. See limiter.Limiter.TryOutcome.
func (l *Limiter) TryOutcome(ctx context.Context, key string, attempt func() bucket.Outcome) (bucket.Decision, error) {
	return l.limiter.TryOutcome(ctx, keyOf(key, l.named), attempt)
}

// Block denies all requests for key at all nodes, for d or until Reset. See limiter.Limiter.Block.
func (l *Limiter) Block(ctx context.Context, key string, d time.Duration) error {
	return l.limiter.Block(ctx, keyOf(key, l.named), d)
}

// Reset refills the bucket of key at all nodes, and lifts its ban or block. It takes the same key as Allow, whereas
// Fleet.Reset takes the key of the bucket.
func (l *Limiter) Reset(ctx context.Context, key string) error {
	return l.limiter.Reset(ctx, keyOf(key, l.named))
}

// longestKey is the length in bytes up to which a key is not hashed. There is room for a prefix.
const longestKey = 256

// keyOf returns key in a form that a limiter.Limiter accepts. One that has a name accepts all keys.
func keyOf(key string, named bool) string {
	if named || key != "" && len(key) <= longestKey && utf8.ValidString(key) {
		return key
	}
	sum := sha256.Sum256([]byte(key))
	return "#" + base64.RawURLEncoding.EncodeToString(sum[:])
}

// sleep waits for d, or until ctx ends.
func sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
