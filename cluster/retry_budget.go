package cluster

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/noriahq/noria/cluster/clock"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

const (
	// maxRedirects bounds the redirects between backoffs.
	maxRedirects = 2

	// A backoff lasts one to two steps, and a step is a quarter of the time waited so far, within
	// these bounds. So waiting requests do not starve the nodes that they wait for.
	minBackoffStep = 500 * time.Microsecond
	maxBackoffStep = 384 * time.Millisecond

	// A request is woken from its backoff when a holder may be back. It then counts as having waited
	// for wokenAge, so that the many woken together do not start from the shortest backoff.
	wokenAge = 20 * time.Millisecond

	// maxWakes is how often a request is woken. Holders change constantly during a rollout, and each
	// change would otherwise end every backoff.
	maxWakes = 4

	// maxWaiting is how many requests may wait for holders at one node. Others end immediately.
	maxWaiting = 1 << 15
)

// A retryBudget bounds how long one request waits for its holders, across all retries.
type retryBudget struct {
	softDeadline   bucket.Instant // until then, a slow or new holder is expected to respond
	deadline       bucket.Instant // when the request stops waiting
	waitsForSilent bool           // the request also waits for a silent holder

	since   bucket.Instant  // start of the budget, or the last wakeup
	woken   <-chan struct{} // from Waiters.Next, after the last backoff
	wakes   int
	tickets map[ring.Member]uint64 // each holder's last protocol.Response.Ticket
}

// newShortRetryBudget returns a budget for background work, which does not wait for a silent
// holder.
func (f *forwarder) newShortRetryBudget(ctx context.Context) retryBudget {
	budget := f.newRetryBudget(ctx, f.self.now())
	budget.shorten()
	return budget
}

// newRetryBudget returns a budget for a waiting caller: Config.HolderWait, or most of the time
// until ctx's deadline if that is shorter. The rest is left for the response.
func (f *forwarder) newRetryBudget(ctx context.Context, now bucket.Instant) retryBudget {
	wait := f.self.config.HolderWait
	if end, ok := ctx.Deadline(); ok {
		left := time.Until(end)
		wait = min(wait, left-left/8)
	}
	return retryBudget{
		since:          now,
		softDeadline:   now + bucket.Instant(min(wait, f.slowPeerWait())),
		deadline:       now + bucket.Instant(wait),
		waitsForSilent: true,
	}
}

func (b *retryBudget) shorten() { b.deadline, b.waitsForSilent = b.softDeadline, false }

func (b *retryBudget) extendSoftDeadline(end bucket.Instant) {
	b.softDeadline = min(max(b.softDeadline, end), b.deadline)
}

// slowPeerWait returns how long a peer request waits for a member that is slow but not
// silent.
func (f *forwarder) slowPeerWait() time.Duration { return max(f.self.config.PeerWait, timing.MoveWait) }

// setWaits sets q's timeouts: for a silent peer (Wait), a slow one (MaxWait), and overall (Timeout).
func (f *forwarder) setWaits(q *protocol.Request, now bucket.Instant, budget *retryBudget) {
	left := max(budget.deadline.Sub(now), 1)
	q.Wait, q.MaxWait = min(f.self.config.PeerWait, left), min(f.slowPeerWait(), left)
	if budget.waitsForSilent {
		q.Timeout = left
	}
}

// backOff waits before a retry, and reports whether the budget allows one. It returns early if a
// holder may be back, or if it receives from done, which may be nil.
func (f *forwarder) backOff(ctx context.Context, budget *retryBudget, done <-chan struct{}) (mayRetry, isDone bool) {
	now := f.self.now()
	if now >= budget.deadline || ctx.Err() != nil {
		return false, false
	}
	defer f.peers.Waiters().Count.Add(-1)
	if f.peers.Waiters().Count.Add(1) > maxWaiting {
		f.warnTooManyWaiters(now)
		return false, false
	}
	if budget.wakes == maxWakes {
		budget.woken = nil
	} else if budget.woken == nil {
		budget.woken = f.peers.Waiters().Next()
	}
	step := min(max(now.Sub(budget.since)/4, minBackoffStep), maxBackoffStep)
	step = max(step, f.peers.SlowRoundTrip()/4) // a holder's state changes no faster than its messages travel
	end := budget.deadline
	switch left := end.Sub(now); {
	case now < budget.softDeadline:
		end = budget.softDeadline
	case left > 2*f.self.config.PeerWait: // nothing is sent at the deadline, so leave time for another attempt
		end -= bucket.Instant(left / 2)
	}
	timer := time.NewTimer(min(step+rand.N(step), end.Sub(now)))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-done:
		budget.since, isDone = f.self.now(), true
	case <-budget.woken:
		budget.wakes++
		budget.since, budget.woken = max(budget.since, f.self.now()-bucket.Instant(wokenAge)), f.peers.Waiters().Next()
	case <-ctx.Done():
		return false, false
	}
	return true, isDone
}

// awaitHolder is backOff for an operation without OnLost. Without a quorum it gives up early.
func (f *forwarder) awaitHolder(ctx context.Context, budget *retryBudget) bool {
	if f.driver.Outage().IsCertain() {
		budget.shorten()
	}
	mayRetry, _ := f.backOff(ctx, budget, nil)
	return mayRetry && f.self.now() < budget.deadline
}

// backOffBriefly waits for one minimal backoff, or returns false if that would pass end.
func (f *forwarder) backOffBriefly(ctx context.Context, end bucket.Instant) bool {
	delay := minBackoffStep + rand.N(minBackoffStep)
	if f.self.now()+bucket.Instant(delay) >= end {
		return false
	}
	return clock.Sleep(ctx, delay) == nil
}

func (f *forwarder) warnTooManyWaiters(now bucket.Instant) {
	nextWarning := &f.peers.Waiters().NextWarning
	if next := nextWarning.Load(); int64(now) >= next && nextWarning.CompareAndSwap(next, int64(now)+int64(problemLogInterval)) {
		f.self.log.Warn("too many checks are waiting for holders; rejecting new ones as undecided", "max_waiting", maxWaiting)
	}
}
