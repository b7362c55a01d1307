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
	"github.com/noriahq/noria/cluster/internal/core"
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
	Pending       Outcome = iota
	Durable               // in the journal and at the heir, where those exist
	Unconfirmed           // timeout, full queue or lost partition
	JournalFailed         // here or at the heir
)

// A Change is a local bucket update.
type Change struct {
	core.SyncChange
	Deadline  bucket.Instant
	IsUrgent  bool // it has priority, and a full queue accepts it
	FailsFast bool // it does not wait for an heir that is late
}

// A waiter is a Change in a Group. Its SyncChange is guarded by the core's lock, and the rest by Committer.mu.
type waiter struct {
	Change
	outcome  Outcome
	isQueued bool           // it is in a queue or in a batch
	since    bucket.Instant // when its Group began
	retryAt  bucket.Instant // when to queue it, unless it is queued
	woken    chan struct{}  // shared within its Group
}

func (w *waiter) finish(o Outcome) {
	if w.outcome == Pending {
		w.outcome = o
		wait.Signal(w.woken)
	}
}

// retry returns w to its caller, which queues it again at the given time.
func (w *waiter) retry(at bucket.Instant) {
	w.isQueued, w.retryAt = false, at
	wait.Signal(w.woken)
}

// awaitsMerge reports whether w, whose partition this node has lost, is in a copy that was set aside
// after a split brain. Merging that copy adds w's charge, so a retry is deduplicated only once the
// holder has its request ID.
func (w *waiter) awaitsMerge(n *core.Core) bool {
	return w.ID != "" && !w.FailsFast && n.IsUnmerged(w.Partition)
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

// Wait blocks until each change is durable, fails or times out, or ctx ends. Outcomes are in the
// order of changes, which it does not retain.
func (c *Committer) Wait(ctx context.Context, changes []Change) []Outcome {
	g := c.Begin(changes)
	g.Wait(ctx, Never)
	return g.Outcomes()
}

// A Group is the changes that one goroutine waits for. While it waits, they follow heir changes,
// and lost messages are resent. When the context of a wait ends, pending changes become Unconfirmed.
type Group struct {
	committer *Committer
	all       []waiter
	woken     chan struct{}
	pending   int // as of the last wait
}

// Begin queues changes, which it does not retain.
func (c *Committer) Begin(changes []Change) *Group {
	g := &Group{committer: c, all: make([]waiter, len(changes)), woken: make(chan struct{}, 1), pending: len(changes)}
	now := c.config.Now()
	for i, change := range changes {
		change.Key, change.ID = strings.Clone(change.Key), strings.Clone(change.ID)
		g.all[i] = waiter{Change: change, since: now, retryAt: now, woken: g.woken}
	}
	c.enqueue(now, g.all)
	return g
}

// Wait blocks until no change is pending, or until end.
func (g *Group) Wait(ctx context.Context, end bucket.Instant) { g.waitUntil(ctx, end, 0) }

// WaitAny blocks until fewer changes are pending than after the last wait, or none.
func (g *Group) WaitAny(ctx context.Context) { g.waitUntil(ctx, Never, max(g.pending-1, 0)) }

func (g *Group) waitUntil(ctx context.Context, end bucket.Instant, maxPending int) {
	for ctx.Err() == nil {
		now := g.committer.config.Now()
		next := g.expire(now)
		if g.pending <= maxPending || now >= end {
			return
		}
		if next <= now {
			g.committer.enqueue(now, g.all)
			continue
		}
		timer := time.NewTimer(min(next, end).Sub(now))
		select {
		case <-g.woken:
		case <-timer.C:
		case <-ctx.Done():
		}
		timer.Stop()
	}
	g.expire(Never)
}

// Outcomes returns the current outcomes, in the order of the changes. Only Pending can still change.
func (g *Group) Outcomes() []Outcome {
	outcomes := make([]Outcome, len(g.all))
	if g.pending > 0 { // final outcomes need no lock
		g.committer.mu.Lock()
		defer g.committer.mu.Unlock()
	}
	for i := range g.all {
		outcomes[i] = g.all[i].outcome
	}
	return outcomes
}

// Never is an instant that no clock reaches.
const Never bucket.Instant = math.MaxInt64

// expire ends the waits whose deadlines have passed. It counts the others, and returns their next
// deadline or retry.
func (g *Group) expire(now bucket.Instant) (next bucket.Instant) {
	g.committer.mu.Lock()
	defer g.committer.mu.Unlock()
	next, g.pending = Never, 0
	for i := range g.all {
		switch w := &g.all[i]; {
		case w.outcome != Pending:
		case now >= w.Deadline:
			w.outcome = Unconfirmed
		case w.isQueued:
			next, g.pending = min(next, w.Deadline), g.pending+1
		default:
			next, g.pending = min(next, w.Deadline, w.retryAt), g.pending+1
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
			if w.outcome != Pending || w.isQueued || now < w.retryAt {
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
