package middleware

import (
	"context"
	"errors"
	"net/http"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/limiter"
	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/internal/problem"
)

// A waiter delays a client's requests until the limits allow them.
type waiter struct {
	guard
	queues *limiter.Lines
}

func newWaiter(c Config) *waiter {
	return &waiter{Config: c, limiter: adapt(c.Checker, c.Log), queues: limiter.NewLines(c.MaxWaiting)}
}

// wait blocks until all of the request's limits, one per Met, allow it. Requests with the same
// limits and keys are served in FIFO order.
func (w *waiter) wait(ctx context.Context, applied []Met) error {
	if len(applied) == 0 {
		return nil
	}
	key, limit := applied[0].Request.Key, applied[0].Request.Limit
	if len(applied) > 1 {
		keys := make([]string, len(applied))
		for i := range applied {
			keys[i] = applied[i].Request.Key
		}
		key, limit = strings.Join(keys, "\xff"), bucket.Limit{} // no key has this byte
	}
	failOpen := w.FailOpen
	_, err := w.queues.Wait(ctx, key, applied[0].Request.Cost, limit, func(ctx context.Context) (bucket.Decision, error) {
		v := w.newVerdict(applied)
		defer w.release(v)
		v.Queue = nil // it bounds only the requests of servers
		allowed, err := v.CheckWithin(ctx, w.limiter, bucket.Never)
		if err != nil {
			failOpen = failOpen && problem.NoRoomForBan(err, v.HasBan()) == nil
			return bucket.Decision{}, err
		}
		w.log(ctx, v.Ignored)
		d := bucket.Decision{Allowed: allowed, Delay: v.Delay}
		if !allowed {
			rejection, by := v.Refusal()
			d.RetryAfter, d.TooLate = rejection.After, v.Applied[by].Decision.TooLate
		}
		return d, nil
	})
	if err != nil && failOpen && ctx.Err() == nil && isTemporary(err) && !errors.Is(err, cluster.ErrTooLate) {
		w.log(ctx, err)
		return nil
	}
	return err
}

// RoundTripper returns a transport that delays requests until limits allow them, in FIFO order per
// set of limits, then calls next (http.DefaultTransport if nil). A request that would wait past its
// deadline fails immediately with an error that wraps cluster.ErrTooLate. Constructor errors wrap
// ErrConfig.
//
// It ignores responses. To obey Retry-After across processes, use noria's Scheduler.RoundTripper.
func RoundTripper(c Config, next http.RoundTripper, limits HTTPLimits) (http.RoundTripper, error) {
	c, err := c.withDefaults(limits == nil)
	if err != nil {
		return nil, err
	}
	if next == nil {
		next = http.DefaultTransport
	}
	return &tripper{waiter: newWaiter(c), next: next, limits: limits}, nil
}

type tripper struct {
	*waiter
	next   http.RoundTripper
	limits HTTPLimits
}

// RoundTrip implements http.RoundTripper.
func (t *tripper) RoundTrip(r *http.Request) (*http.Response, error) {
	met, err := t.limits(r)
	if err == nil {
		err = t.checkReservations(met)
	}
	if err == nil {
		err = t.wait(r.Context(), met)
	}
	if err != nil {
		if r.Body != nil {
			r.Body.Close()
		}
		return nil, err
	}
	return t.next.RoundTrip(r)
}

// UnaryClient returns an interceptor that delays calls like RoundTripper. A call fails immediately
// with DEADLINE_EXCEEDED if it would wait past its deadline, or RESOURCE_EXHAUSTED if too many are
// waiting.
func UnaryClient(c Config, limits GRPCLimits) (grpc.UnaryClientInterceptor, error) {
	c, err := c.withDefaults(limits == nil)
	if err != nil {
		return nil, err
	}
	w := newWaiter(c)
	return func(ctx context.Context, method string, m, reply any, conn *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if err := w.waitCall(ctx, method, limits); err != nil {
			return err
		}
		return next(ctx, method, m, reply, conn, opts...)
	}, nil
}

// StreamClient is UnaryClient for streams. Each stream waits once, before it begins.
func StreamClient(c Config, limits GRPCLimits) (grpc.StreamClientInterceptor, error) {
	c, err := c.withDefaults(limits == nil)
	if err != nil {
		return nil, err
	}
	w := newWaiter(c)
	return func(ctx context.Context, what *grpc.StreamDesc, conn *grpc.ClientConn, method string, next grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
		if err := w.waitCall(ctx, method, limits); err != nil {
			return nil, err
		}
		return next(ctx, what, conn, method, opts...)
	}, nil
}

// waitCall is wait with gRPC status errors.
func (w *waiter) waitCall(ctx context.Context, method string, limits GRPCLimits) error {
	met, err := limits(ctx, method)
	if err == nil {
		err = w.checkReservations(met)
	}
	if err != nil {
		return w.limitsErrorStatus(ctx, err)
	}
	err = w.wait(ctx, met)
	if errors.Is(err, limiter.ErrCrowded) {
		return status.Error(codes.ResourceExhausted, err.Error())
	}
	return failure.GRPC(err)
}
