package cluster

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/share"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/ring"
)

// A fallback decides on requests whose holder does not answer, by their OnLost rules.
type fallback struct {
	*asker
	shares   *share.Shares
	decided  atomic.Uint64     // counts all decisions, including those for other nodes
	outcomes telemetry.Counter // counts the same decisions by outcome
	charges  chan struct{}     // signaled when shares may have new charges for holders
}

const (
	// shareWait is how long a check of one limit may wait for this node's share to have a token. That is less than it has already
	// waited for the holder.
	shareWait = 20 * time.Millisecond

	// minLostRetry is the shortest RetryAfter of a denial that lasts until a holder answers again. The longest is share.MaxRetry.
	minLostRetry = time.Second
)

// decideNow decides on req, whose key is in p, without waiting.
func (f *fallback) decideNow(p ring.Partition, req *bucket.Request) bucket.Decision {
	d := f.applyRule(p, req)
	f.markDegraded(&d)
	return d
}

// errHolderBack is the error of decideSoon if the holder answers again, or has been replaced.
var errHolderBack = errors.New("the holder answers again")

// decideSoon is decideNow for a check that can wait for up to shareWait. A share is empty at the moment of the loss, and usually
// has a token a few milliseconds later. If a holder answers again by then, and the given deadline has not passed, decideSoon
// returns errHolderBack, so that the caller asks that holder.
func (f *fallback) decideSoon(ctx context.Context, p ring.Partition, req *bucket.Request, until bucket.Instant) (bucket.Decision, error) {
	d := f.applyRule(p, req)
	if !d.Allowed && req.OnLost == bucket.Share && d.RetryAfter <= shareWait && hasTime(ctx, 2*d.RetryAfter) && f.sleep(ctx, d.RetryAfter) == nil {
		if f.answersFor(p) && f.now() < until {
			return bucket.Decision{}, errHolderBack
		}
		d = f.applyRule(p, req)
	}
	f.markDegraded(&d)
	return d, nil
}

// hasTime reports whether ctx lasts for at least d.
func hasTime(ctx context.Context, d time.Duration) bool {
	end, ok := ctx.Deadline()
	return !ok || time.Until(end) > d
}

// applyRule decides on req by its OnLost rule.
func (f *fallback) applyRule(p ring.Partition, req *bucket.Request) bucket.Decision {
	now := f.now()
	lost := f.lostSince(now, p)
	d := bucket.Decision{Allowed: req.Cost == 0}
	switch req.OnLost {
	case bucket.Deny: // d is a denial already
	case bucket.Allow:
		d.Allowed = true
	case bucket.Share:
		d = f.takeShare(now, lost, p, req)
	}
	if !d.Allowed && d.RetryAfter == 0 {
		d.RetryAfter = retryAfterLoss(now.Sub(lost))
	}
	return d
}

// retryAfterLoss returns the RetryAfter of a denial that lasts until a holder answers again. The result is the duration of the
// loss so far, clamped to the range from minLostRetry to share.MaxRetry.
func retryAfterLoss(lasted time.Duration) time.Duration {
	return min(max(lasted, minLostRetry), share.MaxRetry)
}

// takeShare decides on req by this node's share of its bucket. The argument lost is the Instant since which the holder has not
// answered.
func (f *fallback) takeShare(now, lost bucket.Instant, p ring.Partition, req *bucket.Request) bucket.Decision {
	members := max(f.core.Counted(), 1)
	if share.IsRate(&req.Limit) {
		return f.shares.Take(now, lost, members, p, req)
	}
	left := int64(0)
	if f.outage.isHalved.Load() && !f.shares.KnowsWindow(req.Key) {
		left = f.lastKnownTokens(now, p, req)
	}
	return f.shares.TakeWindow(now, lost, members, left, p, req)
}

// markDegraded marks d as a decision of this node without the holder, and counts it.
func (f *fallback) markDegraded(d *bucket.Decision) {
	f.decided.Add(1)
	d.Degraded, d.Source, d.Node = true, bucket.FromDegraded, string(f.name)
	f.outcomes.Add(d.Allowed)
	signal(f.charges)
}
