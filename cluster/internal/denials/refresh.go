package denials

import (
	"context"
	"math"
	"time"

	"github.com/noriahq/noria/cluster/clock"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/ring"
)

// Deny denies r, whose key has hash h, if a cached denial applies.
//
// If that has expired, one caller gets it as the result expired, and must query the holder and pass
// the denial to OnResponse, whatever the response. The others wait for that refresh. Waits last at
// most PeerWait, and not beyond end; noWait skips them.
func (d *Cache) Deny(
	ctx context.Context, h uint64, r *bucket.Request, end bucket.Instant, noWait bool,
) (dec bucket.Decision, isDenied bool, expired *Denial) {
	if r.Cost == 0 || r.ID != "" {
		return dec, false, nil
	}
	for e := d.Find(h, r); e != nil; e = d.Find(h, r) {
		now := d.Now()
		end = min(end, now+bucket.Instant(d.PeerWait))
		if !d.isCurrent(now, e) {
			break
		}
		if now < e.until {
			d.countHit(r.Key)
			return e.decisionOn(now, r), true, nil
		}
		if noWait || now >= end {
			break
		}
		if e.permits.Add(-1) >= 0 {
			_ = clock.Sleep(ctx, min(e.refreshAt, end).Sub(now)) // the forward reports ctx's error
			return dec, false, e
		}
		e.waiting.Add(1)
		if !e.awaitRefresh(ctx, end.Sub(now)) {
			break // timed out, so forward the request
		}
		if e.next != nil && e.next.covers(r) {
			d.countHit(r.Key) // the holder denied it while r waited
			return e.next.decisionOn(d.Now(), r), true, nil
		}
	}
	return dec, false, nil
}

func (d *Cache) countHit(key string) {
	if d.hits.Add(1)%telemetry.SampleEvery == 0 {
		d.Hot.AddDenied(key)
	}
}

// decisionOn returns the denial of r at now, with the times of e adjusted.
func (e *Denial) decisionOn(now bucket.Instant, r *bucket.Request) bucket.Decision {
	dec := e.decision
	passed := max(now.Sub(e.sentAt), 0)
	if more := r.Limit.Refill(r.Cost - e.cost); dec.RetryAfter != bucket.Never && more != bucket.Never {
		dec.RetryAfter = max(dec.RetryAfter-passed+more, 1)
	}
	if r.Limit.Queue > 0 && !dec.Banned && dec.RetryAfter < bucket.Never-e.maxDelay {
		delay := dec.RetryAfter + e.maxDelay // until r's place in the queue
		dec.RetryAfter, dec.TooLate = delay-LongestDelay(r), r.HasMaxDelay && delay > r.MaxDelay
	}
	if dec.ResetAfter != bucket.Never {
		dec.ResetAfter = max(dec.ResetAfter-passed, dec.RetryAfter)
	}
	dec.Source = bucket.FromDenial
	return dec
}

func (e *Denial) awaitRefresh(ctx context.Context, timeout time.Duration) bool {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case <-e.renewed:
		return true
	case <-timer.C:
	case <-ctx.Done():
	}
	return false
}

// OnResponse records a response for key. expired is the denial being refreshed, and next the new
// one; either may be nil. The tokens left determine how many waiters may proceed.
func (d *Cache) OnResponse(h uint64, key string, sent bucket.Instant, expired, next *Denial, left int64) {
	keep := next
	if now := d.Now(); next != nil && next.until <= now && next.limit.Refill(next.cost) < now.Sub(sent) {
		keep = nil // refill outpaces responses, so let all callers through
	}
	if expired == nil || !expired.isRefreshed.CompareAndSwap(false, true) {
		if keep != nil {
			d.put(h, key, keep, nil, sent)
		}
		return
	}
	expired.next = next
	// If the tokens left do not cover all waiters, let only as many through as they cover.
	if next == nil && expired.cost > 0 && !expired.limit.HasBan() && left/expired.cost <= expired.waiting.Load() {
		keep = expired.withPermits(max(left/expired.cost, 1))
	}
	d.put(h, key, keep, expired, sent)
	close(expired.renewed)
}

// withPermits copies the expired e, letting that many callers refresh it.
func (e *Denial) withPermits(permits int64) *Denial {
	f := &Denial{
		key: e.key, limit: e.limit, cost: e.cost, part: e.part, holder: e.holder, from: e.from, term: e.term, table: e.table,
		sentAt: e.sentAt, until: e.until, maxDelay: e.maxDelay, decision: e.decision, renewed: make(chan struct{}),
	}
	f.permits.Store(permits)
	return f
}

// DenyAny is Deny for an atomic check; the other decisions are Allowed. A caller refreshes at most
// one denial, to avoid deadlock.
func (d *Cache) DenyAny(ctx context.Context, reqs []bucket.Request, end bucket.Instant) (ds bucket.Decisions, expired *Denial) {
	v := d.View()
	for i := range reqs {
		h := ring.Hash(reqs[i].Key)
		if v == nil || d.Routes.Holds(v.Table.Partition(h)) {
			continue
		}
		dec, isDenied, mine := d.Deny(ctx, h, &reqs[i], end, expired != nil)
		if mine != nil {
			expired = mine
		}
		if !isDenied {
			continue
		}
		d.PassRefresh(expired)
		ds = make(bucket.Decisions, len(reqs))
		for k := range ds {
			ds[k].Allowed = true
		}
		ds[i] = dec
		return ds, nil
	}
	return nil, expired
}

// PassRefresh hands the refresh of expired, which may be nil, to the next waiter.
func (d *Cache) PassRefresh(expired *Denial) {
	if expired != nil {
		d.OnResponse(ring.Hash(expired.key), expired.key, d.Now(), expired, nil, 0)
	}
}

// AbortRefresh releases all waiters after a failed refresh, so that they do not time out one by
// one. expired may be nil.
func (d *Cache) AbortRefresh(expired *Denial) {
	if expired != nil {
		d.OnResponse(ring.Hash(expired.key), expired.key, d.Now(), expired, nil, math.MaxInt64)
	}
}
