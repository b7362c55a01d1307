package gateway

import (
	"maps"
	"net/http"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/problem"
)

const (
	// Usage requests are limited per gateway, because each makes all members scan their keys.
	usageLimitPerCaller = "12/m burst 5"
	usageLimitTotal     = "5/s burst 10"
)

// A usageLimiter rate-limits usage requests. It is safe for concurrent use.
type usageLimiter struct {
	began               time.Time
	callerPlan, allPlan *bucket.Plan // the two limits, compiled

	mu      sync.Mutex
	all     bucket.Bucket                 // guarded by mu
	callers map[usageCaller]bucket.Bucket // guarded by mu; full buckets are evicted, so usageLimitTotal bounds the size
}

// A usageCaller identifies a caller. namesake distinguishes equal IDs from different credential sources.
type usageCaller struct {
	id       string
	namesake bool
}

func newUsageLimiter() (r *usageLimiter, err error) {
	r = &usageLimiter{began: time.Now(), callers: map[usageCaller]bucket.Bucket{}}
	if r.callerPlan, err = bucket.NewPlan(bucket.MustParseLimit(usageLimitPerCaller), r.began); err == nil {
		r.allPlan, err = bucket.NewPlan(bucket.MustParseLimit(usageLimitTotal), r.began)
	}
	return r, err
}

func (r *usageLimiter) admit(at time.Time, c *policy.Caller) *problem.Problem {
	r.mu.Lock()
	defer r.mu.Unlock()
	now, who := bucket.Instant(at.Sub(r.began)), usageCaller{c.ID, c.Namesake}
	own := r.callers[who]
	if d := own.Take(now, r.callerPlan, 1); !d.Allowed {
		return tooManyReads("Usage requests are limited to "+usageLimitPerCaller+" per caller", d.RetryAfter)
	}
	if d := r.all.Take(now, r.allPlan, 1); !d.Allowed {
		return tooManyReads("Usage requests are limited to "+usageLimitTotal+" across all callers of this gateway", d.RetryAfter)
	}
	maps.DeleteFunc(r.callers, func(_ usageCaller, b bucket.Bucket) bool { return b.Full(now, r.callerPlan) })
	r.callers[who] = own
	return nil
}

func tooManyReads(bound string, wait time.Duration) *problem.Problem {
	p := problem.New("denied", http.StatusTooManyRequests, "Too many requests", bound).RetryIn(wait)
	p.RetryAfterMS = new(problem.Milliseconds(wait))
	return p
}
