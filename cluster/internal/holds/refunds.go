package holds

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/cluster/retry"
)

// A Refund gives back the tokens of one request. The request belongs to an all-or-nothing check that was denied, or whose caller
// has gone.
type Refund struct {
	Hold  uint64
	Check protocol.Check
	Local []bucket.Hold // tokens that this node itself took

	until    bucket.Instant // when to give up the refund
	isRepeat bool           // an earlier holder has confirmed the refund, so it gets no further review
}

const (
	maxRefunds  = 1 << 16 // bounds the waiting refunds, and separately the confirmed ones
	refundBatch = 1 << 10 // the most refunds that are sent at once

	minRefundPause = 5 * time.Millisecond // between two rounds
	maxRefundPause = 200 * time.Millisecond
)

// Refunds tracks the holds of this node's own checks, and answers the inquiries of holders. A hold is open while its check is
// undecided. Its refund may then be queued, confirmed, and reviewed.
//
// Refunds are sent after the node has answered its callers. Beyond maxRefunds the oldest is given up, and its tokens stay
// charged. The methods are safe for concurrent use.
type Refunds struct {
	config   Config
	queue    *retry.Queue[Refund]
	failures atomic.Uint64 // refunds that were given up

	openMu sync.Mutex          // separate from mu, so that a scan of the refunds delays no check
	open   map[uint64]openHold // guarded by openMu

	mu        sync.Mutex    // taken before the queue's lock
	confirmed confirmations // guarded by mu
}

// An openHold has the requests of one group.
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

// isOpen reports whether a request for key has an open hold that is at most the given one.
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

// MayRefund reports whether this node may still give back tokens of key, under a hold that is at most the given one.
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

// push puts a copy of r into the queue.
func (q *Refunds) push(now bucket.Instant, r *Refund) {
	r.until = now + bucket.Instant(timing.RefundFor)
	if !q.queue.Add(*r) {
		q.failures.Add(1)
	}
}

// expire reports whether r is too old to be sent, and counts it if so.
func (q *Refunds) expire(r *Refund) bool {
	isOld := q.config.Now() > r.until
	if isOld {
		q.failures.Add(1)
	}
	return isOld
}

// Confirm records that the present holder of r's partition has given the tokens back.
func (q *Refunds) Confirm(now bucket.Instant, r Refund) {
	r.cloneStrings()
	q.reviewLater(confirmation{r, q.routeOf(&r), now})
}

// reviewLater keeps c for its review, unless its refund has had one.
func (q *Refunds) reviewLater(c confirmation) {
	if c.refund.isRepeat {
		return
	}
	c.refund.isRepeat = true
	q.mu.Lock()
	defer q.mu.Unlock()
	q.confirmed.add(&c)
}

// Review queues a confirmed refund again if its holder has been replaced, or after timing.ReviewAfter if it may have been. The
// argument silence is the last Instant at which a member did not answer.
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

// resendToNewHolders queues the refunds that an earlier holder has confirmed, about one batch per call. They cannot wait for their
// review: a hold expires bucket.HoldFor after its take, and a stalled holder confirms a refund long after that take. The caller holds mu.
func (q *Refunds) resendToNewHolders(now bucket.Instant) {
	queued := 0
	for _, k := range q.confirmed.byKey {
		if present := q.routeOf(&k.all[0].refund); present.holder != "" {
			k.follow(present, func(r *Refund) {
				q.push(now, r)
				queued++
			})
		}
		if queued >= refundBatch {
			return
		}
	}
}

// routeOf returns the present route of r's partition.
func (q *Refunds) routeOf(r *Refund) (to route) {
	to.holder, to.term = q.config.Routes.Route(r.Check.Partition)
	return to
}

// IsPending reports whether a refund of key is not confirmed yet, whose hold is at most the given one. A confirmation by an earlier
// holder does not count: such a refund is queued again, without waiting for its review. The new holder may have started from a
// replica with the charge and without the refund.
func (q *Refunds) IsPending(key string, upTo uint64) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if k := q.confirmed.byKey[key]; k != nil {
		k.follow(q.routeOf(&k.all[0].refund), func(r *Refund) { q.push(q.config.Now(), r) })
	}
	return q.queue.Contains(func(r *Refund) bool { return r.Hold <= upTo && r.Check.Request.Key == key })
}

// AreDone reports whether no refund is left.
func (q *Refunds) AreDone() bool { return !q.queue.Contains(func(*Refund) bool { return true }) }

// Failures returns how many refunds were given up.
func (q *Refunds) Failures() uint64 { return q.failures.Load() }

// Run sends refunds until ctx ends.
func (q *Refunds) Run(ctx context.Context) error { return q.queue.Run(ctx, q.sendBatch) }

// sendBatch sends all refunds of batch to the holders that this node knows. It returns the refunds that were not confirmed.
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
