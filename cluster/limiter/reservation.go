package limiter

import (
	"context"
	"crypto/rand"
	"fmt"

	"github.com/noriahq/noria/bucket"
)

// A Reservation has tokens that were taken in advance for a call whose cost is not known yet, or a slot of a concurrency limit.
// It is safe for concurrent use.
type Reservation struct {
	// Decision is the answer to Reserve. If it is not Allowed, there is nothing to settle.
	Decision bucket.Decision

	limiter *Limiter
	key, id string
}

// Reserve takes n tokens of key for Config.Keep. Within that time Settle reports the actual cost, or Cancel returns all
// tokens. When a reservation expires, its tokens count as spent, but Settle and Cancel still work for bucket.SettleGrace.
// An expired slot of a limit such as "concurrency 20" becomes free. The limit must not have a queue.
//
// If the request is refused, the Reservation's Decision is not Allowed.
func (l *Limiter) Reserve(ctx context.Context, key string, n int64) (*Reservation, error) {
	return l.ReserveOnce(ctx, key, rand.Text(), n)
}

// ReserveOnce is Reserve for a request that may be repeated, such as that of a buyer who got no answer. While the reservation
// exists, further requests with the same ID take nothing more. They extend the reservation to Config.Keep from that moment. With
// bucket.Sync, reservations survive the death of the node that holds key. id must have 1 to bucket.MaxID bytes.
func (l *Limiter) ReserveOnce(ctx context.Context, key, id string, n int64) (*Reservation, error) {
	r := l.request(key, n)
	r.ID, r.Reserve = id, l.config.Keep
	d, err := l.check(ctx, r)
	if err != nil {
		return nil, err
	}
	return &Reservation{Decision: d, limiter: l, key: r.Key, id: r.ID}, nil
}

// Cancel gives all reserved tokens back. It is the same as Settle with a cost of 0. It is safe to repeat, and the caller should
// repeat it after an error. If the reservation was refused, Cancel does nothing.
func (r *Reservation) Cancel(ctx context.Context) error {
	_, err := r.Settle(ctx, 0)
	return err
}

// Settle reports the actual cost of the call, in tokens. If the cost is less than was reserved, the rest is returned. If it is
// more, the difference is taken, even if the bucket does not have that many tokens. Only the first call counts; later calls return
// the same answer. The error wraps ErrGone if the reservation does not exist any more. If Cluster.Settle returned an error, the
// caller may try again.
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
	said, err := r.limiter.config.Cluster.Settle(ctx, s)
	switch {
	case err != nil:
		return bucket.Settled{}, err
	case len(said) != 1:
		return bucket.Settled{}, fmt.Errorf("the cluster returned %d results for one settlement", len(said))
	case !said[0].Known:
		return said[0], fmt.Errorf("%w: key %q", ErrGone, r.key)
	}
	return said[0], nil
}
