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
	"github.com/noriahq/noria/transport"
	"github.com/noriahq/noria/transport/internal/problem"
)

// A waiter delays a client's requests until the limits allow them.
type waiter struct {
	guard
	lines *limiter.Lines
}

func newWaiter(c Config) *waiter {
	return &waiter{guard: guard{Config: c}, lines: limiter.NewLines(c.MaxWaiting)}
}

// wait blocks until all the given limits allow the request. Requests with the same limits and keys are served in the
// order in which they came.
func (w *waiter) wait(ctx context.Context, met []Met) error {
	if len(met) == 0 {
		return nil
	}
	key, limit := met[0].Request.Key, met[0].Request.Limit
	if len(met) > 1 {
		keys := make([]string, len(met))
		for i := range met {
			keys[i] = met[i].Request.Key
		}
		key, limit = strings.Join(keys, "\xff"), bucket.Limit{} // no key has this byte
	}
	failOpen := w.FailOpen
	_, err := w.lines.Wait(ctx, key, met[0].Request.Cost, limit, func(ctx context.Context) (bucket.Decision, error) {
		v := w.newVerdict(met)
		defer w.release(v)
		v.Queue = nil // it bounds only the requests of servers
		allowed, err := v.CheckWithin(ctx, w.Checker, bucket.Never)
		if err != nil {
			failOpen = failOpen && problem.NoRoomForBan(err, v.HasBan()) == nil
			return bucket.Decision{}, err
		}
		w.log(ctx, v.Ignored)
		d := bucket.Decision{Allowed: allowed, Delay: v.Delay}
		if !allowed {
			refusal, by := v.Refusal()
			d.RetryAfter, d.TooLate = refusal.After, v.Applied[by].Decision.TooLate
		}
		return d, nil
	})
	if err != nil && failOpen && ctx.Err() == nil && isTemporary(err) && !errors.Is(err, cluster.ErrTooLate) {
		w.log(ctx, err)
		return nil
	}
	return err
}

// RoundTripper returns a transport for clients that delays requests until limits allow them, and then passes them to
// next. If next is nil, it uses http.DefaultTransport. Requests with the same limits are served in the order in which
// they came. If a request's context would end before its turn, the request fails at once with an error that wraps
// cluster.ErrTooLate. An error of RoundTripper itself wraps ErrConfig.
//
// It ignores responses. To obey Retry-After in all processes, use Scheduler.RoundTripper of package transport/noria.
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
		err = t.checkCounting(met)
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

// UnaryClient returns an interceptor that delays calls as RoundTripper delays requests. If the deadline is before the
// turn, a call ends at once with DEADLINE_EXCEEDED. If too many calls wait, it ends with RESOURCE_EXHAUSTED.
func UnaryClient(c Config, limits GRPCLimits) (grpc.UnaryClientInterceptor, error) {
	c, err := c.withDefaults(limits == nil)
	if err != nil {
		return nil, err
	}
	w := newWaiter(c)
	return func(ctx context.Context, method string, m, answer any, conn *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if err := w.waitCall(ctx, method, limits); err != nil {
			return err
		}
		return next(ctx, method, m, answer, conn, opts...)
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

// waitCall waits for the turn of a call. If the call cannot proceed, it returns the call's status.
func (w *waiter) waitCall(ctx context.Context, method string, limits GRPCLimits) error {
	met, err := limits(ctx, method)
	if err == nil {
		err = w.checkCounting(met)
	}
	if err != nil {
		return w.unmetCall(ctx, err)
	}
	err = w.wait(ctx, met)
	if errors.Is(err, limiter.ErrCrowded) {
		return status.Error(codes.ResourceExhausted, err.Error())
	}
	return transport.GRPC(err)
}
