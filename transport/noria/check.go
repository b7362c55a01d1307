package noria

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/transport/internal/capability"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// Ports detect these methods by type assertion.
var (
	_ capability.Wrapper = (*Fleet)(nil)
	_ capability.Blocker = (*Fleet)(nil)
	_ verdict.Returner   = (*Fleet)(nil)
)

// A hook is a function that is called with each decision.
type hook func(key string, limit bucket.Limit, d bucket.Decision, took time.Duration)

// OnDecision makes the Fleet call a function with each decision that took tokens of a key or denied them, and with
// its duration. It covers requests to this Fleet, its Limiters and everything else that uses it. The function is
// called before the caller gets the answer, so its duration delays the answer. It is called concurrently. A request
// that returns an error has no decision. If a request with several limits is denied, only the limits that denied are
// reported. Without OnDecision, requests have no extra cost. If several functions are registered, all are called in the
// order of registration.
func (f *Fleet) OnDecision(call func(key string, limit bucket.Limit, d bucket.Decision, took time.Duration)) {
	for {
		old := f.hooks.Load()
		var hooks []hook
		if old != nil {
			hooks = *old
		}
		hooks = append(slices.Clip(hooks), call)
		if f.hooks.CompareAndSwap(old, &hooks) {
			return
		}
	}
}

// Check takes r's cost from its bucket, or denies r, as cluster.Node.Check does. Before the node is ready and after it has ended,
// this process decides alone by r's OnLost rule. For bucket.Share it uses buckets of its own, which start full. When the node
// becomes ready, the larger debt of each key counts. After Close or a failure of a node that was ready, they start empty and refill
// at the limit's rate, so tokens that were spent before are not granted again.
func (f *Fleet) Check(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	f.turns.Observe(&r)
	hooks := f.hooks.Load()
	if hooks == nil || r.Cost == 0 {
		return f.check(ctx, r)
	}
	began := time.Now()
	d, err := f.check(ctx, r)
	if err == nil {
		took := time.Since(began)
		for _, call := range *hooks {
			call(r.Key, r.Limit, d, took)
		}
	}
	return d, err
}

func (f *Fleet) check(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	if n := f.serving(); n != nil {
		d, err := n.Check(ctx, r)
		if err == nil && f.canceled.Load() == nil || f.stands([]bucket.Request{r}, bucket.Decisions{d}, err) {
			return d, err
		}
	}
	return f.local.check(r)
}

func (f *Fleet) checkAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error) {
	if n := f.serving(); n != nil {
		if ds, err := n.CheckAll(ctx, rs); f.stands(rs, ds, err) {
			return ds, err
		}
	}
	return f.local.checkAll(rs)
}

// serving returns the node that gets requests, or nil if they go to the local buckets. The node may have ended.
func (f *Fleet) serving() *cluster.Node {
	if c := f.canceled.Load(); c != nil && !f.isClosed.Load() {
		c.logUse()
		if c.isCutOff.Load() {
			return nil
		}
	}
	if !f.wasReady.Load() {
		return nil
	}
	return f.run.node
}

// stands reports whether the node's response to rs is final. Otherwise the local buckets decide.
func (f *Fleet) stands(rs []bucket.Request, ds bucket.Decisions, err error) bool {
	c := f.canceled.Load()
	isCanceled := c != nil && !f.isClosed.Load()
	if errors.Is(err, cluster.ErrNotReady) {
		if !isCanceled {
			f.local.emptyAt(f.run.endTime)
		}
		return false
	}
	if err != nil || !isCanceled {
		return true
	}
	f.local.follow(rs, ds)
	return c.accepts(ds)
}

// CheckAll takes the costs of all of rs or of none, as cluster.Node.CheckAll does. Without a node it decides as Check does.
func (f *Fleet) CheckAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error) {
	f.turns.ObserveAll(rs)
	return f.checkAllWithHooks(ctx, rs)
}

func (f *Fleet) checkAllWithHooks(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error) {
	hooks := f.hooks.Load()
	if hooks == nil {
		return f.checkAll(ctx, rs)
	}
	began := time.Now()
	ds, err := f.checkAll(ctx, rs)
	took, refused := time.Since(began), ds.DeniedBy() >= 0
	for i := range min(len(rs), len(ds)) {
		if rs[i].Cost == 0 || refused && ds[i].Allowed {
			continue
		}
		for _, call := range *hooks {
			call(rs[i].Key, rs[i].Limit, ds[i], took)
		}
	}
	return ds, err
}

// Settle settles reservations, as cluster.Node.Settle does, including those that this process has made alone. For any other
// reservation, the error wraps cluster.ErrNotReady before the node is ready and after it has ended.
func (f *Fleet) Settle(ctx context.Context, s ...bucket.Settlement) ([]bucket.Settled, error) {
	if n := f.serving(); n != nil {
		settled, err := n.Settle(ctx, s...)
		if err == nil && f.local.isUsed.Load() {
			_, err = f.local.settle(s, settled)
		}
		if !errors.Is(err, cluster.ErrNotReady) {
			return settled, err
		}
	}
	settled := make([]bucket.Settled, len(s))
	areKnown, err := f.local.settle(s, settled)
	if err == nil && !areKnown {
		err = cluster.ErrNotReady
	}
	return settled, err
}

// GiveBack returns r's cost to its bucket, as cluster.Node.GiveBack does. Middleware calls it for requests that it does not serve.
// Without a node it works as Reset does.
func (f *Fleet) GiveBack(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	if n := f.serving(); n != nil {
		if f.local.isUsed.Load() {
			_, _ = f.local.giveBack(r) // the node returns the same errors
		}
		return n.GiveBack(ctx, r)
	}
	return f.local.giveBack(r)
}

// Reset makes the bucket named key full again. While this process decides alone, that is its own bucket. After Close or a failure
// of a node that was ready, the error wraps cluster.ErrNotReady.
func (f *Fleet) Reset(ctx context.Context, key string) error {
	if n := f.serving(); n != nil {
		if f.local.isUsed.Load() {
			_ = f.local.reset(key) // the node returns the same errors
		}
		return n.Reset(ctx, key)
	}
	return f.local.reset(key)
}

// Block denies all requests for r's key for d, as cluster.Node.Block does. Without a node it works as Reset does, and affects only
// requests with the rule bucket.Share. When the node becomes ready, the rest of the block applies to the cluster.
func (f *Fleet) Block(ctx context.Context, r bucket.Request, d time.Duration) error {
	if n := f.serving(); n != nil {
		if f.canceled.Load() != nil {
			_ = f.local.block(r, d) // the node returns the same errors
		}
		return n.Block(ctx, r, d)
	}
	return f.local.block(r, d)
}
