package rls

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/transport/internal/capability"
	"github.com/noriahq/noria/transport/internal/degraded"
)

// decide takes the costs of all limits, or of none if the request is denied. In the common case it asks the limiter
// once. If some limits have a cost and others only need to have a token left, it first asks for the remaining tokens
// of all. If a limit is exceeded but does not deny, such as one with shadow_mode, it asks again without that limit.
func (q *evaluation) decide(ctx context.Context, l Limiter) error {
	asked, mixed := q.selectItems()
	if mixed || q.denied() || slices.ContainsFunc(asked, q.mustNotBan) {
		if err := q.peek(ctx, l, asked); err != nil || q.denied() {
			return err
		}
		asked = slices.DeleteFunc(asked, func(at int) bool { return q.items[at].over || q.items[at].hits == 0 || q.mustNotBan(at) })
	}
	return q.take(ctx, l, asked)
}

// selectItems marks the limits that can never allow their hits. It returns the indexes of the items whose buckets
// have to be asked. The result mixed reports whether some of these items have a cost and others have none.
func (q *evaluation) selectItems() (asked []int, mixed bool) {
	costs := 0
	for i := range q.items {
		it := &q.items[i]
		if it.kind < shadow || it.noRoom != "" {
			continue
		}
		if it.isImpossible() {
			it.over = true
			it.decision.RetryAfter = bucket.Never
		}
		if it.back || it.bucket == (bucket.Limit{}) {
			continue
		}
		asked = append(asked, i)
		if it.hits > 0 {
			costs++
		}
	}
	return asked, 0 < costs && costs < len(asked)
}

// peek reads the remaining tokens of the items at the given indexes, and takes nothing.
func (q *evaluation) peek(ctx context.Context, l Limiter, asked []int) error {
	if len(asked) == 0 {
		return nil
	}
	ds, err := q.ask(ctx, l, asked)
	if err != nil {
		return err
	}
	for i, at := range asked {
		q.items[at].record(ds[i], true)
	}
	return nil
}

// take takes the costs of the items at the given indexes, unless the request is denied.
func (q *evaluation) take(ctx context.Context, l Limiter, asked []int) error {
	for _, at := range asked {
		if it := &q.items[at]; !it.over {
			it.cost = int64(it.hits)
		}
	}
	for len(asked) > 0 {
		ds, err := q.ask(ctx, l, asked)
		if err != nil {
			return err
		}
		for i, at := range asked {
			q.items[at].over = q.items[at].over || !ds[i].Allowed
		}
		if ds.Allowed() || q.denied() {
			for i, at := range asked {
				q.items[at].record(ds[i], ds.Allowed())
			}
			return nil
		}
		rest := asked[:0]
		for i, at := range asked {
			if ds[i].Allowed {
				rest = append(rest, at)
				continue
			}
			q.items[at].record(ds[i], false)
		}
		asked = rest
	}
	return nil
}

// ask takes the costs of the items at the given indexes, all or none.
func (q *evaluation) ask(ctx context.Context, l Limiter, asked []int) (bucket.Decisions, error) {
	rs := make([]bucket.Request, len(asked))
	for i, at := range asked {
		it := &q.items[at]
		rs[i] = bucket.Request{Key: it.key, Limit: it.bucket, Cost: it.cost}
		if q.late && it.cost > 0 {
			it.id = bucket.NewCostID()
			rs[i].ID = it.id
		}
	}
	ds, err := checkAll(ctx, l, rs)
	if err != nil {
		return nil, err
	}
	return ds, q.awaitHolders(ctx, l, asked, ds)
}

// awaitHolders replaces the degraded decisions in ds that would deny an item without hits. An empty share does not show that the
// bucket is empty. The decisions are those on the items at the given indexes.
func (q *evaluation) awaitHolders(ctx context.Context, l Limiter, asked []int, ds bucket.Decisions) (err error) {
	patient, ok := l.(capability.LeftChecker)
	var last bucket.Decision
	for i, at := range asked {
		it, d := &q.items[at], &ds[i]
		if !ok || it.hits > 0 || !d.Allowed || !d.Degraded || d.Remaining > 0 {
			continue
		}
		if !last.Undecided { // otherwise the time has run out
			if last, err = patient.CheckLeft(ctx, bucket.Request{Key: it.key, Limit: it.bucket}); err != nil {
				return err
			}
		}
		*d = last
	}
	return nil
}

// checkAll takes the costs of rs, all or none.
func checkAll(ctx context.Context, l Limiter, rs []bucket.Request) (bucket.Decisions, error) {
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

// giveBack returns the hits of descriptors with is_negative_hits to their buckets. If the request is denied, it refunds
// nothing, because the client will send the hits again. If the costs were already incurred, it refunds them in any
// case.
func (q *evaluation) giveBack(ctx context.Context, l Limiter) (err error) {
	gives := q.late || !q.denied()
	for i := range q.items {
		it := &q.items[i]
		if it.kind < shadow || !it.back || it.bucket == (bucket.Limit{}) {
			continue
		}
		r := bucket.Request{Key: it.key, Limit: it.bucket}
		if gives && it.hits > 0 {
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
		it.answered = true
	}
	return nil
}

// record records d, the decision on the item. The argument all is true if every check of the same call was allowed. If
// not, nothing was taken.
func (it *item) record(d bucket.Decision, all bool) {
	was := it.over
	it.decision, it.answered = d, d.Node != ""
	it.charged = all && it.cost > 0
	switch {
	case (d.Undecided || d.Banned) && it.isImpossible():
		degraded.DenyForever(&it.decision)
	case !d.Allowed:
		it.over = true
	case was:
		degraded.DenyForever(&it.decision)
	case d.Degraded && it.hits > 0: // the check with the cost decides
	case it.cost < it.need() && it.answered && d.Remaining < it.need(): // the check had no cost
		it.over, it.inferred = true, true
		it.decision.Allowed, it.decision.RetryAfter = false, it.wait()
	}
}

// need returns how many tokens the bucket must have, which is one for a check without a cost. It must not be called
// if it.isImpossible().
func (it *item) need() int64 { return int64(max(it.hits, 1)) }

// wait returns the time until the bucket has it.need() tokens. For a window, it is the time until the window ends.
// For several tokens of a sliding window, it is an upper bound.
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
	return it.bucket.Refill(it.need()) // the holder cannot be reached, and this node's share of the bucket fills more slowly
}

// denied reports whether the request is denied: either a hard limit is exceeded, or all quotas are used up.
func (q *evaluation) denied() bool {
	hasQuota, hasRoom := false, false
	for i := range q.items {
		it := &q.items[i]
		if it.kind == hard && it.over {
			return true
		}
		if it.isQuota() {
			hasQuota, hasRoom = true, hasRoom || !it.refuses()
		}
	}
	return hasQuota && !hasRoom
}

// dropUndecided forgets the decisions that are undecided, so that their limits do not count as exceeded. It reports whether the
// request was denied only because of them.
func (q *evaluation) dropUndecided() bool {
	if !slices.ContainsFunc(q.items, func(it item) bool { return it.decision.Undecided }) {
		return false
	}
	wasDenied := q.denied()
	for i := range q.items {
		if it := &q.items[i]; it.decision.Undecided {
			it.over, it.answered, it.decision = false, false, bucket.Decision{Degraded: true}
		}
	}
	return wasDenied && !q.denied()
}
