package gateway

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A keeper renews the reservations of running requests, and settles them after the requests have ended. Requests do not
// wait for it.
type keeper struct {
	limiter Limiter
	queue   chan unsettled
	pending atomic.Int64  // number of settlements that are queued or running
	dropped atomic.Uint64 // number of settlements that were dropped
	warn    *warner

	mu           sync.Mutex
	reservations map[*reservation]struct{} // guarded by mu
}

// A reservation holds back tokens or a slot for a running request.
type reservation struct {
	key, id     string
	lifetime    time.Duration // lifetime without renewal
	mayComeLate bool          // the holder did not answer in time, so it may make the reservation after the settlement arrives
	made        time.Time
	renewed     time.Time // guarded by keeper.mu
}

// unsettled is the settlement of a reservation that its holder has not confirmed.
type unsettled struct {
	bucket.Settlement
	until time.Time // when the reservation expires
}

const (
	maxUnsettled = 65_536                 // further ones are dropped: tokens stay spent, and slots become free on expiry
	settlers     = 4                      // goroutines that settle
	batchMost    = 256                    // maximum number of settlements in one call
	renewEvery   = 500 * time.Millisecond // interval between checks for reservations to renew
	settleWait   = 2 * time.Second        // timeout of one call
	settlePause  = 250 * time.Millisecond // pause after a call that failed
	lateWait     = 2 * time.Second        // delay before settling a reservation that its holder may still make
)

// newKeeper returns a keeper for the reservations that l makes.
func newKeeper(l Limiter, logger *slog.Logger) *keeper {
	return &keeper{limiter: l, queue: make(chan unsettled, maxUnsettled), warn: &warner{logger: logger}, reservations: map[*reservation]struct{}{}}
}

// keepAlive renews the reservation of r until settle is called. d is the decision on r.
func (k *keeper) keepAlive(r bucket.Request, d *bucket.Decision) *reservation {
	now := time.Now()
	h := &reservation{key: r.Key, id: r.ID, lifetime: r.Reserve, mayComeLate: d.Degraded, made: now, renewed: now}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.reservations[h] = struct{}{}
	return h
}

// settle queues the settlement of h with its actual cost. It does not block.
func (k *keeper) settle(h *reservation, cost int64) {
	k.mu.Lock()
	delete(k.reservations, h)
	until := h.renewed.Add(h.lifetime)
	k.mu.Unlock()
	k.pending.Add(1)
	u := unsettled{bucket.Settlement{Key: h.key, ID: h.id, Cost: cost}, until}
	if h.mayComeLate {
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
		k.dropSettlements(1, "the queue is full")
	}
}

// dropSettlements counts n settlements that are dropped.
func (k *keeper) dropSettlements(n int, why string) {
	k.pending.Add(int64(-n))
	k.dropped.Add(uint64(n))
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

// sendBatch settles batch. If that fails, it queues the settlements again until their reservations expire.
func (k *keeper) sendBatch(ctx context.Context, batch []unsettled) {
	all := make([]bucket.Settlement, len(batch))
	for i := range batch {
		all[i] = batch[i].Settlement
	}
	call, cancel := context.WithTimeout(ctx, settleWait)
	_, err := k.limiter.Settle(call, all...)
	cancel()
	if err == nil {
		k.pending.Add(int64(-len(batch)))
		return
	}
	k.warn.log("reservations are not settled yet", err.Error())
	sleepContext(ctx, settlePause)
	now := time.Now()
	for _, u := range batch {
		if now.After(u.until) {
			k.dropSettlements(1, "they have expired")
			continue
		}
		k.queueSettlement(u) // settling twice has no effect
	}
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
		_, err := k.limiter.Settle(call, due[:n]...)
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
