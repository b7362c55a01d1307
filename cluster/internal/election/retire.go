package election

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/roles"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/ring"
)

// A RoleAuto holder retires before leaving: it names a successor, which takes its ring position.
//
// A rollout replaces nodes in batches, called waves. Each wave costs the holders CPU, so waves and
// handoffs alternate. A holder names its successor after the wave, which also brings the best
// candidates (gateways that can become holders). New nodes become ready only after those holders
// have left, which delays the next wave.
//
// The holders of one wave name their successors together. Taking turns would cost a view change
// for each, and send replicas to holders that are about to leave.

const (
	// A holder waits for quietPeriod without joins, but at most maxQuietWait.
	quietPeriod  = 400 * time.Millisecond
	maxQuietWait = 8 * time.Second

	// waveWait is the minimum wait if others are leaving or CPU is short, because replacements may
	// still be starting.
	waveWait = 2 * time.Second

	// When only admissionTime is left until its timeout, a holder names its successor regardless.
	admissionTime = 2 * time.Second

	// successorWait bounds the whole wait. The other holders then get the partitions.
	successorWait = 12 * time.Second
)

// A retirement is this node's search for a successor. Its non-atomic fields belong to the caller of
// Review.
type retirement struct {
	began    time.Time
	joinedAt time.Time       // when a node last joined
	runs     map[uint64]bool // the IncarnationIDs last seen

	isUrgent  atomic.Bool // AwaitSuccessor is about to time out
	isSettled atomic.Bool // this node has a successor, or goes without one
	isOver    atomic.Bool // this node has handed over its partitions
}

// mayNameSuccessor reports whether the rollout wave is over. It needs gossip's latest members,
// because the view is frozen while they churn. isLate means that CPU is short.
func (r *retirement) mayNameSuccessor(now time.Time, members []gossip.Member, self ring.Member, isLate bool) bool {
	runs, isWave := make(map[uint64]bool, len(members)), false
	for _, m := range members {
		runs[m.IncarnationID()] = true
		if !r.runs[m.IncarnationID()] {
			r.joinedAt = now
		}
		isWave = isWave || m.ID != self && (m.Retiring || m.Draining)
	}
	r.runs = runs
	if r.began.IsZero() {
		r.began = now
	}
	waited := now.Sub(r.began)
	if waited < waveWait && (isWave || isLate) {
		return false
	}
	return now.Sub(r.joinedAt) >= quietPeriod || waited >= maxQuietWait
}

// reviewRetirement names a successor. It is done once the successor is a voter, or there will be
// none.
func (e *Election) reviewRetirement(g *gossip.Gossip, members []gossip.Member, self gossip.Member) {
	r := &e.retirement
	if r.isSettled.Load() {
		self.Retiring = self.Retiring && !r.isOver.Load()
		g.SetElectionState(self.ElectionState)
		return
	}
	next, ok := roles.Successor(members, self, e.config.Holders)
	if !ok || !e.config.Auto {
		r.isSettled.Store(true)
		return
	}
	self.Retiring = true
	if self.Successor != 0 || r.isUrgent.Load() || r.mayNameSuccessor(time.Now(), g.Members(), self.ID, read(e, (*core.Core).WasLate)) {
		self.Successor = next.IncarnationID()
	}
	g.SetElectionState(self.ElectionState)
	switch {
	case self.Successor == 0:
		e.wakeAfter(quietPeriod / 4)
	case next.Candidate:
	case read(e, func(c *core.Core) bool { return c.IsJoining(next.ID) }):
		e.wakeAfter(timing.Tick)
	default:
		e.config.Log.Info("a successor is taking over", "peer", next.ID)
		r.isSettled.Store(true)
	}
}

// AwaitSuccessor waits until this node has a successor or needs none, for at most successorWait and
// 60% of ctx's time, and while timeLeft is positive. Any goroutine may call it.
func (e *Election) AwaitSuccessor(ctx context.Context, v *peers.View, isGateway bool, timeLeft func() time.Duration) {
	r := &e.retirement
	defer r.isSettled.Store(true)
	if !e.config.Auto || isGateway || !v.HasCandidate() {
		return
	}
	timeout := successorWait
	if end, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(end)*3/5)
	}
	wait.Signal(e.due)
	for began := time.Now(); !r.isSettled.Load(); { // wait.Poll slows down, and the handoff is waiting
		waited := time.Since(began)
		limit := waited + min(timeout-waited, timeLeft())
		if waited >= max(limit-admissionTime, quietPeriod) && !r.isUrgent.Swap(true) {
			wait.Signal(e.due)
		} else if waited >= limit || clock.Sleep(ctx, wait.PollTick) != nil {
			e.config.Log.Warn("no successor took over; handing off keys to the other holders", "waited", waited)
			return
		}
	}
}

// EndRetirement announces that this node has handed over its partitions. Any goroutine may call it.
func (e *Election) EndRetirement() {
	e.retirement.isOver.Store(true)
	wait.Signal(e.due)
}
