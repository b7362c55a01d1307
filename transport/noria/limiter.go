package noria

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"time"
	"unicode/utf8"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/limiter"
)

// A Limiter applies one limit to each key, over all nodes of a fleet. Fleet.Limiter and Fleet.NewLimiter return one.
// Its methods are safe for concurrent use.
//
// A key is any text. A key that is empty, not UTF-8 or longer than 256 bytes is replaced by its hash. All Limiters of
// a fleet share the bucket of a key. So if a tenant has one limit for searches and one for uploads, it needs two
// keys, such as "search:42" and "upload:42".
type Limiter struct {
	limiter *limiter.Limiter
	queues  bool // allowed requests may have to wait for their turn
}

// Limiter returns a Limiter for a limit such as "100/s burst 200"; see bucket.ParseLimit. It panics if limit is not
// valid, so it is meant for constants. NewLimiter returns an error instead.
func (f *Fleet) Limiter(limit string) *Limiter {
	l, err := f.NewLimiter(limiter.Config{Limit: bucket.MustParseLimit(limit)})
	if err != nil {
		panic(err)
	}
	return l
}

// NewLimiter returns a Limiter with the limit, the OnLost rule and the other settings of c. It sets c.Cluster to f.
// Errors wrap limiter.ErrConfig. A missing limit is an error, and so is a concurrency limit, because its slots have
// to be given back: NewSlots does that.
func (f *Fleet) NewLimiter(c limiter.Config) (*Limiter, error) {
	c.Cluster = f
	l, err := limiter.New(c)
	if err != nil {
		return nil, err
	}
	if c.Limit.Window == bucket.Concurrency {
		return nil, fmt.Errorf("%w: %q has slots, which have to be given back: use Fleet.Slots(%q).Run, or NewSlots", limiter.ErrConfig, c.Limit, c.Limit)
	}
	return &Limiter{limiter: l, queues: c.Limit.Queue > 0}, nil
}

// Allow takes one token of key, and reports whether there was one. If the holder of the key is silent, the limit's
// OnLost rule may admit the request. Otherwise Allow waits for the holder or its successor, until ctx's deadline or by default
// for some seconds. After that, or if ctx has ended, the answer is false: Take shows whether it is Undecided.
// If the limit has a queue, Allow returns when it is the caller's turn.
//
// If a key is used often and its limit is bucket.Limit.Lendable, nodes borrow tokens. Allow may then return false
// although tokens are left, but never while more are left than the limit refills in a second.
func (l *Limiter) Allow(ctx context.Context, key string) bool {
	d := l.Take(ctx, key, 1)
	if l.queues && d.Delay > 0 {
		return sleep(ctx, d.Delay) == nil
	}
	return d.Allowed
}

// Take takes n tokens of key or none of them. It returns the whole decision, with the remaining tokens and the time
// to wait. It takes nothing if n is 0, and does not wait for the Delay of a limit with a queue. If ctx has ended or n
// is negative, it returns the zero Decision, which denies.
func (l *Limiter) Take(ctx context.Context, key string, n int64) bucket.Decision {
	d, err := l.limiter.AllowN(ctx, keyOf(key), n)
	if err != nil {
		return bucket.Decision{}
	}
	return d
}

// Wait takes one token of key as soon as there is one, and returns nil when the caller may proceed. If ctx ends
// before that, it returns at once with an error that wraps cluster.ErrTooLate. Other errors are those of
// limiter.Limiter.Wait.
func (l *Limiter) Wait(ctx context.Context, key string) error {
	_, err := l.limiter.Wait(ctx, keyOf(key), 1)
	return err
}

// longestKey is the length in bytes up to which a key is not hashed. There is room for a prefix.
const longestKey = 256

// keyOf returns the key of key's bucket.
func keyOf(key string) string {
	if key != "" && len(key) <= longestKey && utf8.ValidString(key) {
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
