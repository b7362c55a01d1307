// Package settle renews and settles the reservations of a gateway or of middleware.
//
// It owns the open reservations and the settlements that no holder has confirmed. It calls only
// Limiter, and never under a lock.
package settle

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/cluster/retry"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/figures"
	"github.com/noriahq/noria/internal/ratelog"
)

// A Func settles reservations, as cluster.Node.Settle does.
type Func func(ctx context.Context, s ...bucket.Settlement) ([]bucket.Settled, error)

// A Settler renews the reservations of running requests, settles them afterward, and retries failed
// settlements in the background. It is safe for concurrent use.
type Settler struct {
	send    Func
	queue   *retry.Queue[unsettled]
	pending atomic.Int64 // queued or running settlements
	dropped atomic.Uint64
	overdue overdue
	warn    *ratelog.Warner

	detached atomic.Int64 // requests that outlive their clients: see Attempt.Detach

	mu           sync.Mutex
	reservations map[*Reservation]struct{} // guarded by mu
	isDormant    bool                      // the next reservation starts runWhileBusy; guarded by mu
}

// A Reservation holds back tokens or a slot for a running request.
type Reservation struct {
	key, id     string
	lifetime    time.Duration // lifetime without renewal
	grace       time.Duration // how long after its expiry it can be settled
	mayComeLate bool          // the check timed out, so the reservation may arrive after its settlement
	made        time.Time
	renewed     time.Time // guarded by Settler.mu
	charged     int64     // the cost at which it was settled; guarded by Settler.mu
}

// Made returns when r was made.
func (r *Reservation) Made() time.Time { return r.made }

// A Charge is a reservation with its actual cost.
type Charge struct {
	Reservation *Reservation
	Cost        int64
	Outcome     bucket.Outcome
}

// unsettled is a settlement that its holder has not confirmed.
type unsettled struct {
	bucket.Settlement
	until       time.Time     // when the reservation expires
	grace       time.Duration // as in Reservation
	mayComeLate bool          // as in Reservation
}

// Bounds and timeouts of settlement.
const (
	maxUnsettled = 65_536 // further ones are dropped: tokens stay spent, and slots become free on expiry
	workers      = 4      // goroutines that settle
	MaxBatch     = 256    // settlements per call
	renewEvery   = 500 * time.Millisecond
	Timeout      = 2 * time.Second        // of one call
	settlePause  = 250 * time.Millisecond // after a failed call
	lateWait     = 2 * time.Second        // delay before settling a reservation that its holder may still make
	releaseWait  = 500 * time.Millisecond // how long a settlement may delay the end of a response
	DegradedWait = 50 * time.Millisecond  // the same if no reservation was confirmed by its holder
)

// New returns a Settler that sends its settlements to settle.
func New(settle Func, warn *ratelog.Warner) *Settler {
	queue := retry.New(retry.Config[unsettled]{Capacity: maxUnsettled, Batch: MaxBatch})
	return &Settler{send: settle, queue: queue, warn: warn, reservations: map[*Reservation]struct{}{}}
}

// NewOnDemand is New without the need to call Run. Goroutines run only while there is work.
func NewOnDemand(settle Func, warn *ratelog.Warner) *Settler {
	s := New(settle, warn)
	s.isDormant = true
	return s
}

// runWhileBusy calls Run until no reservation is open or unsettled.
func (s *Settler) runWhileBusy() {
	if s.stopIfIdle() {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go s.Run(ctx)
	for !s.stopIfIdle() {
		clock.Pause(ctx, renewEvery)
	}
}

func (s *Settler) stopIfIdle() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.isDormant = len(s.reservations) == 0 && s.pending.Load() == 0
	return s.isDormant
}

// KeepAlive renews r's reservation until it is released or settled. degraded comes from r's decision.
func (s *Settler) KeepAlive(r bucket.Request, degraded bool) *Reservation {
	now := time.Now()
	h := &Reservation{key: r.Key, id: r.ID, lifetime: r.Reserve, mayComeLate: degraded, made: now, renewed: now}
	if r.Limit.Window != bucket.Concurrency {
		h.grace = store.SettleGrace
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reservations[h] = struct{}{}
	if s.isDormant {
		s.isDormant = false
		time.AfterFunc(renewEvery, s.runWhileBusy)
	}
	return h
}

// endRenewal returns c's settlement, which becomes pending. If c was already settled, isFirst is
// false and the result has the earlier cost.
func (s *Settler) endRenewal(c Charge) (u unsettled, isFirst bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := c.Reservation
	if _, isFirst = s.reservations[r]; isFirst {
		delete(s.reservations, r)
		r.charged = c.Cost
		s.pending.Add(1)
	}
	return unsettled{
		bucket.Settlement{Key: r.key, ID: r.id, Cost: r.charged, Outcome: c.Outcome}, r.renewed.Add(r.lifetime), r.grace, r.mayComeLate,
	}, isFirst
}

// Settle queues the settlement of c, unless c was settled before. It returns the cost that counts, and does not block.
func (s *Settler) Settle(c Charge) (charged int64) {
	u, isFirst := s.endRenewal(c)
	if isFirst {
		s.settleLater(u)
	}
	return u.Cost
}

// CancelUndecided cancels the reservations of tokens that a slow holder may have made for a request
// that was not admitted. The limiter refunds them too, but gives up after store.HoldFor. Most do
// not exist, so they get only a quarter of the queue.
func (s *Settler) CancelUndecided(limits []verdict.Limit) {
	for i := range limits {
		if l := &limits[i]; l.Request.Reserve > 0 && l.Unit != verdict.Slots && s.pending.Load() < maxUnsettled/4 {
			s.Settle(Charge{Reservation: s.KeepAlive(l.Request, true)})
		}
	}
}

// Cancel cancels the reservations that a check of limits made, or may have made.
func (s *Settler) Cancel(ctx context.Context, limits []verdict.Limit) {
	var made []Charge
	for i := range limits {
		if l := &limits[i]; !l.Charged {
			s.CancelUndecided(limits[i : i+1])
		} else if l.Request.Reserve > 0 {
			made = append(made, Charge{Reservation: s.KeepAlive(l.Request, l.Degraded)})
		}
	}
	s.Release(ctx, made)
}

// Release settles the unsettled charges, waiting at most releaseWait even if ctx ends. Failures are
// retried in the background.
func (s *Settler) Release(ctx context.Context, due []Charge) {
	var batch []unsettled
	wait := DegradedWait
	for _, c := range due {
		if u, isFirst := s.endRenewal(c); isFirst {
			batch = append(batch, u)
			if !u.mayComeLate {
				wait = releaseWait
			}
		}
	}
	if len(batch) == 0 {
		return
	}
	_, err := s.callSettle(context.WithoutCancel(ctx), batch, wait)
	for _, u := range batch {
		if err != nil {
			s.overdue.add(u.Settlement)
		}
		if err != nil || u.mayComeLate {
			s.settleLater(u) // settling twice has no effect
		} else {
			s.pending.Add(-1)
		}
	}
}

// Overdue returns up to MaxBatch settlements for limits that Release could not deliver yet.
func (s *Settler) Overdue(limits []verdict.Limit) []bucket.Settlement {
	return s.overdue.find(limits, MaxBatch)
}

// HasOverdue reports whether Overdue would return any.
func (s *Settler) HasOverdue(limits []verdict.Limit) bool { return s.overdue.find(limits, 1) != nil }

func (s *Settler) callSettle(ctx context.Context, batch []unsettled, timeout time.Duration) ([]bucket.Settled, error) {
	all := make([]bucket.Settlement, len(batch))
	for i := range batch {
		all[i] = batch[i].Settlement
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return s.send(ctx, all...)
}

func (s *Settler) settleLater(u unsettled) {
	if u.mayComeLate {
		time.AfterFunc(lateWait, func() { s.queueSettlement(u) })
		return
	}
	s.queueSettlement(u)
}

func (s *Settler) queueSettlement(u unsettled) {
	if !s.queue.Add(u) {
		s.dropSettlement(u, "the queue is full")
	}
}

func (s *Settler) dropSettlement(u unsettled, why string) {
	s.overdue.remove(u.Settlement)
	s.pending.Add(-1)
	s.dropped.Add(1)
	s.warn.Log("settlements dropped", why)
}

// Stats returns the counters of reservations and settlements. The other fields are zero.
func (s *Settler) Stats() figures.Gateway {
	s.mu.Lock()
	defer s.mu.Unlock()
	return figures.Gateway{Held: len(s.reservations), Unsettled: int(s.pending.Load()), Given: s.dropped.Load()}
}

// Run renews and settles reservations until ctx ends.
func (s *Settler) Run(ctx context.Context) {
	var children sync.WaitGroup
	for range workers {
		children.Go(func() { _ = s.queue.Run(ctx, s.sendBatch) }) // it ends with ctx
	}
	tick := time.NewTicker(renewEvery)
	defer tick.Stop()
	for ctx.Err() == nil {
		select {
		case now := <-tick.C:
			s.renewDue(ctx, now)
		case <-ctx.Done():
		}
	}
	children.Wait()
}

// sendBatch settles batch. It returns the settlements that fail, for as long as their holders would accept them.
func (s *Settler) sendBatch(ctx context.Context, batch []unsettled) (failed []unsettled) {
	results, err := s.callSettle(ctx, batch, Timeout)
	if err != nil {
		s.warn.Log("settlements delayed; retrying", err.Error())
		clock.Pause(ctx, settlePause)
	}
	now := time.Now()
	for i, u := range batch {
		switch {
		case err == nil, i < len(results) && results[i].Known && !u.mayComeLate:
			s.overdue.remove(u.Settlement)
			s.pending.Add(-1)
		case now.After(s.retryUntil(u)):
			s.dropSettlement(u, "they have expired")
		default:
			failed = append(failed, u) // settling twice has no effect
		}
	}
	return failed
}

// retryUntil returns when to give up on u. In a long outage, degraded requests must not fill the
// queue: most have no reservation.
func (s *Settler) retryUntil(u unsettled) time.Time {
	if u.mayComeLate && s.queue.Len() > maxUnsettled/2 {
		return u.until
	}
	return u.until.Add(u.grace)
}

// renewDue renews reservations after a third of their lifetime.
func (s *Settler) renewDue(ctx context.Context, now time.Time) {
	var (
		due []bucket.Settlement
		of  []*Reservation
	)
	s.mu.Lock()
	for h := range s.reservations {
		if now.Sub(h.renewed) >= h.lifetime/3 {
			due = append(due, bucket.Settlement{Key: h.key, ID: h.id, Renew: h.lifetime})
			of = append(of, h)
		}
	}
	s.mu.Unlock()
	for len(due) > 0 && ctx.Err() == nil {
		n := min(len(due), MaxBatch)
		call, cancel := context.WithTimeout(ctx, Timeout)
		_, err := s.send(call, due[:n]...)
		cancel()
		if err != nil {
			s.warn.Log("reservation renewals delayed; retrying", err.Error())
			return // the next check retries in time
		}
		s.mu.Lock()
		for _, h := range of[:n] {
			h.renewed = now
		}
		s.mu.Unlock()
		due, of = due[n:], of[n:]
	}
}

// Drain blocks until all reservations are settled or ctx ends, and returns how many are left.
func (s *Settler) Drain(ctx context.Context) int {
	for s.pending.Load() > 0 && ctx.Err() == nil {
		clock.Pause(ctx, 10*time.Millisecond)
	}
	return int(s.pending.Load())
}
