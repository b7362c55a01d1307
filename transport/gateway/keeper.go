package gateway

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// A keeper renews the reservations of running requests, and settles them when the requests end. It repeats
// settlements that fail in the background.
type keeper struct {
	limiter Limiter
	queue   chan unsettled
	pending atomic.Int64  // number of settlements that are queued or running
	dropped atomic.Uint64 // number of settlements that were dropped
	overdue overdue
	warn    *warner

	mu           sync.Mutex
	reservations map[*reservation]struct{} // guarded by mu
}

// A reservation holds back tokens or a slot for a running request.
type reservation struct {
	key, id     string
	lifetime    time.Duration // lifetime without renewal
	grace       time.Duration // how long after its expiry it can be settled
	mayComeLate bool          // the holder did not answer in time, so it may make the reservation after the settlement arrives
	made        time.Time
	renewed     time.Time // guarded by keeper.mu
	charged     int64     // the cost at which it was settled; guarded by keeper.mu
}

// A charge is a reservation with its actual cost.
type charge struct {
	*reservation
	cost int64
}

// unsettled is the settlement of a reservation that its holder has not confirmed.
type unsettled struct {
	bucket.Settlement
	until       time.Time     // when the reservation expires
	grace       time.Duration // as in reservation
	mayComeLate bool          // as in reservation
}

const (
	maxUnsettled = 65_536                 // further ones are dropped: tokens stay spent, and slots become free on expiry
	settlers     = 4                      // goroutines that settle
	batchMost    = 256                    // maximum number of settlements in one call
	renewEvery   = 500 * time.Millisecond // interval between checks for reservations to renew
	settleWait   = 2 * time.Second        // timeout of one call
	settlePause  = 250 * time.Millisecond // pause after a call that failed
	lateWait     = 2 * time.Second        // delay before settling a reservation that its holder may still make
	releaseWait  = 500 * time.Millisecond // the longest time for which a settlement delays the end of an answer
	degradedWait = 50 * time.Millisecond  // the same if no reservation was confirmed by its holder
)

// newKeeper returns a keeper for the reservations that l makes.
func newKeeper(l Limiter, logger *slog.Logger) *keeper {
	return &keeper{limiter: l, queue: make(chan unsettled, maxUnsettled), warn: &warner{logger: logger}, reservations: map[*reservation]struct{}{}}
}

// keepAlive renews the reservation of r until it is released or settled. The argument degraded is that of the decision on r.
func (k *keeper) keepAlive(r bucket.Request, degraded bool) *reservation {
	now := time.Now()
	h := &reservation{key: r.Key, id: r.ID, lifetime: r.Reserve, mayComeLate: degraded, made: now, renewed: now}
	if r.Limit.Window != bucket.Concurrency {
		h.grace = bucket.SettleGrace
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.reservations[h] = struct{}{}
	return h
}

// endRenewal stops renewing c's reservation, and returns its settlement, which counts as pending. If the reservation was
// settled before, isFirst is false and the result has the cost of that settlement.
func (k *keeper) endRenewal(c charge) (u unsettled, isFirst bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if _, isFirst = k.reservations[c.reservation]; isFirst {
		delete(k.reservations, c.reservation)
		c.charged = c.cost
		k.pending.Add(1)
	}
	return unsettled{bucket.Settlement{Key: c.key, ID: c.id, Cost: c.charged}, c.renewed.Add(c.lifetime), c.grace, c.mayComeLate}, isFirst
}

// settle queues the settlement of c, unless c was settled before. It returns the cost that counts, and does not block.
func (k *keeper) settle(c charge) (charged int64) {
	u, isFirst := k.endRenewal(c)
	if isFirst {
		k.settleLater(u)
	}
	return u.Cost
}

// cancelUndecided cancels the reservations of tokens that a slow holder may have made for a request that was not admitted. The
// limiter refunds them too, but gives up after bucket.HoldFor. Most do not exist, so they get only a quarter of the queue.
func (k *keeper) cancelUndecided(limits []verdict.Limit) {
	for i := range limits {
		if l := &limits[i]; l.Request.Reserve > 0 && l.Unit != verdict.Slots && k.pending.Load() < maxUnsettled/4 {
			k.settle(charge{k.keepAlive(l.Request, true), 0})
		}
	}
}

// release settles those of due that were not settled before, and waits for at most releaseWait. If a holder does not
// answer in that time, the settlements are repeated in the background. The end of ctx does not stop release.
func (k *keeper) release(ctx context.Context, due []charge) {
	var batch []unsettled
	wait := degradedWait
	for _, c := range due {
		if u, isFirst := k.endRenewal(c); isFirst {
			if batch = append(batch, u); !u.mayComeLate {
				wait = releaseWait
			}
		}
	}
	if len(batch) == 0 {
		return
	}
	_, err := k.callSettle(context.WithoutCancel(ctx), batch, wait)
	for _, u := range batch {
		if err != nil {
			k.overdue.add(u.Settlement)
		}
		if err != nil || u.mayComeLate {
			k.settleLater(u) // settling twice has no effect
		} else {
			k.pending.Add(-1)
		}
	}
}

// callSettle passes batch to the limiter, with the given timeout.
func (k *keeper) callSettle(ctx context.Context, batch []unsettled, timeout time.Duration) ([]bucket.Settled, error) {
	all := make([]bucket.Settlement, len(batch))
	for i := range batch {
		all[i] = batch[i].Settlement
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return k.sendSettlements(ctx, all)
}

// An ownSettler does not count a failed settlement as a client's request that got an error. The limiters of package metrics are such.
type ownSettler interface {
	SettleOwn(ctx context.Context, s ...bucket.Settlement) ([]bucket.Settled, error)
}

// sendSettlements passes settlements or renewals to the limiter. The keeper repeats and logs those that fail.
func (k *keeper) sendSettlements(ctx context.Context, all []bucket.Settlement) ([]bucket.Settled, error) {
	if l, ok := k.limiter.(ownSettler); ok {
		return l.SettleOwn(ctx, all...)
	}
	return k.limiter.Settle(ctx, all...)
}

// settleLater queues u. If its holder may still make the reservation, it does so after lateWait.
func (k *keeper) settleLater(u unsettled) {
	if u.mayComeLate {
		time.AfterFunc(lateWait, func() { k.queueSettlement(u) })
		return
	}
	k.queueSettlement(u)
}

// queueSettlement queues u, or drops it if the queue is full.
func (k *keeper) queueSettlement(u unsettled) {
	select {
	case k.queue <- u:
	default:
		k.dropSettlement(u, "the queue is full")
	}
}

// dropSettlement gives up on u.
func (k *keeper) dropSettlement(u unsettled, why string) {
	k.overdue.remove(u.Settlement)
	k.pending.Add(-1)
	k.dropped.Add(1)
	k.warn.log("reservations are not settled", why)
}

// stats returns the counters.
func (k *keeper) stats() Stats {
	k.mu.Lock()
	defer k.mu.Unlock()
	return Stats{Held: len(k.reservations), Unsettled: int(k.pending.Load()), Given: k.dropped.Load()}
}

// run renews and settles reservations until ctx ends.
func (k *keeper) run(ctx context.Context) {
	var children sync.WaitGroup
	for range settlers {
		children.Go(func() { k.settleQueued(ctx) })
	}
	tick := time.NewTicker(renewEvery)
	defer tick.Stop()
	for ctx.Err() == nil {
		select {
		case now := <-tick.C:
			k.renewDue(ctx, now)
		case <-ctx.Done():
		}
	}
	children.Wait()
}

// settleQueued settles the queued reservations in batches.
func (k *keeper) settleQueued(ctx context.Context) {
	batch := make([]unsettled, 0, batchMost)
	for {
		select {
		case u := <-k.queue:
			batch = append(batch[:0], u)
		case <-ctx.Done():
			return
		}
		for len(batch) < batchMost {
			select {
			case u := <-k.queue:
				batch = append(batch, u)
				continue
			default:
			}
			break
		}
		k.sendBatch(ctx, batch)
	}
}

// sendBatch settles batch. It queues the settlements that fail again, for as long as their holders would accept them.
func (k *keeper) sendBatch(ctx context.Context, batch []unsettled) {
	answers, err := k.callSettle(ctx, batch, settleWait)
	if err != nil {
		k.warn.log("reservations are not settled yet", err.Error())
		sleepContext(ctx, settlePause)
	}
	now := time.Now()
	for i, u := range batch {
		switch {
		case err == nil, i < len(answers) && answers[i].Known && !u.mayComeLate:
			k.overdue.remove(u.Settlement)
			k.pending.Add(-1)
		case now.After(k.retryUntil(u)):
			k.dropSettlement(u, "they have expired")
		default:
			k.queueSettlement(u) // settling twice has no effect
		}
	}
}

// retryUntil returns when to give up on u. In a long outage, degraded requests must not fill the queue: most have no reservation.
func (k *keeper) retryUntil(u unsettled) time.Time {
	if u.mayComeLate && len(k.queue) > maxUnsettled/2 {
		return u.until
	}
	return u.until.Add(u.grace)
}

// renewDue renews reservations after a third of their lifetime.
func (k *keeper) renewDue(ctx context.Context, now time.Time) {
	var (
		due []bucket.Settlement
		of  []*reservation
	)
	k.mu.Lock()
	for h := range k.reservations {
		if now.Sub(h.renewed) >= h.lifetime/3 {
			due = append(due, bucket.Settlement{Key: h.key, ID: h.id, Renew: h.lifetime})
			of = append(of, h)
		}
	}
	k.mu.Unlock()
	for len(due) > 0 && ctx.Err() == nil {
		n := min(len(due), batchMost)
		call, cancel := context.WithTimeout(ctx, settleWait)
		_, err := k.sendSettlements(call, due[:n])
		cancel()
		if err != nil {
			k.warn.log("reservations are not renewed yet", err.Error())
			return // the next check retries in time
		}
		k.mu.Lock()
		for _, h := range of[:n] {
			h.renewed = now
		}
		k.mu.Unlock()
		due, of = due[n:], of[n:]
	}
}

// drain blocks until all reservations are settled or ctx ends, and returns the number of those that are left.
func (k *keeper) drain(ctx context.Context) int {
	for k.pending.Load() > 0 && ctx.Err() == nil {
		sleepContext(ctx, 10*time.Millisecond)
	}
	return int(k.pending.Load())
}

// sleepContext blocks for d or until ctx ends.
func sleepContext(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}
