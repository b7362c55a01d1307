// Package capability declares the interface through which ports decide requests. A port is a
// protocol front end, such as HTTP, gRPC or Redis.
package capability

import (
	"context"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/lease"
	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/ring"
)

// A Limiter is a *cluster.Node, which documents the methods, or a wrapper of one. It is safe for
// concurrent use.
type Limiter interface {
	Checker

	CheckEach(ctx context.Context, checks []*cluster.SingleCheck)
	CheckLeft(ctx context.Context, r bucket.Request) (bucket.Decision, error)
	Drain(ctx context.Context, r bucket.Request) (bucket.Decision, error)
	Settle(ctx context.Context, s ...bucket.Settlement) ([]bucket.Settled, error)
	Reset(ctx context.Context, key string) error
	Block(ctx context.Context, r bucket.Request, d time.Duration) error
	Lend(ctx context.Context, borrower string, r lease.Renewal) (lease.Loan, error)
	Lookup(ctx context.Context, lookupFor func(ring.Member) *cluster.Lookup) ([]cluster.LookupResult, error)
	Status() cluster.Status
}

var _ Limiter = (*cluster.Node)(nil)

// A Checker is the part of a Limiter that admits a request. Package middleware also provides it
// without a node. Charge may then return errors.ErrUnsupported, and Scheduler nil.
type Checker interface {
	Check(ctx context.Context, r bucket.Request) (bucket.Decision, error)
	CheckAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error)
	Charge(ctx context.Context, r bucket.Request) error
	GiveBack(ctx context.Context, r bucket.Request) (bucket.Decision, error)
	Scheduler() *schedule.Service
	ExplainUnknown() string
}

// Reason returns c.ExplainUnknown if d rejects a request because the state of a quota or ban is
// unknown, and otherwise "". c may be nil.
func Reason(c Checker, under *bucket.Limit, d *bucket.Decision) string {
	if d.Allowed || !d.Degraded || d.Shed || c == nil || !bucket.IsHard(under) {
		return ""
	}
	return c.ExplainUnknown()
}

// A Meter tells the metrics what a port's calls to its Limiter do not show. It is safe for
// concurrent use.
type Meter interface {
	Counter

	// CheckUncounted is Check, but does not count the decision as a client's request.
	CheckUncounted(ctx context.Context, r bucket.Request) (bucket.Decision, error)

	// SettleOwn is Settle, but does not count a failure as a client's error.
	SettleOwn(ctx context.Context, s ...bucket.Settlement) ([]bucket.Settled, error)
}

// MeterOr returns m, or if that is nil, a Meter for l that counts nothing.
func MeterOr(m Meter, l Limiter) Meter {
	if m == nil {
		return noMeter{l}
	}
	return m
}

type noMeter struct{ limiter Limiter }

func (noMeter) CountUnchecked(string, error) {}

func (m noMeter) CheckUncounted(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	return m.limiter.Check(ctx, r)
}

func (m noMeter) SettleOwn(ctx context.Context, s ...bucket.Settlement) ([]bucket.Settled, error) {
	return m.limiter.Settle(ctx, s...)
}

type queuingKey struct{}

// WithQueuing marks the checks of a request that waits and is checked again if it is only TooLate.
// Metrics do not count that as a denial.
func WithQueuing(ctx context.Context) context.Context {
	return context.WithValue(ctx, queuingKey{}, true)
}

type attemptWaitKey struct{}

// WithAttemptWait is WithQueuing for a request that is checked again if it only lacks tokens that others have reserved.
func WithAttemptWait(ctx context.Context) context.Context {
	return context.WithValue(ctx, attemptWaitKey{}, true)
}

// IsQueued reports whether d, the result of a check with ctx, only makes its request wait.
func IsQueued(ctx context.Context, d *bucket.Decision) bool {
	return d.TooLate && ctx.Value(queuingKey{}) != nil || d.MayReturn(1) && !d.Banned && ctx.Value(attemptWaitKey{}) != nil
}
