package noria

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A localLimiter is the per-process fallback while the node cannot decide. If the node ends, its
// buckets are lost, so local ones start empty (a cold start) to avoid granting tokens twice.
type localLimiter struct {
	base   time.Time
	store  func() *store.Store // created on first use
	isUsed atomic.Bool         // the store exists
	swept  atomic.Int64        // the second of the last sweep
	empty  sync.Once
	isCold atomic.Bool // emptyAt was called

	shareCount atomic.Int64 // see shareAmong
	sharing    sync.Mutex   // makes trimShare and the take that follows atomic
}

const (
	localKeys       = 1_000_000
	localPartitions = 64
)

func (l *localLimiter) init() {
	l.base = time.Now()
	l.store = sync.OnceValue(func() *store.Store {
		l.isUsed.Store(true)
		return must(store.New(store.Config{Partitions: localPartitions, MaxKeys: localKeys, Epoch: l.base}))
	})
}

func partitionOf(key string) int { return int(ring.Hash(key) % localPartitions) }

// now also sweeps the store once per second, because no goroutine does.
func (l *localLimiter) now() bucket.Instant {
	now := bucket.Instant(time.Since(l.base))
	if second := int64(now) / int64(time.Second); l.swept.Swap(second) < second {
		l.store().Sweep(now, 1)
		l.store().Expire(now)
	}
	return now
}

// emptyAt makes all buckets start empty at end(). Only the first call counts.
func (l *localLimiter) emptyAt(end func() time.Time) {
	l.empty.Do(func() {
		l.isCold.Store(true)
		for p := range localPartitions {
			l.store().SetCold(p, bucket.Instant(end().Sub(l.base)), true)
		}
	})
}

func (l *localLimiter) check(r bucket.Request) (bucket.Decision, error) {
	ds, err := l.checkAll([]bucket.Request{r})
	if err != nil {
		return bucket.Decision{}, err
	}
	return ds[0], nil
}

// checkAll applies each request's OnLost rule (allow, deny, or a local bucket), taking all costs or none.
func (l *localLimiter) checkAll(rs []bucket.Request) (bucket.Decisions, error) {
	if len(rs) > protocol.MaxChecks {
		return nil, fmt.Errorf("%w: %d requests in one check, expected at most %d", bucket.ErrConflict, len(rs), protocol.MaxChecks)
	}
	ds := make(bucket.Decisions, len(rs))
	var items []store.Item
	var positions []int // of items in rs
	count := l.shareCount.Load()
	if count > 1 {
		l.sharing.Lock()
		defer l.sharing.Unlock()
	}
	for i, r := range rs {
		if err := l.store().Check(&r); err != nil {
			return nil, err
		}
		ds[i].Allowed = true
		if r.OnLost == bucket.Share {
			r.ColdStart = bucket.Empty                   // effective only after emptyAt
			r.Tentative = r.Tentative || l.isCold.Load() // a cold start must not trigger a ban
		}
		switch {
		case isLocal(&r) && !toShare(&r, count):
			if r.Cost > 0 {
				ds[i] = bucket.Decision{RetryAfter: time.Second}
			}
		case isLocal(&r):
			l.trimShare(&r, count)
			items = append(items, store.Item{Partition: partitionOf(r.Key), Request: &r})
			positions = append(positions, i)
		case r.OnLost != bucket.Allow && (r.Cost > 0 || bucket.IsQuota(&r.Limit)):
			ds[i] = bucket.Decision{Undecided: bucket.IsQuota(&r.Limit), RetryAfter: time.Second}
		}
	}
	if denied := bucket.Denial(rs); denied != nil {
		return denied, nil
	}
	if len(items) > 0 && ds.DeniedBy() < 0 {
		if _, err := l.store().TakeAll(l.now(), items, false); err != nil {
			return nil, err
		}
		for k, i := range positions {
			ds[i] = items[k].Decision
		}
	}
	for i := range ds {
		ds[i].Degraded, ds[i].Source = true, bucket.FromDegraded
	}
	return ds, nil
}

// isLocal reports whether a local bucket decides r. It would grant a spent quota anew, which only PerProcess permits.
func isLocal(r *bucket.Request) bool {
	return r.OnLost == PerProcess || r.OnLost == Share && !bucket.IsQuota(&r.Limit)
}

// charge counts a request that was admitted elsewhere, even if the bucket lacks the tokens.
func (l *localLimiter) charge(r *bucket.Request) {
	if r.Reserve == 0 {
		_ = l.store().Overdraw(l.now(), partitionOf(r.Key), r) // if the store is full, the key starts anew
	}
}

// undo reverses an admission by checkAll. If that fails, the tokens stay spent.
func (l *localLimiter) undo(r *bucket.Request) {
	if r.Reserve > 0 {
		_, _ = l.settle([]bucket.Settlement{{Key: r.Key, ID: r.ID}}, make([]bucket.Settled, 1))
	} else {
		_, _ = l.refund(*r)
	}
}

// settle locally settles those not yet Known, and reports whether all are.
func (l *localLimiter) settle(all []bucket.Settlement, settled []bucket.Settled) (areKnown bool, err error) {
	areKnown = true
	for i := range settled {
		if !settled[i].Known {
			if settled[i], err = l.store().Settle(l.now(), partitionOf(all[i].Key), &all[i]); err != nil {
				return false, err
			}
		}
		areKnown = areKnown && settled[i].Known
	}
	return areKnown, nil
}

func (l *localLimiter) refund(r bucket.Request) (bucket.Decision, error) {
	toShare(&r, l.shareCount.Load())
	_, d, err := l.store().Credit(l.now(), partitionOf(r.Key), &r)
	d.Degraded, d.Source = true, bucket.FromDegraded
	return d, err
}

func (l *localLimiter) reset(key string) error {
	if err := bucket.CheckKey(key); err != nil {
		return err
	}
	return l.store().Reset(partitionOf(key), key)
}

func (l *localLimiter) block(r bucket.Request, d time.Duration) error {
	return l.store().Block(l.now(), partitionOf(r.Key), &r, d)
}

// tokens returns key's level, or false for slots, which cannot be copied, and internal keys.
func (l *localLimiter) tokens(key string, limit bucket.Limit) (int64, bool) {
	level, err := l.store().Level(l.now(), partitionOf(key), key, limit)
	return level.Left, err == nil && limit.Window != bucket.Concurrency && bucket.CheckKey(key) == nil
}

// unspent returns a banned key's balance, which Level hides. s.Debt is its consumption in units,
// the fractions of a token in which a compiled limit (Plan) counts.
func unspent(s *store.State) int64 {
	unit := must(bucket.NewPlan(s.Limit, time.Time{})).Units(1) // the store has accepted the limit
	return max(s.Limit.Burst-(s.Debt+unit-1)/unit, 0)
}

// mirror copies the cluster's lower levels and bans, so that they outlast the node.
func (l *localLimiter) mirror(rs []bucket.Request, ds bucket.Decisions) {
	for i, d := range ds {
		if d.Banned {
			// fails only if the store is full
			_ = l.block(bucket.Request{Key: rs[i].Key, Limit: rs[i].Limit}, min(d.RetryAfter, bucket.MaxBan))
			continue
		}
		hasLevel := !d.Degraded && (!d.Allowed || ds.DeniedBy() < 0)
		r := bucket.Request{Key: rs[i].Key, Limit: rs[i].Limit, OnLost: rs[i].OnLost}
		toShare(&r, l.shareCount.Load())
		if left, ok := l.tokens(r.Key, r.Limit); ok && hasLevel && left > d.Remaining {
			r.Cost, r.OnLost = left-d.Remaining, bucket.Share
			_, _, _ = l.store().Drain(l.now(), partitionOf(r.Key), &r) // if the store is full, the key starts anew
		}
	}
}

// mergeInto merges local buckets into the cluster; the higher consumption and longer ban win. It
// returns the failure count.
func (l *localLimiter) mergeInto(ctx context.Context, n *cluster.Node) (failed int) {
	for p := 0; p < localPartitions && l.isUsed.Load(); p++ {
		for _, s := range l.store().Export(l.now(), p) {
			left, ok := l.tokens(s.Key, s.Limit)
			if !ok {
				continue
			}
			if s.Penalty.BannedFor > 0 {
				left = unspent(&s)
			}
			d, err := n.Check(ctx, bucket.Request{Key: s.Key, Limit: s.Limit, OnLost: bucket.Deny})
			if err == nil && !d.Degraded && d.Remaining > left {
				_, err = n.Drain(ctx, bucket.Request{Key: s.Key, Limit: s.Limit, Cost: d.Remaining - left})
			}
			if err == nil && s.Penalty.BannedFor > 0 {
				err = n.Block(ctx, bucket.Request{Key: s.Key, Limit: s.Limit}, s.Penalty.BannedFor)
			}
			if errors.Is(err, cluster.ErrNotReady) || ctx.Err() != nil {
				return failed
			}
			if err != nil || d.Degraded {
				failed++
			}
		}
	}
	return failed
}
