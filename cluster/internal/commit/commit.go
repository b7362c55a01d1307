// Package commit implements group commit for sync changes. There is one queue per heir, and one for
// journal-only changes. Each has one batch in flight, while new changes form the next. There is no
// timer, so batches grow only with load.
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
	"github.com/noriahq/noria/ring"
)

// Config is the configuration of a Committer. All fields are required.
type Config struct {
	Driver  *driver.Driver
	Peers   *peers.Directory
	Journal *persist.Journal
	Guard   *crash.Guard
	Now     func() bucket.Instant

	PeerWait, SlowWait time.Duration // timeouts for a silent and a slow heir
}

// An Outcome is the result of waiting for a Change. In any case the bucket keeps the change.
type Outcome uint8

// The outcomes.
const (
	pending       Outcome = iota
	Durable               // in the journal and at the heir, where those exist
	Unconfirmed           // timeout, full queue or lost partition
	JournalFailed         // here or at the heir
)

// A Change is a local bucket update.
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
	woken    chan struct{}  // shared within one Wait
}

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

// awaitsMerge reports whether w, which has lost its partition, is in a copy that was set aside after a
// split brain. The merge will add its charge, so a retry is free only once the holder has its ID.
func (w *waiter) awaitsMerge(n *core.Core) bool {
	return w.ID != "" && !w.FailsFast && n.IsUnsaved(w.Partition)
}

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

// Wait blocks until each change is durable, fails or times out, or ctx ends. It follows heir
// changes and resends lost messages. Outcomes are in the order of changes, which it does not
// retain.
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

func (c *Committer) withCore(do func(n *core.Core)) {
	c.config.Driver.Inspect(func(n *core.Core) {
		c.mu.Lock()
		defer c.mu.Unlock()
		do(n)
	})
}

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
			} else if !ok && w.awaitsMerge(n) {
				w.retryAt = w.nextRetry(now)
			} else if w.isQueued = ok && c.open(heir) && c.queues[heir].add(w); !w.isQueued {
				w.outcome = Unconfirmed
			}
		}
	})
}

// open starts heir's queue if needed. It returns false during shutdown. The caller holds mu.
func (c *Committer) open(heir ring.Member) bool {
	if c.queues[heir] == nil {
		if q := (&queue{committer: c, config: &c.config, heir: heir}); c.config.Guard.Go(q.run) {
			c.queues[heir] = q
		}
	}
	return c.queues[heir] != nil
}
