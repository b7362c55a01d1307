package cluster

import (
	"context"
	"errors"
	"sync"
	"syscall"
	"time"

	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/crash"
)

const (
	// suspectPause is the shortest time between two examinations of a living member, however often its connection breaks.
	suspectPause = 100 * time.Millisecond

	// exitProbeWait is the timeout of a gossip probe that confirms an exit. Each failover after a crash waits that long.
	exitProbeWait = 100 * time.Millisecond

	// firewalledProbes is how many probes in a row must fail for a member that has passed one while its peer port was closed.
	// Such a member is probed continually, and a brief stall must not count as its exit.
	firewalledProbes = 8
)

// An exitDetector finds members whose processes have exited, sooner than gossip does. These stop counting for the quorum, so a
// wrong verdict causes a split brain. A closed peer port is not enough, because firewalls also refuse connections: a gossip probe
// must fail too. The verdict is withdrawn if the member responds again.
type exitDetector struct {
	suspects chan *member       // members that closed their connection, or refuse connections
	rechecks chan gossip.Member // members that count as exited, although gossip still reports them
	exited   chan core.Run      // verdicts
	revived  chan core.Run      // withdrawn verdicts
}

func newExitDetector() exitDetector {
	const queued = 64
	return exitDetector{
		suspects: make(chan *member, queued), rechecks: make(chan gossip.Member, queued),
		exited: make(chan core.Run), revived: make(chan core.Run),
	}
}

// suspect has m examined, unless that is under way. It does not block.
func (e *exitDetector) suspect(m *member) {
	if m.suspected.Swap(true) {
		return
	}
	select {
	case e.suspects <- m:
	default: // the queue is full; the next error of m queues it again
		m.suspected.Store(false)
	}
}

// recheck has those members examined again that count as exited. It does not block.
func (e *exitDetector) recheck(members []gossip.Member, exited exitedRuns) {
	for _, m := range members {
		if exited.has(m) {
			select {
			case e.rechecks <- m:
			default: // the queue is full; the next call queues it again
			}
		}
	}
}

// run examines members until ctx ends.
func (e *exitDetector) run(ctx context.Context, p portProbes) error {
	var examining sync.WaitGroup
	defer examining.Wait()
	report := func(to chan<- core.Run, m gossip.Member) {
		select {
		case to <- core.Run{ID: m.ID, Boot: m.Boot}:
		case <-ctx.Done():
		}
	}
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case m := <-e.suspects:
			crash.Go(ctx, &examining, func() {
				defer m.suspected.Store(false)
				if p.hasExited(ctx, m.Member) {
					report(e.exited, m.Member)
				}
			})
		case m := <-e.rechecks:
			crash.Go(ctx, &examining, func() {
				if p.responds(ctx, m) {
					report(e.revived, m)
				}
			})
		}
	}
}

// portProbes reach the two ports of a member.
type portProbes struct {
	peer   func(ctx context.Context, addr string) (Hello, error)
	gossip func(ctx context.Context, m gossip.Member) bool
}

// greet reports whether m responds at its peer port, and whether that port refuses connections or belongs to another run. Neither
// is true after a timeout.
func (p portProbes) greet(ctx context.Context, m gossip.Member) (responds, isClosed bool) {
	ctx, cancel := context.WithTimeout(ctx, greetWait)
	defer cancel()
	h, err := p.peer(ctx, m.Peer)
	if err != nil {
		return false, errors.Is(err, syscall.ECONNREFUSED)
	}
	return h.Boot == m.Boot, h.Boot != m.Boot
}

// responds reports whether m responds at either port.
func (p portProbes) responds(ctx context.Context, m gossip.Member) bool {
	if p.gossip(ctx, m) {
		return true
	}
	responds, _ := p.greet(ctx, m)
	return responds
}

// hasExited reports whether m's peer port is closed and its gossip is silent. It blocks for as long as only the former is true.
func (p portProbes) hasExited(ctx context.Context, m gossip.Member) bool {
	gossips := func() bool {
		ctx, cancel := context.WithTimeout(ctx, exitProbeWait)
		defer cancel()
		return p.gossip(ctx, m)
	}
	pause := func() {
		select {
		case <-time.After(suspectPause):
		case <-ctx.Done():
		}
	}
	for left := 1; left > 0 && ctx.Err() == nil; {
		switch responds, isClosed := p.greet(ctx, m); {
		case responds:
			pause()
			return false
		case !isClosed:
			return false
		case gossips():
			left = firewalledProbes
			pause()
		default:
			left--
		}
	}
	return ctx.Err() == nil
}
