// Package commit implements group commit for changes with the durability sync. Each heir has a queue, and one more is for changes
// that need only the journal. A queue has one batch under way at a time, and the changes that arrive meanwhile form the next. No
// change waits for a timer, so batches grow only with the load.
package commit

import (
	"context"
	"math"
	"strings"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/persist"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// Config is the configuration of a Committer. All fields are required.
type Config struct {
	Driver  *driver.Driver
	Peers   *peers.Directory
	Journal *persist.Journal
	Guard   *crash.Guard
	Now     func() bucket.Instant

	PeerWait, SlowWait time.Duration // after these, a silent and a slow heir are late

	IsJournalRejection func(*protocol.Ask) bool // reports whether an heir has responded that its journal fails
}

// An Outcome is the result of waiting for a Change. In any case the bucket keeps the change.
type Outcome uint8

// The outcomes.
const (
	pending       Outcome = iota
	Durable               // the journal and the heir have the change, as far as they exist
	Unconfirmed           // the wait has ended, the queue is full, or this node has lost the partition
	JournalFailed         // here or at the heir
)

// A Change is a change that this node has made to one of its buckets.
type Change struct {
	core.SyncChange
	Deadline  bucket.Instant
	IsUrgent  bool // it goes first, and a full queue accepts it
	FailsFast bool // it does not wait for an heir that is late
}

// A waiter is a Change during Wait. Its SyncChange is guarded by the core's lock, and the rest by Committer.mu.
type waiter struct {
	Change
	outcome  Outcome
	isQueued bool           // it is in a queue or in a batch
	since    bucket.Instant // when Wait began
	retryAt  bucket.Instant // when to queue it, unless it is queued
	woken    chan struct{}  // of its call of Wait
}

// finish ends w's wait, unless that has ended.
func (w *waiter) finish(o Outcome) {
	if w.outcome == pending {
		w.outcome = o
		wait.Signal(w.woken)
	}
}

// retry returns w to its caller, which queues it again at the given time.
func (w *waiter) retry(at bucket.Instant) {
	w.isQueued, w.retryAt = false, at
	wait.Signal(w.woken)
}

// nextRetry returns the end of a pause that grows with the time that w has waited.
func (w *waiter) nextRetry(now bucket.Instant) bucket.Instant {
	return now + bucket.Instant(min(max(now.Sub(w.since)/4, timing.MinReplicaPause), timing.MaxReplicaPause))
}

// A Committer makes changes durable. It is safe for concurrent use.
type Committer struct {
	config Config

	mu     sync.Mutex             // taken after the core's lock
	queues map[ring.Member]*queue // by heir, "" for none; only those with work; guarded by mu
}

// New returns an idle Committer.
func New(c Config) *Committer { return &Committer{config: c, queues: make(map[ring.Member]*queue)} }

// Wait blocks until each change is durable, has failed or has reached its deadline, or until ctx ends. It follows a change of heir,
// and repeats lost messages. It returns the outcomes in the order of the changes, and keeps none of their memory.
func (c *Committer) Wait(ctx context.Context, changes []Change) []Outcome {
	now, woken := c.config.Now(), make(chan struct{}, 1)
	all := make([]waiter, len(changes))
	for i, change := range changes {
		change.Key, change.ID = strings.Clone(change.Key), strings.Clone(change.ID)
		all[i] = waiter{Change: change, since: now, retryAt: now, woken: woken}
	}
	c.enqueue(now, all)
	for ctx.Err() == nil {
		now = c.config.Now()
		next := c.expire(now, all)
		if next == never {
			break
		}
		if next <= now {
			c.enqueue(now, all)
			continue
		}
		timer := time.NewTimer(next.Sub(now))
		select {
		case <-woken:
		case <-timer.C:
		case <-ctx.Done():
		}
		timer.Stop()
	}
	c.expire(never, all)
	outcomes := make([]Outcome, len(all))
	for i := range all {
		outcomes[i] = all[i].outcome // it is final, so it needs no lock
	}
	return outcomes
}

const never bucket.Instant = math.MaxInt64

// expire ends the waits whose deadlines have passed. It returns the next deadline or retry of the others.
func (c *Committer) expire(now bucket.Instant, all []waiter) (next bucket.Instant) {
	c.mu.Lock()
	defer c.mu.Unlock()
	next = never
	for i := range all {
		switch w := &all[i]; {
		case w.outcome != pending:
		case now >= w.Deadline:
			w.outcome = Unconfirmed
		case w.isQueued:
			next = min(next, w.Deadline)
		default:
			next = min(next, w.Deadline, w.retryAt)
		}
	}
	return next
}

// withCore calls the given function under the core's lock and mu.
func (c *Committer) withCore(do func(n *core.Core)) {
	c.config.Driver.Inspect(func(n *core.Core) {
		c.mu.Lock()
		defer c.mu.Unlock()
		do(n)
	})
}

// enqueue adds the waiters that are due to the queues of their heirs.
func (c *Committer) enqueue(now bucket.Instant, all []waiter) {
	c.withCore(func(n *core.Core) {
		for i := range all {
			w := &all[i]
			if w.outcome != pending || w.isQueued || now < w.retryAt {
				continue
			}
			heir, ok := w.Keeper(n)
			if ok && heir == "" && !c.config.Journal.IsEnabled() {
				w.outcome = Durable
			} else if w.isQueued = ok && c.open(heir) && c.queues[heir].add(w); !w.isQueued {
				w.outcome = Unconfirmed
			}
		}
	})
}

// open starts the queue of heir, unless it runs. It returns false if the node is stopping. The caller holds mu.
func (c *Committer) open(heir ring.Member) bool {
	if c.queues[heir] == nil {
		if q := (&queue{committer: c, config: &c.config, heir: heir}); c.config.Guard.Go(q.run) {
			c.queues[heir] = q
		}
	}
	return c.queues[heir] != nil
}
