package limiter

import (
	"context"
	"crypto/rand"
	"fmt"

	"github.com/noriahq/noria/bucket"
)

// A Reservation holds tokens for a call of unknown cost, or a concurrency slot. It is safe for
// concurrent use.
type Reservation struct {
	// Decision is Reserve's result. A denial needs no settlement.
	Decision bucket.Decision

	limiter *Limiter
	key, id string
}

// Reserve holds n tokens for Config.Keep, unless its Decision is a denial. Call Settle or Cancel
// within that time. Expired tokens count as spent, though both still work for store.SettleGrace.
// An expired concurrency slot is freed. The limit must not have a queue.
func (l *Limiter) Reserve(ctx context.Context, key string, n int64) (*Reservation, error) {
	return l.ReserveOnce(ctx, key, rand.Text(), n)
}

// ReserveOnce is an idempotent Reserve. While the reservation exists, requests with the same id (1
// to bucket.MaxID bytes) only renew it for Config.Keep. With bucket.Sync, reservations survive a
// failover.
func (l *Limiter) ReserveOnce(ctx context.Context, key, id string, n int64) (*Reservation, error) {
	r := l.request(key, n)
	r.ID, r.Reserve = id, l.config.Keep
	d, err := l.check(ctx, r)
	if err != nil {
		return nil, err
	}
	return &Reservation{Decision: d, limiter: l, key: r.Key, id: r.ID}, nil
}

// Cancel refunds all reserved tokens, like Settle with cost 0. It is idempotent; retry it after an
// error. It does nothing after a denial.
func (r *Reservation) Cancel(ctx context.Context) error {
	_, err := r.Settle(ctx, 0)
	return err
}

// Settle reports the actual cost in tokens, refunding a surplus or charging a shortfall, even
// beyond the bucket's balance. Later calls return the first result, so errors of Cluster.Settle may
// be retried. The error wraps ErrGone if the reservation is gone.
func (r *Reservation) Settle(ctx context.Context, cost int64) (bucket.Settled, error) {
	return r.settle(ctx, bucket.Settlement{Key: r.key, ID: r.id, Cost: cost})
}

// Renew extends the reservation to Config.Keep from this moment. Errors are those of Settle.
func (r *Reservation) Renew(ctx context.Context) error {
	_, err := r.settle(ctx, bucket.Settlement{Key: r.key, ID: r.id, Renew: r.limiter.config.Keep})
	return err
}

func (r *Reservation) settle(ctx context.Context, s bucket.Settlement) (bucket.Settled, error) {
	if !r.Decision.Allowed {
		return bucket.Settled{}, nil
	}
	results, err := r.limiter.config.Cluster.Settle(ctx, s)
	switch {
	case err != nil:
		return bucket.Settled{}, err
	case len(results) != 1:
		return bucket.Settled{}, fmt.Errorf("the cluster returned %d results for one settlement", len(results))
	case !results[0].Known:
		return results[0], fmt.Errorf("%w: key %q", ErrGone, r.key)
	}
	return results[0], nil
}
