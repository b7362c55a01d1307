package noria

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/problem"
)

// A hook is a function from OnDecision or OnDryRun.
type hook struct {
	call       func(key string, limit bucket.Limit, d bucket.Decision, took time.Duration)
	isOfDryRun bool
}

// OnDecision registers a hook for every decision that takes or denies tokens through this Fleet,
// including its Limiters. Hooks run synchronously in registration order, and concurrently across
// requests. Errors are not reported, and a denied multi-limit request reports only the denying
// limits. Without hooks there is no overhead.
//
// The denials of a dry run that LimitName knows, such as a Rule's, go only to OnDryRun. Those of
// a policy's shadow limit go to both.
func (f *Fleet) OnDecision(call func(key string, limit Limit, d Decision, took time.Duration)) {
	f.addHook(hook{call: call})
}

// OnDryRun is OnDecision for the requests that a dry run or a shadow limit would have rejected.
// LimitName returns the name of the rule.
func (f *Fleet) OnDryRun(call func(key string, limit Limit, d Decision, took time.Duration)) {
	f.addHook(hook{call: call, isOfDryRun: true})
}

func (f *Fleet) addHook(h hook) {
	for {
		old := f.hooks.Load()
		var hooks []hook
		if old != nil {
			hooks = *old
		}
		hooks = append(slices.Clip(hooks), h)
		if f.hooks.CompareAndSwap(old, &hooks) {
			return
		}
	}
}

func (f *Fleet) callHooks(ctx context.Context, hooks []hook, r *bucket.Request, d *bucket.Decision, took time.Duration) {
	isShadow := !d.Allowed && problem.IsShadow(ctx)
	toDryRun := isShadow && !d.Undecided
	toDecision := !isShadow || f.LimitName(r.Key) == "" // metrics count a named one through OnDryRun
	for _, h := range hooks {
		if h.isOfDryRun && toDryRun || !h.isOfDryRun && toDecision {
			h.call(r.Key, r.Limit, *d, took)
		}
	}
}

// Check takes r's cost or denies r, like cluster.Node.Check.
//
// While the node is not running, this process decides by the fallback rule r.OnLost, using local
// buckets for Share and PerProcess. These start full, and on joining, the higher consumption of each
// key wins. After a ready node closes or fails, those for Share start empty, and refill at its last
// share of the rate. A quota has no local bucket under Share, and is Undecided.
func (f *Fleet) Check(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	f.limitConflicts.Observe(&r)
	hooks := f.hooks.Load()
	if hooks == nil || r.Cost == 0 {
		return f.check(ctx, r)
	}
	began := time.Now()
	d, err := f.check(ctx, r)
	if err == nil {
		f.callHooks(ctx, *hooks, &r, &d, time.Since(began))
	}
	return d, err
}

func (f *Fleet) check(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	if n := f.serving(); n != nil {
		d, err := n.Check(ctx, forNode(r))
		if err == nil && d.Degraded && r.OnLost == PerProcess {
			var ds bucket.Decisions
			if ds, err = (perProcessCheck{n, &f.local, []bucket.Request{r}}).resolve(ctx, bucket.Decisions{d}); err == nil {
				d = ds[0]
			}
		}
		if err == nil && f.canceled.Load() == nil || f.isFinal([]bucket.Request{r}, bucket.Decisions{d}, err) {
			return d, err
		}
	}
	return f.local.check(r)
}

// CheckLeft is Check with a cost of 0 that waits for a late holder, like cluster.Node.CheckLeft.
// It falls back as Check does. The Node of a local bucket's decision is "local".
func (f *Fleet) CheckLeft(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	r.Cost = 0
	if n := f.serving(); n != nil && r.OnLost != PerProcess {
		if d, err := n.CheckLeft(ctx, r); f.isFinal([]bucket.Request{r}, bucket.Decisions{d}, err) {
			return d, err
		}
	}
	d, err := f.check(ctx, r)
	if err == nil && d.Node == "" && isLocal(&r) {
		d.Node = "local" // callers ignore the level of a decision without a node
	}
	return d, err
}

func (f *Fleet) checkAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error) {
	if n := f.serving(); n != nil {
		if ds, err := checkAllAt(ctx, n, &f.local, rs); f.isFinal(rs, ds, err) {
			return ds, err
		}
	}
	return f.local.checkAll(rs)
}

// serving returns the node, which may have ended, or nil to use the local buckets.
func (f *Fleet) serving() *cluster.Node {
	if c := f.canceled.Load(); c != nil && !f.isClosed.Load() {
		c.logUse()
		if c.isIsolated.Load() {
			return nil
		}
	}
	if !f.wasReady.Load() {
		return nil
	}
	return f.run.node
}

// isFinal reports whether to use the node's response rather than the local buckets.
func (f *Fleet) isFinal(rs []bucket.Request, ds bucket.Decisions, err error) bool {
	c := f.canceled.Load()
	isCanceled := c != nil && !f.isClosed.Load()
	if errors.Is(err, cluster.ErrNotReady) {
		f.keepShare()
		if !isCanceled {
			f.local.emptyAt(f.run.endTime)
		}
		return false
	}
	if err != nil || !isCanceled {
		return true
	}
	f.keepShare()
	f.local.mirror(rs, ds)
	return c.accepts(ds)
}

// CheckAll takes all costs or none, like cluster.Node.CheckAll. It falls back as Check does.
func (f *Fleet) CheckAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error) {
	f.limitConflicts.ObserveAll(rs)
	return f.checkAllWithHooks(ctx, rs)
}

func (f *Fleet) checkAllWithHooks(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error) {
	hooks := f.hooks.Load()
	if hooks == nil {
		return f.checkAll(ctx, rs)
	}
	began := time.Now()
	ds, err := f.checkAll(ctx, rs)
	took, denied := time.Since(began), ds.DeniedBy() >= 0
	for i := range min(len(rs), len(ds)) {
		if rs[i].Cost == 0 || denied && ds[i].Allowed {
			continue
		}
		f.callHooks(ctx, *hooks, &rs[i], &ds[i], took)
	}
	return ds, err
}

// Settle settles reservations, including local ones, like cluster.Node.Settle. For others, the
// error wraps cluster.ErrNotReady while the node is not running.
func (f *Fleet) Settle(ctx context.Context, s ...bucket.Settlement) ([]bucket.Settled, error) {
	if n := f.serving(); n != nil {
		settled, err := n.Settle(ctx, s...)
		if err == nil && f.local.isUsed.Load() {
			_, err = f.local.settle(s, settled)
		} else if f.local.isUsed.Load() { // an outage must not keep the local slots
			_, _ = f.local.settle(s, make([]bucket.Settled, len(s)))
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

// Charge deducts a cost that was already incurred, like cluster.Node.Charge. While the node is not
// running, it charges the local bucket that Check uses. It calls no hooks.
func (f *Fleet) Charge(ctx context.Context, r bucket.Request) error {
	if n := f.serving(); n != nil {
		err := n.Charge(ctx, forNode(r))
		if err == nil && r.OnLost == PerProcess && f.local.isUsed.Load() { // the local buckets also decide without a quorum
			f.local.charge(&r)
		}
		if !errors.Is(err, cluster.ErrNotReady) || f.isFinal(nil, nil, err) {
			return err
		}
	}
	return f.local.overdraw(r)
}

// overdraw is cluster.Node.Charge for the local buckets.
func (l *localLimiter) overdraw(r bucket.Request) error {
	if r.OnLost == bucket.Share {
		r.ColdStart = bucket.Empty // as in checkAll
	}
	toShare(&r, l.shareCount.Load())
	if r.Reserve > 0 {
		return l.store().Charge(l.now(), partitionOf(r.Key), &r)
	}
	return l.store().Overdraw(l.now(), partitionOf(r.Key), &r)
}

// GiveBack refunds r's cost, like cluster.Node.GiveBack. Middleware calls it for unserved requests.
// It falls back as Reset does.
func (f *Fleet) GiveBack(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	if n := f.serving(); n != nil {
		if f.local.isUsed.Load() {
			_, _ = f.local.refund(r) // the node returns the same errors
		}
		return n.GiveBack(ctx, forNode(r))
	}
	return f.local.refund(r)
}

// Reset refills key's bucket, or the local one during fallback. After a ready node closes or fails,
// the error wraps cluster.ErrNotReady.
func (f *Fleet) Reset(ctx context.Context, key string) error {
	if n := f.serving(); n != nil {
		if f.local.isUsed.Load() {
			_ = f.local.reset(key) // the node returns the same errors
		}
		return n.Reset(ctx, key)
	}
	return f.local.reset(key)
}

// Block denies all requests for r's key for d, like cluster.Node.Block. It falls back as Reset
// does, and then affects only Share and PerProcess requests. On joining, the remainder applies
// cluster-wide.
func (f *Fleet) Block(ctx context.Context, r bucket.Request, d time.Duration) error {
	if n := f.serving(); n != nil {
		if f.canceled.Load() != nil {
			_ = f.local.block(r, d) // the node returns the same errors
		}
		return n.Block(ctx, r, d)
	}
	return f.local.block(r, d)
}
