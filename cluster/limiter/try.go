package limiter

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/cluster/clock"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/protocol"
)

const (
	defaultTryWait = 10 * time.Second

	// A key's first waiter polls with exponential backoff.
	firstTryPoll = 5 * time.Millisecond
	lastTryPoll  = 80 * time.Millisecond

	// busyRetry caps RetryAfter for denials due only to running attempts.
	busyRetry = time.Second

	settleTimeout = time.Second
	settleBackoff = time.Second
	settleRetries = 60
)

// attempts is the state of Try. Config.MaxWaiting bounds both fields.
type attempts struct {
	lines     *Lines       // apart from those of Wait, whose callers may sleep for hours
	unsettled atomic.Int64 // settlements that continue in the background
}

// Try calls attempt if key has a token, and charges the token only if attempt returns true or
// panics. It reserves the token first, so concurrent attempts cannot exceed the limit. The failure
// that spends the last token starts the limit's ban, if any. Concurrency limits and queues are
// unsupported.
//
// The Decision is Allowed exactly if attempt ran. While running attempts hold all remaining tokens,
// Try waits up to Config.TryWait, or until shortly before ctx's deadline, then denies with a
// RetryAfter of at most a second.
//
// The reservation is renewed while attempt runs, and settled even if ctx has ended. Settling times
// out after a second, then retries in the background for at least a minute. An unsettled attempt
// counts as a failure.
//
// Errors are those of Reserve. There is none once attempt has run.
func (l *Limiter) Try(ctx context.Context, key string, attempt func() (failed bool)) (bucket.Decision, error) {
	return l.TryOutcome(ctx, key, outcomeOf(attempt, bucket.NoOutcome))
}

// TryAndClear is Try, but success also clears the key's failures and ban history. It lifts no ban.
// Include the account in the key: an attacker could clear an address-only key by logging in to
// their own.
func (l *Limiter) TryAndClear(ctx context.Context, key string, attempt func() (failed bool)) (bucket.Decision, error) {
	return l.TryOutcome(ctx, key, outcomeOf(attempt, bucket.Cleared))
}

func outcomeOf(attempt func() (failed bool), success bucket.Outcome) func() bucket.Outcome {
	return func() bucket.Outcome {
		if attempt() {
			return bucket.Counted
		}
		return success
	}
}

// TryOutcome is Try for an attempt with three results. bucket.Counted is a failure, and
// bucket.Cleared a success as in TryAndClear. bucket.NoOutcome neither counts nor clears: it is for
// an attempt that could not be checked, such as during a database outage.
func (l *Limiter) TryOutcome(ctx context.Context, key string, attempt func() bucket.Outcome) (bucket.Decision, error) {
	if limit := l.config.Limit; limit.Window == bucket.Concurrency || limit.Queue > 0 {
		return bucket.Decision{},
			fmt.Errorf("%w: %q cannot count failures; use a limit such as %q", bucket.ErrLimit, limit, "sliding 5 per 15m")
	}
	r, err := l.awaitAttempt(ctx, key)
	if err != nil {
		return bucket.Decision{}, err
	}
	if !r.Decision.Allowed {
		return r.Decision, nil
	}
	final := bucket.Settlement{Key: r.key, ID: r.id, Cost: 1}
	if l.config.Limit.HasBan() { // other limits need no outcome
		final.Outcome = bucket.Counted
	}
	ctx = context.WithoutCancel(ctx)
	defer func() { l.settleAttempt(ctx, final, settleRetries) }()
	running, stop := context.WithCancel(ctx)
	defer stop()
	go r.keepRenewing(running)
	if outcome := attempt(); outcome == bucket.NoOutcome || outcome == bucket.Cleared {
		final.Cost, final.Outcome = 0, outcome
	}
	return r.Decision, nil
}

// isBusy reports whether d is a denial due only to running attempts.
func isBusy(d *bucket.Decision) bool { return !d.Banned && d.MayReturn(1) }

// awaitAttempt reserves a token, queueing while running attempts may refund one.
func (l *Limiter) awaitAttempt(ctx context.Context, key string) (r *Reservation, err error) {
	waiting, cancel := context.WithTimeout(ctx, min(l.config.TryWait, protocol.MaxDelay(ctx)))
	defer cancel()
	pause := firstTryPoll / 2
	// Use ctx, so that the wait's timeout cannot interrupt a check.
	_, unserved := l.attempts.lines.Wait(waiting, l.bucketKey(key), 0, bucket.Limit{}, func(context.Context) (bucket.Decision, error) {
		r, err = l.reserveAttempt(ctx, key)
		pause = min(2*pause, lastTryPoll)
		if err != nil {
			return bucket.Decision{}, err
		}
		return bucket.Decision{Allowed: !isBusy(&r.Decision), RetryAfter: pause}, nil // Allowed leaves the queue
	})
	if unserved == nil || err != nil {
		return r, err
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	// Timed out or queue full, possibly before any check.
	if r, err = l.reserveAttempt(ctx, key); err == nil && isBusy(&r.Decision) {
		r.Decision.RetryAfter = min(r.Decision.RetryAfter, busyRetry)
	}
	return r, err
}

// reserveAttempt reserves a token. After a timeout it cancels the reservation, which would count as
// a failure.
func (l *Limiter) reserveAttempt(ctx context.Context, key string) (*Reservation, error) {
	id := rand.Text()
	r, err := l.ReserveOnce(ctx, key, id, 1)
	if err != nil && (ctx.Err() != nil || errors.Is(err, context.DeadlineExceeded)) ||
		err == nil && r.Decision.Undecided && !r.Decision.Shed {
		l.settleLater(context.WithoutCancel(ctx), bucket.Settlement{Key: l.bucketKey(key), ID: id}, settleRetries)
	}
	return r, err
}

// settleAttempt sends s, retrying transient errors in the background.
func (l *Limiter) settleAttempt(ctx context.Context, s bucket.Settlement, repeats int) {
	sending, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	_, err := l.config.Cluster.Settle(sending, s)
	if err != nil && !errors.Is(err, protocol.ErrNotReady) && repeats > 0 {
		l.settleLater(ctx, s, repeats-1)
	}
}

// settleLater calls settleAttempt after a pause. It drops s if too many settlements are pending.
func (l *Limiter) settleLater(ctx context.Context, s bucket.Settlement, repeats int) {
	pending := &l.attempts.unsettled
	if pending.Add(1) > int64(l.config.MaxWaiting) {
		pending.Add(-1)
		return
	}
	time.AfterFunc(settleBackoff, func() {
		pending.Add(-1)
		l.settleAttempt(ctx, s, repeats)
	})
}

// keepRenewing renews r until ctx ends.
func (r *Reservation) keepRenewing(ctx context.Context) {
	for clock.Sleep(ctx, max(r.limiter.config.Keep/4, minRetry)) == nil {
		_ = r.Renew(ctx) // an expired reservation stays charged, and can still be settled
	}
}
