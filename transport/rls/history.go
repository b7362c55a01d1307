package rls

import (
	"context"

	"github.com/noriahq/noria/bucket"
)

// Sliding windows and bans reach this service through overrides.

// confirmDenials repeats, with their cost, the denials that were inferred from a check without one. Only a denial at the holder
// begins a ban, and only the holder knows when a sliding window has room for several tokens.
func (q *evaluation) confirmDenials(ctx context.Context, l Limiter) error {
	for i := range q.items {
		it := &q.items[i]
		needsHolder := it.bucket.HasBan() || it.bucket.Window == bucket.Sliding && it.hits > 1
		if !it.inferred || !needsHolder || it.decision.Degraded || q.served {
			continue
		}
		r := bucket.Request{Key: it.key, Limit: it.bucket, Cost: it.need(), OnLost: bucket.Deny}
		switch d, err := l.Check(ctx, r); {
		case err != nil:
			return err
		case d.Degraded: // the inferred denial stands
		case d.Allowed: // tokens returned between the two checks
			if _, err := l.GiveBack(ctx, r); err != nil {
				return err
			}
		default:
			it.decision = d
		}
	}
	return nil
}

// mustNotBan reports whether the cost of the item at the given index is left to chargeLate. Its request was served, so it is
// no rejection, but a check that denied the cost would begin a ban.
func (q *evaluation) mustNotBan(at int) bool {
	return q.served && q.canCharge && q.items[at].bucket.HasBan()
}
