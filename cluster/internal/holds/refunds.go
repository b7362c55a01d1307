package holds

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/cluster/retry"
)

// A Refund rolls back one request of a denied or canceled check.
type Refund struct {
	Hold  uint64
	Check protocol.Check
	Local []store.Hold // tokens that this node itself took

	until    bucket.Instant // when its hold expires, unless the holder lacks a quorum
	isLate   bool           // counted as a failure
	isRepeat bool           // already confirmed once, so Review does not resend it again
}

const (
	maxRefunds  = 1 << 16 // bounds the waiting refunds, and separately the confirmed ones
	refundBatch = 1 << 10

	minRefundPause = 5 * time.Millisecond // between two rounds
	maxRefundPause = 200 * time.Millisecond
)

// Refunds tracks the holds (refundable charges) of this node's checks. A hold is open while its
// check is in progress. Its refund may then be queued, confirmed, and reviewed: resent if a
// failover may have lost it.
//
// Refunds are sent in the background. Beyond maxRefunds the oldest is dropped, and stays charged.
// It is safe for concurrent use.
type Refunds struct {
	config   Config
	queue    *retry.Queue[Refund]
	failures atomic.Uint64 // refunds that were late or dropped

	openMu sync.Mutex          // separate from mu, so that a scan of the refunds delays no check
	open   map[uint64]openHold // guarded by openMu

	mu        sync.Mutex    // taken before the queue's lock
	confirmed confirmations // guarded by mu
}

type openHold struct {
	all []bucket.Request
	of  []int // indexes into all
}

// Open records that the requests with the given indexes may take tokens under hold. They must not change until Close.
func (q *Refunds) Open(hold uint64, all []bucket.Request, indexes []int) {
	q.openMu.Lock()
	defer q.openMu.Unlock()
	q.open[hold] = openHold{all, indexes}
}

// Close ends an open hold. If it needs refunds, the caller adds them first.
func (q *Refunds) Close(hold uint64) {
	q.openMu.Lock()
	defer q.openMu.Unlock()
	delete(q.open, hold)
}

func (q *Refunds) isOpen(key string, upTo uint64) bool {
	q.openMu.Lock()
	defer q.openMu.Unlock()
	for hold, h := range q.open {
		if hold <= upTo && slices.ContainsFunc(h.of, func(i int) bool { return h.all[i].Key == key }) {
			return true
		}
	}
	return false
}

// MayRefund reports whether a hold on key, numbered at most upTo, may still be refunded.
func (q *Refunds) MayRefund(key string, upTo uint64) bool {
	return q.isOpen(key, upTo) || q.IsPending(key, upTo) // in this order, because a hold moves from the first to the second
}

// Add queues r, a new refund.
func (q *Refunds) Add(now bucket.Instant, r Refund) {
	r.cloneStrings()
	q.push(now, &r)
}

// cloneStrings copies r's strings, because callers may reuse their memory.
func (r *Refund) cloneStrings() {
	req := &r.Check.Request
	req.Key, req.ID, req.Limit.Zone = strings.Clone(req.Key), strings.Clone(req.ID), strings.Clone(req.Limit.Zone)
}

func (q *Refunds) push(now bucket.Instant, r *Refund) {
	r.until = now + bucket.Instant(timing.RefundFor)
	if !q.queue.Add(*r) {
		q.failures.Add(1)
	}
}

// expire counts r as a failure once it is late. It is still retried, because this node cannot tell
// whether the holder's Clock has stopped.
func (q *Refunds) expire(r *Refund) bool {
	late := q.config.Now().Sub(r.until)
	if late > 0 && !r.isLate {
		r.isLate = true
		q.failures.Add(1)
	}
	return late > timing.MaxHoldPause
}

// Confirm records that the current holder has applied r.
func (q *Refunds) Confirm(now bucket.Instant, r Refund) {
	r.cloneStrings()
	q.reviewLater(confirmation{r, q.routeOf(&r), now})
}

func (q *Refunds) reviewLater(c confirmation) {
	if c.refund.isRepeat {
		return
	}
	c.refund.isRepeat = true
	q.mu.Lock()
	defer q.mu.Unlock()
	q.confirmed.add(&c)
}

// Review resends a confirmed refund if its holder was replaced, or after timing.ReviewAfter if it
// may have been. silence is when a member last failed to respond.
func (q *Refunds) Review(now, silence bucket.Instant) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.confirmed.all) > 0 && now.Sub(q.confirmed.all[0].at) >= timing.ReviewAfter {
		if c := q.confirmed.takeOldest(); c.route != q.routeOf(&c.refund) || silence >= c.at {
			q.push(now, &c.refund)
		}
	}
	q.resendToNewHolders(now)
}

// resendToNewHolders requeues about one batch of refunds that an earlier holder confirmed. Their
// review could be too late: holds expire store.HoldFor after the take, and a stalled holder
// confirms late. The caller holds mu.
func (q *Refunds) resendToNewHolders(now bucket.Instant) {
	queued := 0
	for _, k := range q.confirmed.byKey {
		if present := q.routeOf(&k.all[0].refund); present.holder != "" {
			k.reroute(present, func(r *Refund) {
				q.push(now, r)
				queued++
			})
		}
		if queued >= refundBatch {
			return
		}
	}
}

func (q *Refunds) routeOf(r *Refund) (to route) {
	to.holder, to.term = q.config.Routes.Route(r.Check.Partition)
	return to
}

// IsPending reports whether a refund of key, with a hold of at most upTo, is unconfirmed. It
// requeues those confirmed by an earlier holder, whose replica may have had only the charge.
func (q *Refunds) IsPending(key string, upTo uint64) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if k := q.confirmed.byKey[key]; k != nil {
		k.reroute(q.routeOf(&k.all[0].refund), func(r *Refund) { q.push(q.config.Now(), r) })
	}
	return q.queue.Contains(func(r *Refund) bool { return r.Hold <= upTo && r.Check.Request.Key == key })
}

// AreDone reports whether no refund is left.
func (q *Refunds) AreDone() bool { return !q.queue.Contains(func(*Refund) bool { return true }) }

// Failures returns how many refunds may not have been applied, because they were late or dropped.
func (q *Refunds) Failures() uint64 { return q.failures.Load() }

// Run sends refunds until ctx ends.
func (q *Refunds) Run(ctx context.Context) error { return q.queue.Run(ctx, q.sendBatch) }

// sendBatch returns the unconfirmed refunds.
func (q *Refunds) sendBatch(ctx context.Context, batch []Refund) (left []Refund) {
	sent, awaits := make([]confirmation, len(batch)), make([]func(context.Context) bool, len(batch))
	for i := range batch {
		c := &sent[i]
		c.refund, c.route = batch[i], q.routeOf(&batch[i])
		awaits[i] = q.config.SendRefund(c.route.holder, &c.refund)
	}
	for i, await := range awaits {
		sent[i].at = q.config.Now()
		if await(ctx) {
			q.reviewLater(sent[i])
		} else {
			left = append(left, batch[i])
		}
	}
	return left
}
