package election

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/roles"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/internal/wait"
)

// A holder with RoleAuto retires before it leaves: it finds a successor, which takes its seat on the ring.
//
// A deployment starts and stops many nodes at once, and each such wave takes processor time from the holders. So waves and moves
// take turns. A holder names its successor only after the wave, which has also brought the best successors. And the wave's nodes
// turn ready only after the moves, so that the next wave waits.

const (
	// calmAfter is how long no node must have joined or left before a holder names its successor. calmWait bounds that wait.
	calmAfter = 400 * time.Millisecond
	calmWait  = 8 * time.Second

	// lateWait is how long a holder waits for its shortage of processor time to end. If it lasts, the moves need the remaining time.
	lateWait = 2 * time.Second

	// fewAtOnce is how many holders hand over to successors at the same time, if they are short of processor time.
	fewAtOnce = 2

	// SuccessorWait is how long a holder waits for a successor in all. After that the other holders get its partitions.
	SuccessorWait = 12 * time.Second
)

// A retirement is the state of this node's retirement. The fields that are not atomic belong to the caller of Review.
type retirement struct {
	began     time.Time
	changedAt time.Time // when a node last joined or left
	runs      uint64    // a hash of the members at that time
	wasLate   bool      // this node has been short of processor time since it began

	isSettled atomic.Bool // this node has a successor, or goes without one
	isOver    atomic.Bool // this node has handed over its partitions
}

// mayName reports whether this holder may name its successor. The argument isLate is true if it is short of processor time.
func (r *retirement) mayName(members []gossip.Member, self gossip.Member, isLate bool) bool {
	now, runs, ahead := time.Now(), uint64(0), 0
	for _, m := range members {
		runs += m.RunID()
		if m.Retiring && (m.Successor != 0 || m.ID < self.ID) {
			ahead++
		}
	}
	if r.began.IsZero() {
		r.began = now
	}
	if runs != r.runs {
		r.runs, r.changedAt = runs, now
	}
	r.wasLate = r.wasLate || isLate
	isCalm := now.Sub(r.changedAt) >= calmAfter && (!isLate || now.Sub(r.began) >= lateWait) && (!r.wasLate || ahead < fewAtOnce)
	return isCalm || now.Sub(r.began) >= calmWait
}

// reviewRetirement names the successor of this holder, which is about to leave. The retirement is settled once the successor counts
// for the majority, or there will be none.
func (e *Election) reviewRetirement(g *gossip.Gossip, members []gossip.Member, self gossip.Member) {
	r := &e.retirement
	if r.isSettled.Load() {
		self.Retiring = self.Retiring && !r.isOver.Load()
		g.SetStanding(self.Standing)
		return
	}
	next, ok := roles.Successor(members, self, e.config.Holders)
	if !ok || !e.config.Auto {
		r.isSettled.Store(true)
		return
	}
	if self.Retiring = true; self.Successor != 0 || r.mayName(members, self, read(e, (*core.Core).WasLate)) {
		self.Successor = next.RunID()
	}
	g.SetStanding(self.Standing)
	switch {
	case self.Successor == 0:
		e.wakeAfter(calmAfter / 4)
	case next.Candidate:
	case read(e, func(c *core.Core) bool { return c.IsJoining(next.ID) }):
		e.wakeAfter(timing.Tick)
	default:
		e.config.Log.Info("a successor takes over", "peer", next.ID)
		r.isSettled.Store(true)
	}
}

// AwaitSuccessor returns when this node, which is about to leave, has a successor or needs none. It waits at most SuccessorWait,
// and at most three fifths of the time until ctx ends. Any goroutine may call it.
func (e *Election) AwaitSuccessor(ctx context.Context, v *peers.View, isGateway bool) {
	r := &e.retirement
	defer r.isSettled.Store(true)
	if !e.config.Auto || isGateway || !v.HasCandidate() {
		return
	}
	most := SuccessorWait
	if end, ok := ctx.Deadline(); ok {
		most = min(most, time.Until(end)*3/5)
	}
	ctx, cancel := context.WithTimeout(ctx, most)
	defer cancel()
	wait.Signal(e.due)
	if wait.Poll(ctx, r.isSettled.Load) != nil {
		e.config.Log.Warn("no successor has taken over, so the other holders get this node's keys", "waited", most, "took", most)
	}
}

// EndRetirement announces that this node has handed over its partitions. Any goroutine may call it.
func (e *Election) EndRetirement() {
	e.retirement.isOver.Store(true)
	wait.Signal(e.due)
}
