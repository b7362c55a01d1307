package gateway

import (
	"math/rand/v2"
	"net/http"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/transport/gateway/internal/sleep"
)

// A call that waits for the reservations of others asks again after pauses that double.
const (
	returnWait      = 5 * time.Second // the longest wait, unless that of the route's queue is shorter
	firstReturnPoll = 40 * time.Millisecond
	lastReturnPoll  = 500 * time.Millisecond
)

// mayWait reports whether the route is strict, and only the reservations of running calls deny the request. A limit of concurrency in
// the policy refuses at once, as on other routes.
func (x *exchange) mayWait() bool {
	v, isDenied := x.verdict(), false
	if !x.site.options.Strict || v.Unknown != nil {
		return false
	}
	for i := range v.Applied {
		d, l := &v.Applied[i].Decision, &v.Limits[i]
		if d.Allowed {
			continue
		}
		if !d.MayReturn(l.Request.Cost) || !l.Unit.IsUsage() && !isAloneLimit(l) {
			return false
		}
		isDenied = true
	}
	return isDenied
}

// awaitReturns checks the limits of r again and again, while mayWait is true and for a short time. The request takes a place in the
// route's queue, which the caller frees. If there is none, the denial stands. The results are those of verdict.Verdict.Check.
func (x *exchange) awaitReturns(r *http.Request) (allowed bool, err error) {
	ctx, v, began := r.Context(), x.verdict(), time.Now()
	longest := min(returnWait, x.site.route.Queue.Wait)
	if !v.EnterQueue(longest) {
		return false, nil
	}
	for pause := firstReturnPoll; err == nil && x.mayWait() && x.waited < longest; pause = min(2*pause, lastReturnPoll) {
		sleep.For(ctx, min(pause/2+rand.N(pause/2), longest-x.waited)) //nolint:gosec // it only spreads the checks
		if x.waited = time.Since(began); ctx.Err() != nil {
			return false, nil //nolint:nilerr // the client is gone, so the denial stands
		}
		x.leaveLine(r)
		x.reserve() // with the same ID, a holder could repeat its answer
		allowed, err = v.CheckWithin(ctx, x.gateway.config.Limiter, bucket.Never)
	}
	return allowed, err
}
