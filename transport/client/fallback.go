package client

import (
	"context"
	"errors"
	"math/bits"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/failure"
)

// A fallback decides while no node responds, by each request's OnLost rule: allow, deny, or enforce
// a share of the rate.
type fallback struct {
	clients int         // 0 if unknown
	down    atomic.Bool // base is not zero

	mu     sync.Mutex
	base   time.Time         // start of the outage (Instant 0), or zero; guarded by mu
	shares map[string]*share // by key, since base; guarded by mu
}

// A share is this client's fraction of a key's rate. It starts empty, because other clients may
// have drained the bucket.
type share struct {
	bucket.Bucket
	limit bucket.Limit
	plan  *bucket.Plan
}

const (
	fallbackRetry    = time.Second // RetryAfter if the wait is unknown
	maxFallbackRetry = time.Minute // a node may be back long before a share has a token
	maxShares        = 10_000      // further keys are denied
)

func newFallback(clients int) *fallback { return &fallback{clients: clients} }

// isLost reports whether nodes are unreachable, unresponsive or overloaded.
func isLost(err error) bool {
	return failure.IsOverloaded(err) || errors.Is(err, ErrLost) || errors.Is(err, context.DeadlineExceeded) ||
		isUnavailable(err) || status.Code(err) == codes.DeadlineExceeded
}

// isUnavailable reports whether another node, or the fallback, may decide after err. A holder
// without room for a ban has decided, and only its errors wrap bucket.ErrFull.
func isUnavailable(err error) bool {
	return status.Code(err) == codes.Unavailable && !errors.Is(err, bucket.ErrFull)
}

// onResponse ends the outage, so that shares restart empty at the next.
func (a *fallback) onResponse() {
	if !a.down.Load() {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.base, a.shares = time.Time{}, nil
	a.down.Store(false)
}

// decide validates and atomically decides rs. After a timeout, a node may still have decided, so
// denials are marked Undecided (outcome unknown).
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
		for _, b := range slices.Backward(before) { // a key may occur twice
			b.of.Bucket = b.was
		}
	}
	return all, nil
}

type undo struct {
	of  *share
	was bucket.Bucket
}

// decideOne applies r.OnLost. A nil sh denies bucket.Share requests.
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

// share returns r's share, or nil: quotas never refill, windows cannot be divided, and only the
// holder knows bans.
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
		return nil // the numbers are too large to compile the limit
	}
	empty := bucket.Instant(0)
	if sh != nil { // do not regrant tokens after a limit change
		empty = now
	}
	sh = &share{limit: r.Limit, plan: plan}
	sh.Charge(empty, plan, part.Burst)
	a.shares[strings.Clone(r.Key)] = sh
	return sh
}
