package capability

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/lease"
	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport"
)

// fallback has the operations that a limiter lacks.
type fallback struct{ l *Limiter }

func (f fallback) unsupported(operation string) error {
	return fmt.Errorf("%s %T: %w", operation, f.l.source, errors.ErrUnsupported)
}

// CheckEach decides checks sequentially.
func (f fallback) CheckEach(ctx context.Context, checks []*cluster.SingleCheck) {
	for _, c := range checks {
		began := time.Now()
		c.Decision, c.Err = f.l.Check(ctx, c.Request)
		c.Took = time.Since(began)
	}
}

// chargeLifetime is the lifetime of the reservation that fallback.Charge settles immediately.
const chargeLifetime = time.Minute

// Charge reserves one token and settles it at r's cost, because a settlement may overdraw a bucket,
// even through a remote client. It fails if the bucket is empty, and under a ban, which the denial
// could start. It ignores r.ID and r.Reserve.
func (f fallback) Charge(ctx context.Context, r bucket.Request) error {
	if !f.l.Has(Check|Settle) || r.Limit.HasBan() {
		return f.unsupported("charge")
	}
	s := bucket.Settlement{Key: r.Key, ID: rand.Text(), Cost: r.Cost}
	r.Cost, r.ID, r.Reserve, r.Served = 1, s.ID, chargeLifetime, false
	if _, err := f.l.Check(ctx, r); err != nil {
		return err
	}
	settled, err := f.l.SettleOwn(ctx, s) // even after a denial, because a late holder may have reserved
	if err == nil && (len(settled) != 1 || !settled[0].Known) {
		return f.unsupported("charge an empty or unreachable bucket through")
	}
	return err
}

func (f fallback) CheckLeft(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	return f.l.Check(ctx, r)
}

func (f fallback) CheckUncounted(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	return f.l.Check(ctx, r)
}

func (f fallback) SettleOwn(ctx context.Context, s ...bucket.Settlement) ([]bucket.Settled, error) {
	return f.l.Settle(ctx, s...)
}

func (f fallback) Drain(context.Context, bucket.Request) (bucket.Decision, error) {
	return bucket.Decision{}, f.unsupported("drain a bucket of")
}

func (f fallback) GiveBack(context.Context, bucket.Request) (bucket.Decision, error) {
	return bucket.Decision{}, f.unsupported("refund through")
}

func (f fallback) Look(context.Context, func(ring.Member) *cluster.Lookup) ([]cluster.Findings, error) {
	return nil, f.unsupported("look up buckets in")
}

func (fallback) Block(context.Context, bucket.Request, time.Duration) error {
	return fmt.Errorf("%w: this node cannot block keys", transport.ErrUnsupported)
}

func (fallback) Lend(context.Context, string, lease.Renewal) (lease.Loan, error) {
	return lease.Loan{}, fmt.Errorf("%w: this node does not lease tokens to clients", transport.ErrUnsupported)
}

func (fallback) Scheduler() *schedule.Service { return nil }

// CountUnchecked does nothing, because the limiter has no metrics. The client gets the error.
func (fallback) CountUnchecked(string, error) {}

// ExplainUnknown knows no reason.
func (fallback) ExplainUnknown() string { return "" }
