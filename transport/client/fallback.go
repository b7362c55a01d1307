package client

import (
	"context"
	"errors"
	"math/bits"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/transport"
)

// A fallback answers requests by their OnLost rules while no node answers.
type fallback struct {
	clients int         // 0 if unknown
	down    atomic.Bool // base is not zero

	mu     sync.Mutex
	base   time.Time         // time of Instant 0, when the first request got no answer; zero while nodes answer; guarded by mu
	shares map[string]*share // by key, since base; guarded by mu
}

// A share is the part of one bucket that this client may admit. It gets this client's part of the rate. It gets none
// of the tokens in the bucket, because the other clients may have taken them already.
type share struct {
	bucket.Bucket
	limit bucket.Limit
	plan  *bucket.Plan
}

const (
	fallbackRetry    = time.Second // RetryAfter if the wait is unknown
	maxFallbackRetry = time.Minute // a node may be back long before a share has a token
	maxShares        = 10_000      // once there are this many, requests with new keys are denied
)

func newFallback(clients int) *fallback { return &fallback{clients: clients} }

// isLost reports whether err means that the nodes cannot be reached, do not answer or are overloaded.
func isLost(err error) bool {
	return transport.IsOverloaded(err) || errors.Is(err, ErrLost) || errors.Is(err, context.DeadlineExceeded) ||
		isUnavailable(err) || status.Code(err) == codes.DeadlineExceeded
}

// isUnavailable reports whether another node, or the fallback, may decide after err. A holder without room for a ban has decided,
// and only its errors wrap bucket.ErrFull.
func isUnavailable(err error) bool {
	return status.Code(err) == codes.Unavailable && !errors.Is(err, bucket.ErrFull)
}

// onAnswer records that a node answers. It drops the shares, so new ones begin empty at the next outage.
func (a *fallback) onAnswer() {
	if !a.down.Load() {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.base, a.shares = time.Time{}, nil
	a.down.Store(false)
}

// decide answers rs, all or nothing, at the time now. It returns an error for a request that no node would accept. If
// the flag timedOut is set, a node may still have answered, so denials are Undecided.
func (a *fallback) decide(now time.Time, rs []bucket.Request, timedOut bool) (bucket.Decisions, error) {
	for i := range rs {
		if err := rs[i].Check(); err != nil {
			return nil, status.Error(codes.InvalidArgument, err.Error())
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.base.IsZero() {
		a.base, a.shares = now, map[string]*share{}
		a.down.Store(true)
	}
	at := max(bucket.Instant(now.Sub(a.base)), 0) // another caller may have set base to a slightly later time
	all := make(bucket.Decisions, len(rs))
	var before []undo
	for i := range rs {
		sh := a.share(at, &rs[i])
		if sh != nil {
			before = append(before, undo{sh, sh.Bucket})
		}
		all[i] = decideOne(at, sh, &rs[i])
		if d := &all[i]; timedOut && !d.Allowed {
			d.Undecided, d.Remaining, d.RetryAfter = true, 0, fallbackRetry
		}
	}
	if !all.Allowed() {
		for i := len(before) - 1; i >= 0; i-- { // a key may occur twice
			before[i].of.Bucket = before[i].was
		}
	}
	return all, nil
}

// An undo is a share with its bucket from before a request.
type undo struct {
	of  *share
	was bucket.Bucket
}

// decideOne answers r by its OnLost rule. For bucket.Share it takes from sh; if sh is nil it denies.
func decideOne(now bucket.Instant, sh *share, r *bucket.Request) bucket.Decision {
	d := bucket.Decision{Allowed: r.Cost == 0 || r.OnLost == bucket.Allow}
	if sh != nil {
		d = sh.Take(now, sh.plan, r.Cost)
	}
	d.Degraded, d.Source = true, bucket.FromDegraded
	if !d.Allowed && (d.RetryAfter == 0 || d.RetryAfter == bucket.Never) {
		d.RetryAfter = fallbackRetry
	}
	d.RetryAfter = min(d.RetryAfter, maxFallbackRetry)
	return d
}

// share returns this client's share of r's bucket. It returns nil if the limit cannot be shared: a quota is never
// refilled, a window cannot be divided, and only the holder knows a ban.
func (a *fallback) share(now bucket.Instant, r *bucket.Request) *share {
	if r.OnLost != bucket.Share || a.clients == 0 || r.Limit.Tokens == 0 || r.Limit.HasBan() {
		return nil
	}
	sh := a.shares[r.Key]
	if sh != nil && sh.limit == r.Limit {
		return sh
	}
	if sh == nil && len(a.shares) >= maxShares {
		return nil
	}
	part := r.Limit
	part.Queue = 0
	hi, per := bits.Mul64(uint64(part.Per), uint64(a.clients))
	if hi != 0 || per > 1<<62 {
		return nil
	}
	part.Per = time.Duration(per)
	plan, err := bucket.NewPlan(part, time.Time{})
	if err != nil {
		return nil // the numbers are too large for a plan
	}
	empty := bucket.Instant(0)
	if sh != nil { // tokens that the share gave under its earlier limit are not given again
		empty = now
	}
	sh = &share{limit: r.Limit, plan: plan}
	sh.Charge(empty, plan, part.Burst)
	a.shares[strings.Clone(r.Key)] = sh
	return sh
}
