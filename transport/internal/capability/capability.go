// Package capability resolves which operations a limiter has.
//
// The ports' Limiter interfaces are released and cannot gain methods. So each port's constructor
// passes its limiter to Of, which detects the other methods and supplies a fallback for each missing
// one. No other package asserts the type of a limiter. A fallback that loses something returns an
// error, or the port calls Limiter.Need, which logs a warning.
//
// A wrapper that lacks a method would turn a feature off, so wrappers assert at compile time that
// they implement Node or Counted.
package capability

import (
	"context"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/lease"
	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/internal/unchecked"
)

// A port is a protocol front end, such as HTTP, gRPC or Redis. A denial is TooLate if the request
// would have to queue for longer than its MaxDelay.

// Node has all methods of *cluster.Node that ports detect. That type documents them.
type Node interface {
	BatchChecker
	Blocker
	Charger
	LeftChecker
	Lender
	Looker
	Scheduler
	Drainer
	Explainer
	Refunder
	checker
	allChecker
	settler
	resetter
	statusReporter
}

var _ Node = (*cluster.Node)(nil)

// Counted has all methods that ports detect in the limiters of package metrics.
type Counted interface {
	Node
	Wrapper
	UncountedChecker
	unchecked.Counter
	OwnSettler
}

type checker interface {
	Check(ctx context.Context, r bucket.Request) (bucket.Decision, error)
}

type allChecker interface {
	CheckAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error)
}

type settler interface {
	Settle(ctx context.Context, s ...bucket.Settlement) ([]bucket.Settled, error)
}

type resetter interface {
	Reset(ctx context.Context, key string) error
}

type statusReporter interface{ Status() cluster.Status }

// A BatchChecker decides independent requests in one call.
type BatchChecker interface {
	CheckEach(ctx context.Context, checks []*cluster.SingleCheck)
}

// A Blocker denies all requests for a key for some time.
type Blocker interface {
	Block(ctx context.Context, r bucket.Request, d time.Duration) error
}

// A Charger takes tokens from buckets, even more than they have.
type Charger interface {
	Charge(ctx context.Context, r bucket.Request) error
}

// A Drainer takes as much of a cost as a bucket has.
type Drainer interface {
	Drain(ctx context.Context, r bucket.Request) (bucket.Decision, error)
}

// An Explainer says why the spend of some keys is unknown, or returns "".
type Explainer interface {
	ExplainUnknown() string
}

// A LeftChecker waits for a late holder before it reports that a bucket has no token left.
type LeftChecker interface {
	CheckLeft(ctx context.Context, r bucket.Request) (bucket.Decision, error)
}

// A Lender leases tokens to clients.
type Lender interface {
	Lend(ctx context.Context, borrower string, r lease.Renewal) (lease.Loan, error)
}

// A Looker reads the levels of buckets.
type Looker interface {
	Look(ctx context.Context, ask func(ring.Member) *cluster.Lookup) ([]cluster.Findings, error)
}

// A Refunder returns tokens to buckets.
type Refunder interface {
	GiveBack(ctx context.Context, r bucket.Request) (bucket.Decision, error)
}

// A Scheduler orders waiting calls across the cluster.
type Scheduler interface {
	Scheduler() *schedule.Service
}

// An OwnSettler does not count failed settlements as client errors.
type OwnSettler interface {
	SettleOwn(ctx context.Context, s ...bucket.Settlement) ([]bucket.Settled, error)
}

// An UncountedChecker can decide without counting the decision as a client's request.
type UncountedChecker interface {
	CheckUncounted(ctx context.Context, r bucket.Request) (bucket.Decision, error)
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

// A Wrapper is a limiter in front of a node, such as *noria.Fleet. Node returns nil if there is none.
type Wrapper interface {
	Node() *cluster.Node
}
