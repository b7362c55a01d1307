package middleware

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/schedule"
)

// The methods of *cluster.Node that a Checker may have besides CheckAll.
type (
	singleChecker interface {
		Check(ctx context.Context, r bucket.Request) (bucket.Decision, error)
	}
	charger interface {
		Charge(ctx context.Context, r bucket.Request) error
	}
	refunder interface {
		GiveBack(ctx context.Context, r bucket.Request) (bucket.Decision, error)
	}
	settler interface {
		Settle(ctx context.Context, s ...bucket.Settlement) ([]bucket.Settled, error)
	}
	member interface {
		Scheduler() *schedule.Service
		ExplainUnknown() string
	}
)

// An adapter makes a capability.Checker of a Checker that may lack methods, as *client.Client does.
type adapter struct {
	Checker
	singleChecker
	charger
	refunder
	member
}

// adapt detects the methods of c. If c is in front of a node, as *noria.Fleet is, that node supplies
// those that can neither admit a request nor lower its spend.
func adapt(c Checker, log *slog.Logger) *adapter {
	candidates := []any{c}
	if w, ok := c.(interface{ Node() *cluster.Node }); ok && w.Node() != nil {
		candidates = append(candidates, w.Node())
	}
	f := &fallback{checker: c, log: log}
	return &adapter{
		Checker:       c,
		singleChecker: firstOr[singleChecker](f, c),
		refunder:      firstOr[refunder](f, c),
		charger:       firstOr[charger](f, candidates...),
		member:        firstOr[member](f, candidates...),
	}
}

// firstOr returns the first of candidates that is a T, or else missing.
func firstOr[T any](missing T, candidates ...any) T {
	for _, c := range candidates {
		if found, ok := c.(T); ok {
			return found
		}
	}
	return missing
}

// A fallback has the methods that a Checker lacks. Each that loses something warns once.
type fallback struct {
	checker Checker
	log     *slog.Logger

	noCharge, noRefund, noScheduler sync.Once
}

func (f *fallback) Check(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	ds, err := f.checker.CheckAll(ctx, []bucket.Request{r})
	if err != nil {
		return bucket.Decision{}, err
	}
	if len(ds) != 1 {
		return bucket.Decision{}, fmt.Errorf("the limiter returned %d decisions for 1 request", len(ds))
	}
	return ds[0], nil
}

func (f *fallback) Charge(context.Context, bucket.Request) error {
	f.noCharge.Do(func() { f.warn("Charge", "costs that were already incurred are charged only within the limit") })
	return errors.ErrUnsupported
}

func (f *fallback) GiveBack(context.Context, bucket.Request) (bucket.Decision, error) {
	f.noRefund.Do(func() { f.warn("GiveBack", "unserved requests are not refunded") })
	return bucket.Decision{}, errors.ErrUnsupported
}

func (f *fallback) Scheduler() *schedule.Service {
	f.noScheduler.Do(func() { f.warn("Scheduler", "queued requests are ordered per process, not across the cluster") })
	return nil
}

func (*fallback) ExplainUnknown() string { return "" }

func (f *fallback) warn(method, effect string) {
	f.log.Warn("limiter lacks an operation", "limiter", fmt.Sprintf("%T", f.checker), "operation", method, "effect", effect,
		"help", "pass a *cluster.Node, or add its method to the limiter")
}
