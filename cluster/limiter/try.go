package limiter

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/protocol"
)

const (
	defaultTryWait = 10 * time.Second

	// The first waiter for a key polls its holder, at intervals that double.
	firstTryPoll = 5 * time.Millisecond
	lastTryPoll  = 80 * time.Millisecond

	// busyRetry is the longest RetryAfter of a denial that is only due to running attempts.
	busyRetry = time.Second

	settleWait    = time.Second // for one settlement
	settlePause   = time.Second // before it is repeated
	settleRepeats = 60
)

// attempts is the state of Try. Config.MaxWaiting bounds both fields.
type attempts struct {
	lines     *Lines       // apart from those of Wait, whose callers may sleep for hours
	unsettled atomic.Int64 // settlements that continue in the background
}

// Try calls attempt if key has a token, and charges that token only if attempt returns true or panics. It reserves the token first,
// so concurrent attempts cannot exceed the limit. If the limit has a ban, the failure that spends the last token begins it. The
// limit must not be a concurrency limit or have a queue.
//
// The Decision is that of the reservation: attempt was called if and only if it is Allowed. While running attempts hold all
// remaining tokens, Try waits for up to Config.TryWait, or until shortly before ctx's deadline. It then denies with a RetryAfter
// of at most a second.
//
// Try renews the reservation while attempt runs, and settles it even if ctx has ended. It waits a second for a silent holder, and
// then retries in the background for at least a minute. An attempt that is never settled counts as a failure.
//
// Errors are those of Reserve. The only error after attempt was called wraps cluster.ErrOlderMembers: the reservation is settled,
// but an older node could not clear the key or begin its ban.
func (l *Limiter) Try(ctx context.Context, key string, attempt func() (failed bool)) (bucket.Decision, error) {
	return l.TryOutcome(ctx, key, outcomeOf(attempt, bucket.NoOutcome))
}

// TryAndClear is Try, except that a success also forgets the key's earlier failures and strikes. It lifts no ban. The key should
// name the account: with only an address, an attacker could clear it by logging in to an account of their own.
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

// TryOutcome is Try for an attempt with three results. bucket.Counted is a failure, and bucket.Cleared a success as in TryAndClear.
// bucket.NoOutcome neither counts nor clears: it is for an attempt that could not be checked, such as during a database outage.
func (l *Limiter) TryOutcome(ctx context.Context, key string, attempt func() bucket.Outcome) (_ bucket.Decision, err error) {
	if limit := l.config.Limit; limit.Window == bucket.Concurrency || limit.Queue > 0 {
		return bucket.Decision{}, fmt.Errorf("%w: %q cannot count failures; use a limit such as %q", bucket.ErrLimit, limit, "sliding 5 per 15m")
	}
	r, err := l.awaitAttempt(ctx, key)
	if err != nil {
		return bucket.Decision{}, err
	}
	if !r.Decision.Allowed {
		return r.Decision, nil
	}
	final := bucket.Settlement{Key: r.key, ID: r.id, Cost: 1}
	if l.config.Limit.HasBan() { // other limits need no outcome, so they work with older nodes
		final.Outcome = bucket.Counted
	}
	ctx = context.WithoutCancel(ctx)
	defer func() { err = l.settleAttempt(ctx, final, settleRepeats) }()
	running, stop := context.WithCancel(ctx)
	defer stop()
	go r.keepRenewing(running)
	if outcome := attempt(); outcome == bucket.NoOutcome || outcome == bucket.Cleared {
		final.Cost, final.Outcome = 0, outcome
	}
	return r.Decision, nil
}

// isBusy reports whether d denies an attempt only because of others that are still running.
func isBusy(d *bucket.Decision) bool { return !d.Banned && d.MayReturn(1) }

// awaitAttempt reserves a token of key, and waits in line while running attempts may return one.
func (l *Limiter) awaitAttempt(ctx context.Context, key string) (r *Reservation, err error) {
	waiting, cancel := context.WithTimeout(ctx, min(l.config.TryWait, protocol.MaxDelay(ctx)))
	defer cancel()
	pause := firstTryPoll / 2
	// The check uses ctx, so that the end of the wait does not interrupt it.
	_, unserved := l.attempts.lines.Wait(waiting, l.bucketKey(key), 0, bucket.Limit{}, func(context.Context) (bucket.Decision, error) {
		r, err = l.reserveAttempt(ctx, key)
		pause = min(2*pause, lastTryPoll)
		if err != nil {
			return bucket.Decision{}, err
		}
		return bucket.Decision{Allowed: !isBusy(&r.Decision), RetryAfter: pause}, nil // Allowed leaves the line
	})
	if unserved == nil || err != nil {
		return r, err
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	// The time is up or the line is full, and this caller may not have asked yet.
	if r, err = l.reserveAttempt(ctx, key); err == nil && isBusy(&r.Decision) {
		r.Decision.RetryAfter = min(r.Decision.RetryAfter, busyRetry)
	}
	return r, err
}

// reserveAttempt reserves a token of key. If it gives up on a late holder, it cancels the reservation, which would count as a failure.
func (l *Limiter) reserveAttempt(ctx context.Context, key string) (*Reservation, error) {
	id := rand.Text()
	r, err := l.ReserveOnce(ctx, key, id, 1)
	if err != nil && (ctx.Err() != nil || errors.Is(err, context.DeadlineExceeded)) || err == nil && r.Decision.Undecided && !r.Decision.Shed {
		l.settleLater(context.WithoutCancel(ctx), bucket.Settlement{Key: l.bucketKey(key), ID: id}, settleRepeats)
	}
	return r, err
}

// settleAttempt sends s. After an error that may pass, it repeats s in the background, at most the given number of times.
func (l *Limiter) settleAttempt(ctx context.Context, s bucket.Settlement, repeats int) error {
	sending, cancel := context.WithTimeout(ctx, settleWait)
	defer cancel()
	_, err := l.config.Cluster.Settle(sending, s)
	if errors.Is(err, protocol.ErrOlderMembers) {
		return err
	}
	if err != nil && !errors.Is(err, protocol.ErrNotReady) && repeats > 0 {
		l.settleLater(ctx, s, repeats-1)
	}
	return nil
}

// settleLater calls settleAttempt after a pause. It drops s if too many settlements are pending.
func (l *Limiter) settleLater(ctx context.Context, s bucket.Settlement, repeats int) {
	pending := &l.attempts.unsettled
	if pending.Add(1) > int64(l.config.MaxWaiting) {
		pending.Add(-1)
		return
	}
	time.AfterFunc(settlePause, func() {
		pending.Add(-1)
		_ = l.settleAttempt(ctx, s, repeats) // the caller of Try has returned
	})
}

// keepRenewing renews r until ctx ends.
func (r *Reservation) keepRenewing(ctx context.Context) {
	for sleep(ctx, max(r.limiter.config.Keep/4, minRetry)) == nil {
		_ = r.Renew(ctx) // an expired reservation stays charged, and can still be settled
	}
}
