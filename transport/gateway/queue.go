package gateway

import (
	"context"
	"net/http"
	"time"

	"github.com/noriahq/noria/bucket"
)

// waitInQueue holds the request in the queue for the given delay. It reports whether the request may be forwarded then. If
// not, it has answered the request.
func (x *exchange) waitInQueue(w http.ResponseWriter, r *http.Request, delay time.Duration) bool {
	q := x.site.route.Queue
	if delay > q.Wait {
		x.refuse(w, r, queueFull(delay))
		return false
	}
	select {
	case x.site.waiting <- struct{}{}:
	default:
		x.refuse(w, r, queueFull(delay))
		return false
	}
	defer func() { <-x.site.waiting }()
	timer := time.NewTimer(delay)
	defer timer.Stop()
	began := time.Now()
	defer func() { x.queued = time.Since(began) }()
	select {
	case <-timer.C:
		return true
	case <-r.Context().Done():
		w.WriteHeader(statusClientGone)
		return false
	}
}

// A tokenReturner returns tokens to buckets. *cluster.Node is one.
type tokenReturner interface {
	GiveBack(ctx context.Context, r bucket.Request) (bucket.Decision, error)
}

// giveBackWait is the timeout for returning the tokens of one request.
const giveBackWait = 500 * time.Millisecond

// returnTokens returns the tokens of a request that is not forwarded. It skips reservations, because they are settled
// instead. It also skips limits with a queue, because later requests have already been scheduled.
func (x *exchange) returnTokens(ctx context.Context) {
	to, ok := x.gateway.config.Limiter.(tokenReturner)
	if !ok {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), giveBackWait)
	defer cancel()
	for i := range x.limitRequests {
		if i < len(x.applied) && x.applied[i].Decision.Degraded {
			continue // the holder may not have charged it
		}
		if a := &x.limitRequests[i]; a.reservation == nil && a.req.Cost > 0 && a.req.Limit.Queue == 0 {
			_, _ = to.GiveBack(ctx, a.req) // if this fails the tokens stay charged
		}
	}
}
