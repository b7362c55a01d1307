package noria

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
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

// Check takes r's cost from its bucket, or denies r, as cluster.Node.Check does. If the node has ended, or was never
// ready, this process decides alone by r's OnLost rule. For bucket.Share it uses buckets of its own. If the node was
// never ready, these start full. If the node has ended, they start empty at that moment and refill at the limit's rate,
// so tokens that were spent before are not granted again.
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
	live := f.run.Load()
	if live == nil {
		return f.fallback.check(&r)
	}
	d, err := live.node.Check(ctx, r)
	if errors.Is(err, cluster.ErrNotReady) {
		f.fallback.emptyAt(live.endTime)
		return f.fallback.check(&r)
	}
	return d, err
}

// CheckAll takes the costs of all of rs or of none, as cluster.Node.CheckAll does.
func (f *Fleet) CheckAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error) {
	n := f.Node()
	if n == nil {
		return nil, cluster.ErrNotReady
	}
	f.turns.ObserveAll(rs)
	hooks := f.hooks.Load()
	if hooks == nil {
		return n.CheckAll(ctx, rs)
	}
	began := time.Now()
	ds, err := n.CheckAll(ctx, rs)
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

// Settle settles reservations, as cluster.Node.Settle does. If the node has ended, or was never ready, Settle settles
// the reservations that this process has made alone since then. For any other reservation, the error wraps
// cluster.ErrNotReady.
func (f *Fleet) Settle(ctx context.Context, s ...bucket.Settlement) ([]bucket.Settled, error) {
	if n := f.Node(); n != nil {
		if settled, err := n.Settle(ctx, s...); !errors.Is(err, cluster.ErrNotReady) {
			return settled, err
		}
	}
	return f.fallback.settle(s)
}

// GiveBack returns r's cost to its bucket, as cluster.Node.GiveBack does. Middleware calls it for requests that it does not serve.
func (f *Fleet) GiveBack(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	if n := f.Node(); n != nil {
		return n.GiveBack(ctx, r)
	}
	return bucket.Decision{}, cluster.ErrNotReady
}

// Reset makes the bucket named key full again.
func (f *Fleet) Reset(ctx context.Context, key string) error {
	if n := f.Node(); n != nil {
		return n.Reset(ctx, key)
	}
	return cluster.ErrNotReady
}

// A fallback decides without a node.
type fallback struct {
	base  time.Time
	store func() *bucket.Store // creates the store at its first call
	empty sync.Once
}

// fallbackKeys is the maximum number of buckets in a process without a node.
const fallbackKeys = 100_000

func (a *fallback) init() {
	a.base = time.Now()
	a.store = sync.OnceValue(func() *bucket.Store {
		s, err := bucket.NewStore(bucket.StoreConfig{Partitions: 1, MaxKeys: fallbackKeys, Epoch: a.base})
		if err != nil {
			panic(err) // impossible: the configuration is a constant
		}
		return s
	})
}

// emptyAt makes all buckets start empty at the time returned by the function end. Only the first call has an effect.
func (a *fallback) emptyAt(end func() time.Time) {
	a.empty.Do(func() { a.store().SetCold(0, bucket.Instant(end().Sub(a.base)), true) })
}

// check decides on r by its OnLost rule.
func (a *fallback) check(r *bucket.Request) (d bucket.Decision, err error) {
	switch r.OnLost {
	case bucket.Allow:
		d.Allowed = true
	case bucket.Share:
		r.ColdStart = bucket.Empty // this has an effect only after emptyAt
		d, err = a.store().Take(bucket.Instant(time.Since(a.base)), 0, r)
	default:
		d.Allowed, d.RetryAfter = r.Cost == 0, time.Second
	}
	d.Degraded, d.Source = true, bucket.FromDegraded
	return d, err
}

// settle settles the reservations that check has made.
func (a *fallback) settle(all []bucket.Settlement) ([]bucket.Settled, error) {
	settled := make([]bucket.Settled, len(all))
	var missing error
	for i := range all {
		var err error
		if settled[i], err = a.store().Settle(bucket.Instant(time.Since(a.base)), 0, &all[i]); err != nil {
			return nil, err
		}
		if !settled[i].Known {
			missing = cluster.ErrNotReady
		}
	}
	return settled, missing
}
