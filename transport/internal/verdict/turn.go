package verdict

import (
	"context"
	"net/http"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/internal/problem"
)

// A Queue bounds the requests that wait for their turn.
type Queue interface {
	// Enter reports whether a request may wait for delay. If so, the request calls Leave after its wait.
	Enter(delay time.Duration) bool
	Leave()
}

// A Returner returns tokens to buckets. *cluster.Node is one.
type Returner interface {
	GiveBack(ctx context.Context, r bucket.Request) (bucket.Decision, error)
}

// giveBackWait is the timeout for returning the tokens of one request.
const giveBackWait = 500 * time.Millisecond

// AwaitTurn blocks until the turn of a request that Check has allowed, and returns nil. It returns a refusal if the wait would be
// longer than maxHold, v.Queue or ctx's deadline allow, or if ctx ends. The request's tokens are returned then.
func (v *Verdict) AwaitTurn(ctx context.Context, c Checker, maxHold time.Duration) *problem.Problem {
	var refusal *problem.Problem
	if v.Delay > 0 {
		refusal = v.wait(ctx, maxHold)
	}
	by := -1
	if refusal != nil {
		if v.GiveBack(ctx, c); refusal.Status != problem.ClientGone {
			by = v.slowest()
		}
	}
	v.Record(refusal, by)
	return refusal
}

// wait is AwaitTurn without the return of tokens.
func (v *Verdict) wait(ctx context.Context, maxHold time.Duration) *problem.Problem {
	if end, ok := ctx.Deadline(); v.Delay > maxHold || ok && time.Until(end) < v.Delay {
		return queueFull(v.Delay)
	}
	if v.Queue != nil {
		if !v.Queue.Enter(v.Delay) {
			return queueFull(v.Delay)
		}
		defer v.Queue.Leave()
	}
	began := time.Now()
	defer func() { v.Queued = time.Since(began) }()
	select {
	case <-time.After(v.Delay):
		return nil
	case <-ctx.Done():
		return problem.Canceled()
	}
}

// queueFull returns the refusal of a request that would have to wait for too long, or that finds the queue full.
func queueFull(delay time.Duration) *problem.Problem {
	p := problem.New("queue-full", http.StatusTooManyRequests, "Too many requests wait",
		"too many requests wait for their turn; try again when Retry-After has passed")
	p.After, p.RetryAfterMS = delay, new(api.Milliseconds(delay))
	return p
}

// GiveBack returns the tokens of a request that is not served, if c is a Returner. It leaves out:
//
//   - limits with a queue, because later requests have their turns already;
//   - degraded decisions, because the holder may not have charged them;
//   - requests with an ID: a reservation is settled instead, and a repeated ID would be admitted without a charge.
func (v *Verdict) GiveBack(ctx context.Context, c Checker) {
	to, ok := c.(Returner)
	if !ok {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), giveBackWait)
	defer cancel()
	for i := range v.Limits {
		l := &v.Limits[i]
		if r := l.Request; l.Charged && !l.Degraded && r.ID == "" && r.Cost > 0 && r.Limit.Queue == 0 {
			_, _ = to.GiveBack(ctx, r) // if this fails the tokens stay charged
		}
	}
}
