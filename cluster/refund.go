package cluster

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/ring"
)

// A refund gives back the tokens of one request. The request belongs to an all-or-nothing check that was denied, or whose caller
// has gone.
type refund struct {
	hold  uint64
	check Check
	holds []bucket.Hold  // tokens that this node itself took
	until bucket.Instant // when to give up the refund; once it is confirmed, when to review it

	// The holder that has confirmed the refund, the Instant at which it did, and the number of reviews since then.
	holder  ring.Member
	term    Term
	at      bucket.Instant
	reviews int
}

const (
	// refundFor is how long a refund is retried if no holder confirms it. It equals bucket.HoldFor, because after that
	// time a store does not give the tokens back.
	refundFor = bucket.HoldFor

	// A confirmed refund is reviewed maxReviews times: first after reviewAfter, and then at doubling intervals. A review sends
	// the refund again if a member has been silent since the confirmation, or if the partition has another holder. The new holder
	// may have started with an older replica, or with the buckets of a member that was away.
	reviewAfter = bucket.HoldFor * 3 / 4
	maxReviews  = 1

	maxRefunds  = 1 << 16 // bounds the waiting refunds, and separately the confirmed ones
	refundBatch = 1 << 10 // the most refunds that are sent at once

	minRefundPause = 5 * time.Millisecond // between two rounds
	maxRefundPause = 200 * time.Millisecond
)

// refunds sends refunds after the node has answered its callers. If there are more than maxRefunds, it gives up the oldest, whose
// tokens stay charged.
type refunds struct {
	self   *self
	peers  *peers.Directory
	driver *driver.Driver
	asker  *asker
	holder *holder

	wake chan struct{} // signaled when there is a new refund

	mu        sync.Mutex
	queue     []refund             // the oldest first; guarded by mu
	confirmed [maxReviews][]refund // by their number of reviews, the oldest first; guarded by mu
	sending   []refund             // a copy of the refunds that are being sent, and are in no queue; guarded by mu
	failures  uint64               // refunds that were given up; guarded by mu
}

// add queues r, a new refund.
func (q *refunds) add(now bucket.Instant, r refund) {
	r.until = now + bucket.Instant(refundFor)
	r.cloneStrings()
	q.mu.Lock()
	defer q.mu.Unlock()
	q.push(r)
}

// cloneStrings copies r's strings, because callers may reuse their memory.
func (r *refund) cloneStrings() {
	req := &r.check.Request
	req.Key, req.ID, req.Limit.Zone = strings.Clone(req.Key), strings.Clone(req.ID), strings.Clone(req.Limit.Zone)
}

// push puts r into the queue. The caller holds mu.
func (q *refunds) push(r refund) {
	if len(q.queue) >= maxRefunds {
		q.queue = q.queue[1:]
		q.failures++
	}
	q.queue = append(q.queue, r)
	signal(q.wake)
}

// confirm records that the holder of r's partition has given the tokens back.
func (q *refunds) confirm(now bucket.Instant, r refund) {
	r.at = now
	q.mu.Lock()
	defer q.mu.Unlock()
	q.reviewLater(now, r)
}

// reviewLater keeps r for its next review, unless r has already had maxReviews. The caller holds mu.
func (q *refunds) reviewLater(now bucket.Instant, r refund) {
	if r.reviews == maxReviews {
		return
	}
	r.until = now + bucket.Instant(reviewAfter<<r.reviews)
	list := &q.confirmed[r.reviews]
	if len(*list) >= maxRefunds/maxReviews {
		*list = (*list)[1:]
	}
	*list = append(*list, r)
}

// review queues a confirmed refund again if its holder may have been replaced since. The argument silence is the last Instant at
// which a member did not answer.
func (q *refunds) review(now, silence bucket.Instant, route func(p ring.Partition) (ring.Member, Term)) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i := range q.confirmed {
		list := &q.confirmed[i]
		for len(*list) > 0 && (*list)[0].until <= now {
			r := (*list)[0]
			(*list)[0] = refund{}
			*list = (*list)[1:]
			r.reviews++
			if holder, term := route(r.check.Partition); holder != r.holder || term != r.term || silence >= r.at {
				r.until = now + bucket.Instant(refundFor)
				q.push(r)
			} else {
				q.reviewLater(now, r)
			}
		}
		if len(*list) == 0 {
			*list = nil
		}
	}
}

// nextBatch takes the next refunds off the queue, without those that are too old.
func (q *refunds) nextBatch(now bucket.Instant) (batch []refund) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.queue) > 0 && len(batch) < refundBatch {
		r := q.queue[0]
		q.queue[0] = refund{}
		if q.queue = q.queue[1:]; now > r.until {
			q.failures++
			continue
		}
		batch = append(batch, r)
	}
	if len(q.queue) == 0 {
		q.queue = nil
	}
	q.sending = slices.Clone(batch)
	return batch
}

// requeue queues unconfirmed refunds again.
func (q *refunds) requeue(batch []refund) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.queue = append(q.queue, batch...)
	q.sending = nil
}

// areDone reports whether no refund is left.
func (q *refunds) areDone() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.queue)+len(q.sending) == 0
}

// has reports whether a refund of key is not confirmed yet, whose hold is at most the given one. A confirmation by an earlier
// holder does not count.
func (q *refunds) has(key string, upTo uint64) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.repeatAtSuccessor(key)
	for _, list := range [...][]refund{q.queue, q.sending} {
		for i := range list {
			if r := &list[i]; r.hold <= upTo && r.check.Request.Key == key {
				return true
			}
		}
	}
	return false
}

// repeatAtSuccessor queues the confirmed refunds of key again if it has another holder, without waiting for their review. That
// holder may have started from a replica with the charge and without the refund. The caller holds mu.
func (q *refunds) repeatAtSuccessor(key string) {
	for _, list := range q.confirmed {
		for i := range list {
			r := &list[i]
			if r.check.Request.Key != key {
				continue
			}
			if holder, term := q.driver.Route(r.check.Partition); holder != r.holder || term != r.term {
				r.holder, r.term = holder, term
				again := *r
				again.until, again.reviews = q.self.now()+bucket.Instant(refundFor), maxReviews
				q.push(again)
			}
		}
	}
}

// countFailures returns how many refunds were given up.
func (q *refunds) countFailures() uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.failures
}

// run sends refunds until ctx ends.
func (q *refunds) run(ctx context.Context) error {
	pause := minRefundPause
	for {
		batch := q.nextBatch(q.self.now())
		if len(batch) == 0 {
			pause = minRefundPause
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-q.wake:
			}
			continue
		}
		left := q.sendBatch(ctx, batch)
		q.requeue(left)
		if pause = min(2*pause, maxRefundPause); 2*len(left) <= len(batch) { // most were confirmed, so the holders keep up
			pause = minRefundPause
		}
		if err := q.self.sleep(ctx, pause); err != nil {
			return err
		}
	}
}

// sendBatch sends all refunds of batch to the holders that this node knows. It returns the refunds that were not confirmed.
func (q *refunds) sendBatch(ctx context.Context, batch []refund) (left []refund) {
	asks, members := make([]*Ask, len(batch)), make([]*peers.Member, len(batch))
	v := q.peers.View()
	for i := range batch {
		r := &batch[i]
		if r.holder, r.term = q.driver.Route(r.check.Partition); v == nil || r.holder == q.self.name || v.Member(r.holder) == nil {
			continue
		}
		a, m := q.peers.NewAsk(OpRefund), v.Member(r.holder)
		a.Hold, a.Epoch, a.Wait, a.Most = r.hold, v.Table.Epoch(), q.self.config.PeerWait, moveWait
		a.Checks = append(a.Checks, r.check)
		m.Conn.Ask(a)
		asks[i], members[i] = a, m
	}
	for i, a := range asks {
		r, now, isDone := &batch[i], q.self.now(), false
		switch {
		case a == nil:
			isDone = r.holder == q.self.name && q.driver.Decides(now) && q.holder.refundHere(now, attemptOf(q.self.name, r.hold), []Check{r.check}, r.holds)
		case awaitAsk(ctx, a) == nil: // after ctx's error the transport still uses the ask
			isDone = q.onRefundAnswer(members[i], a)
			q.peers.ReleaseAsk(a)
		}
		if isDone {
			q.confirm(now, *r)
		} else {
			left = append(left, *r)
		}
	}
	return left
}

// onRefundAnswer reports whether m's answer completes the refund. If m is not the holder, it records the holder that m names.
func (q *refunds) onRefundAnswer(m *peers.Member, a *Ask) bool {
	p := a.Checks[0].Partition
	switch {
	case a.Err != nil:
		q.peers.OnError(m, a.Err)
		if q.asker.isGone(m, a.Err) {
			q.driver.Step(func(c *core.Core, _ bucket.Instant) { c.Lost(p, m.ID) })
		}
		return errors.Is(a.Err, ErrAskInvalid)
	case a.Answer.Status == NotHolder:
		q.asker.onNotHolder(m.ID, a, "")
		return false
	}
	m.OnAnswer()
	return true
}
