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
	"github.com/noriahq/noria/ring"
)

// A holder with RoleAuto retires before it leaves: it finds a successor, which takes its seat on the ring.
//
// A deployment starts and stops many nodes at once, and each such wave takes processor time from the holders. So waves and moves
// take turns. A holder names its successor only after the wave, which has also brought the best successors. And the wave's nodes
// turn ready only after the moves, so that the next wave waits.

const (
	// calmAfter is how long no node must have joined before a holder names its successor. calmWait bounds that wait.
	calmAfter = 400 * time.Millisecond
	calmWait  = 8 * time.Second

	// waveWait is the shortest wait of a holder that leaves together with other nodes, or is short of
	// CPU time. The nodes that replace them may still be starting.
	waveWait = 2 * time.Second

	// admissionTime is how long before it gives up a holder names its successor out of turn.
	admissionTime = 2 * time.Second

	// SuccessorWait is how long a holder waits for a successor in all. After that the other holders get its partitions.
	SuccessorWait = 12 * time.Second
)

// A retirement is the state of this node's retirement. The fields that are not atomic belong to the caller of Review.
type retirement struct {
	began    time.Time
	joinedAt time.Time       // when a node last joined
	runs     map[uint64]bool // the RunID of each member at the last call of mayName

	isUrgent  atomic.Bool // AwaitSuccessor is about to give up, so this node stops waiting for its turn
	isSettled atomic.Bool // this node has a successor, or goes without one
	isOver    atomic.Bool // this node has handed over its partitions
}

// mayName reports whether this holder may name its successor. isLate is true if it is short of CPU time.
//
// members must be gossip's latest ones. The view is not updated while they keep changing, so the
// busiest part of a wave would look calm.
func (r *retirement) mayName(now time.Time, members []gossip.Member, self ring.Member, isLate bool) bool {
	runs, ahead, isWave := make(map[uint64]bool, len(members)), 0, false
	for _, m := range members {
		runs[m.RunID()] = true
		if !r.runs[m.RunID()] {
			r.joinedAt = now
		}
		if m.ID == self {
			continue
		}
		isWave = isWave || m.Retiring || m.Draining
		if m.Retiring && (m.Successor != 0 || m.ID < self) {
			ahead++
		}
	}
	r.runs = runs
	if r.began.IsZero() {
		r.began = now
	}
	waited := now.Sub(r.began)
	if waited < waveWait && (isWave || isLate) {
		return false
	}
	return (now.Sub(r.joinedAt) >= calmAfter || waited >= calmWait) && ahead < maxSuccessions(members)
}

// maxSuccessions returns how many holders hand over to successors at the same time: a quarter, and
// at least two. Each succession makes all nodes connect to the new holder and voids the claims
// under way. Many at once can delay heartbeats until holders lose their quorum.
func maxSuccessions(members []gossip.Member) int {
	return max(2, roles.Wanted(members, 0)/4)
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
	self.Retiring = true
	if self.Successor != 0 || r.isUrgent.Load() || r.mayName(time.Now(), g.Members(), self.ID, read(e, (*core.Core).WasLate)) {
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
		e.config.Log.Info("a successor is taking over", "peer", next.ID)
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
	defer time.AfterFunc(max(most-admissionTime, calmAfter), func() {
		r.isUrgent.Store(true)
		wait.Signal(e.due)
	}).Stop()
	wait.Signal(e.due)
	if wait.Poll(ctx, r.isSettled.Load) != nil {
		e.config.Log.Warn("no successor took over; handing off keys to the other holders", "waited", most, "took", most)
	}
}

// EndRetirement announces that this node has handed over its partitions. Any goroutine may call it.
func (e *Election) EndRetirement() {
	e.retirement.isOver.Store(true)
	wait.Signal(e.due)
}
