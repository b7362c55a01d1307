package rls

import (
	"context"
	"errors"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/problem"
)

// Sliding windows and bans reach this service through overrides. A holder is full if it has no room
// for another key or ban. An item is one descriptor of the request with its limit.

// decideDespiteFull is decide, except that a limit with a ban counts as exceeded if its holder is
// full. Envoy admits requests after an error, so a client could otherwise turn the limit off with
// invented keys.
func (q *evaluation) decideDespiteFull(ctx context.Context, l capability.Limiter) error {
	for {
		err := q.decide(ctx, l)
		p := problem.NoRoomForBan(err, true)
		if p == nil {
			return err
		}
		full := q.findFull(ctx, l, errors.Is(err, bucket.ErrBansFull))
		if full == nil {
			return err
		}
		full.fullReason = p.Detail
		for i := range q.items { // nothing was taken, so the other limits start over
			it := &q.items[i]
			it.cost, it.inferred, it.hasLevel, it.over = 0, false, false, it.fullReason != ""
			it.decision = (bucket.Decision{Allowed: true})
			if it.over {
				it.decision = bucket.Decision{RetryAfter: p.After, ResetAfter: p.After}
			}
		}
		if q.denied() {
			return nil
		}
	}
}

// findFull returns the item with a ban to which a bucket.ErrFull applies, or nil if there is none.
// If needsCost is true, it only considers items that were checked with a cost. The error names no
// key, so of several such items, all but the last are tried alone.
func (q *evaluation) findFull(ctx context.Context, l capability.Limiter, needsCost bool) (last *item) {
	for i := range q.items {
		it := &q.items[i]
		if it.kind < shadow || it.isRefund || it.over || !it.bucket.HasBan() || needsCost && it.cost == 0 {
			continue
		}
		if last != nil && last.probeFull(ctx, l) {
			break
		}
		last = it
	}
	return last
}

// probeFull reports whether a check of the item alone gets bucket.ErrFull. It refunds what it takes.
func (it *item) probeFull(ctx context.Context, l capability.Limiter) bool {
	r := it.request(it.cost)
	r.OnLost = bucket.Deny
	d, err := l.Check(ctx, r)
	if err == nil && d.Allowed && r.Cost > 0 {
		_, _ = l.GiveBack(context.WithoutCancel(ctx), r) // returning its error would admit the request
	}
	return errors.Is(err, bucket.ErrFull)
}

// confirmDenials repeats, with their cost, the denials that were inferred from a check without one.
// Only a denial at the holder begins a ban, and only the holder knows when a sliding window has
// room for several tokens.
func (q *evaluation) confirmDenials(ctx context.Context, l capability.Limiter) error {
	for i := range q.items {
		it := &q.items[i]
		needsHolder := it.bucket.HasBan() || it.bucket.Window == bucket.Sliding && it.hits > 1
		if !it.inferred || !needsHolder || it.decision.Degraded || q.served {
			continue
		}
		r := it.request(it.need())
		r.OnLost = bucket.Deny
		switch d, err := l.Check(ctx, r); {
		case errors.Is(err, bucket.ErrFull): // the inferred denial stands, without a ban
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

// mustNotBan reports whether the cost of the item at the given index is left to chargeLate. Its
// request was served, so it is no rejection, but a check that denied the cost would begin a ban.
func (q *evaluation) mustNotBan(at int) bool {
	return q.served && q.items[at].bucket.HasBan()
}
