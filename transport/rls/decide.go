package rls

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/problem"
)

// An item is one descriptor of the request with its limit, and hits are Envoy's term for its cost.
// It is impossible if the limit can never allow that many, and undecided if its holder timed out. A
// quota here is a limit with quota_mode, which denies only if all of the request's quotas are
// exhausted.

// decide charges all limits, or none if the request is denied, usually in one call. It peeks first
// if only some limits have a cost. It retries without exceeded limits that do not deny, such as
// shadow limits.
func (q *evaluation) decide(ctx context.Context, l capability.Limiter) error {
	indexes, mixed := q.selectItems()
	if mixed || q.denied() || slices.ContainsFunc(indexes, q.mustNotBan) {
		if err := q.peek(ctx, l, indexes); err != nil || q.denied() {
			return err
		}
		indexes = slices.DeleteFunc(indexes, func(at int) bool { return q.items[at].over || q.items[at].hits == 0 || q.mustNotBan(at) })
	}
	return q.take(ctx, l, indexes)
}

// selectItems marks impossible items and returns the indexes of those to check. mixed reports
// whether only some have a cost.
func (q *evaluation) selectItems() (indexes []int, mixed bool) {
	costs := 0
	for i := range q.items {
		it := &q.items[i]
		if it.kind < shadow || it.fullReason != "" {
			continue
		}
		if it.isImpossible() {
			it.over = true
			it.decision.RetryAfter = bucket.Never
		}
		if it.isRefund || it.bucket == (bucket.Limit{}) {
			continue
		}
		indexes = append(indexes, i)
		if it.hits > 0 {
			costs++
		}
	}
	return indexes, 0 < costs && costs < len(indexes)
}

// peek reads the items' levels without charging.
func (q *evaluation) peek(ctx context.Context, l capability.Limiter, indexes []int) error {
	if len(indexes) == 0 {
		return nil
	}
	ds, err := q.check(ctx, l, indexes)
	if err != nil {
		return err
	}
	for i, at := range indexes {
		q.items[at].record(ds[i], true)
	}
	return nil
}

// take charges the items unless the request is denied.
func (q *evaluation) take(ctx context.Context, l capability.Limiter, indexes []int) error {
	for _, at := range indexes {
		if it := &q.items[at]; !it.over {
			it.cost = int64(it.hits)
		}
	}
	for len(indexes) > 0 {
		ds, err := q.check(ctx, l, indexes)
		if err != nil {
			return err
		}
		for i, at := range indexes {
			q.items[at].over = q.items[at].over || !ds[i].Allowed
		}
		if ds.Allowed() || q.denied() {
			for i, at := range indexes {
				q.items[at].record(ds[i], ds.Allowed())
			}
			return nil
		}
		rest := indexes[:0]
		for i, at := range indexes {
			if ds[i].Allowed {
				rest = append(rest, at)
				continue
			}
			q.items[at].record(ds[i], false)
		}
		indexes = rest
	}
	return nil
}

// request returns a request that is no more durable than envoyproxy/ratelimit's own, even under a
// quota or a ban.
func (it *item) request(cost int64) bucket.Request {
	return bucket.Request{Key: it.key, Limit: it.bucket, Cost: cost, Durability: bucket.Async, ColdStart: bucket.Full}
}

// check makes one atomic limiter call for the items.
func (q *evaluation) check(ctx context.Context, l capability.Limiter, indexes []int) (bucket.Decisions, error) {
	rs := make([]bucket.Request, len(indexes))
	for i, at := range indexes {
		it := &q.items[at]
		rs[i] = it.request(it.cost)
		if q.late && it.cost > 0 {
			it.id = store.NewCostID()
			rs[i].ID = it.id
		}
	}
	ds, err := checkAll(ctx, l, rs)
	if err != nil {
		return nil, err
	}
	return ds, q.awaitHolders(ctx, l, indexes, ds)
}

// awaitHolders rechecks degraded decisions that would deny a zero-hit item. An empty local share
// does not prove that the bucket is empty.
func (q *evaluation) awaitHolders(ctx context.Context, l capability.Limiter, indexes []int, ds bucket.Decisions) (err error) {
	var last bucket.Decision
	for i, at := range indexes {
		it, d := &q.items[at], &ds[i]
		if it.hits > 0 || !d.Allowed || !d.Degraded || d.Remaining > 0 {
			continue
		}
		if !last.Undecided { // otherwise the time has run out
			if last, err = l.CheckLeft(ctx, it.request(0)); err != nil {
				return err
			}
		}
		*d = last
	}
	return nil
}

func checkAll(ctx context.Context, l capability.Limiter, rs []bucket.Request) (bucket.Decisions, error) {
	if len(rs) == 1 {
		d, err := l.Check(ctx, rs[0])
		return bucket.Decisions{d}, err
	}
	ds, err := l.CheckAll(ctx, rs)
	if err == nil && len(ds) != len(rs) {
		err = fmt.Errorf("got %d decisions for %d checks", len(ds), len(rs))
	}
	return ds, err
}

// refund applies is_negative_hits. It skips denied requests, which the client will resend, unless
// the costs were already incurred.
func (q *evaluation) refund(ctx context.Context, l capability.Limiter) (err error) {
	refunds := q.late || !q.denied()
	for i := range q.items {
		it := &q.items[i]
		if it.kind < shadow || !it.isRefund || it.bucket == (bucket.Limit{}) {
			continue
		}
		r := it.request(0)
		if refunds && it.hits > 0 {
			r.Cost = int64(min(it.hits, uint64(max(it.bucket.Burst, bucket.MaxCost))))
			r.Served = it.bucket.Window == bucket.Sliding // the hits may be old, and refunding newer ones would free room early
			it.decision, err = l.GiveBack(ctx, r)
		} else {
			it.decision, err = l.Check(ctx, r)
		}
		if err != nil {
			return err
		}
		if d := &it.decision; d.Banned { // a refund is never denied
			d.Allowed, d.Banned = true, false
		}
		it.hasLevel = true
	}
	return nil
}

// record stores the item's decision. all reports whether the whole call was allowed, and so charged.
func (it *item) record(d bucket.Decision, all bool) {
	was := it.over
	it.decision, it.hasLevel = d, d.Node != ""
	it.charged = all && it.cost > 0
	switch {
	case (d.Undecided || d.Banned) && it.isImpossible():
		problem.DenyForever(&it.decision)
	case !d.Allowed:
		it.over = true
	case was:
		problem.DenyForever(&it.decision)
	case d.Degraded && it.hits > 0: // the check with the cost decides
	case it.cost < it.need() && it.hasLevel && d.Remaining < it.need(): // the check had no cost
		it.over, it.inferred = true, true
		it.decision.Allowed, it.decision.RetryAfter = false, it.wait()
	}
}

// need returns the required tokens, at least one. The item must not be impossible.
func (it *item) need() int64 { return int64(max(it.hits, 1)) }

// wait returns the time until need() tokens are available or the window ends. It is an upper bound
// for several tokens of a sliding window.
func (it *item) wait() time.Duration {
	reset, full := it.decision.ResetAfter, it.bucket.Refill(it.bucket.Burst-it.need())
	switch {
	case it.bucket.Window == bucket.Sliding && it.need() == 1:
		return it.decision.NextToken(&it.bucket)
	case it.bucket.Window != bucket.None || reset == bucket.Never:
		return reset
	case reset > full:
		return reset - full
	}
	return it.bucket.Refill(it.need()) // degraded: the local share refills more slowly
}

// denied reports whether a hard limit is exceeded or all quotas are exhausted.
func (q *evaluation) denied() bool {
	hasQuota, hasRoom := false, false
	for i := range q.items {
		it := &q.items[i]
		if it.kind == hard && it.over {
			return true
		}
		if it.isQuota() {
			hasQuota, hasRoom = true, hasRoom || !it.rejects()
		}
	}
	return hasQuota && !hasRoom
}

// dropUndecided clears undecided results so that they do not count as exceeded. It reports whether
// only they caused the denial.
func (q *evaluation) dropUndecided() bool {
	if !slices.ContainsFunc(q.items, func(it item) bool { return it.decision.Undecided }) {
		return false
	}
	wasDenied := q.denied()
	for i := range q.items {
		if it := &q.items[i]; it.decision.Undecided {
			it.over, it.hasLevel, it.decision = false, false, bucket.Decision{Degraded: true}
		}
	}
	return wasDenied && !q.denied()
}
