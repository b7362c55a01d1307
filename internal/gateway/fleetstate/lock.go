package fleetstate

import (
	"context"
	"time"

	"github.com/noriahq/noria/bucket"
)

// Lock acquires a one-slot concurrency limit per key, waiting until ctx ends. Call unlock even
// after an error; if it fails, the locks expire after lifetime. nextID must be unique in the
// cluster.
func Lock(ctx context.Context, l Limiter, nextID func() string, keys []string, lifetime time.Duration) (unlock func(), err error) {
	var held []bucket.Settlement
	var rs []bucket.Request
	for _, key := range keys {
		rs = append(rs, bucket.Request{
			Key: key + "lock", Limit: bucket.Limit{Burst: 1, Window: bucket.Concurrency}, Cost: 1, Reserve: lifetime, OnLost: bucket.Deny,
		})
	}
	useNewID := func() { // a holder would replay its denial
		id := nextID()
		held = held[:0]
		for i := range rs {
			rs[i].ID = id
			held = append(held, bucket.Settlement{Key: rs[i].Key, ID: id})
		}
	}
	useNewID()
	_, err = checkUntil(ctx, l, rs, func(ds bucket.Decisions) bool {
		if !ds.Allowed() {
			useNewID()
		}
		return ds.Allowed()
	})
	return func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		_, _ = l.Settle(ctx, held...)
	}, err
}
