package members

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/cluster/protocol"
)

const (
	// suspectPause is the minimum interval between probes of a live member.
	suspectPause = 100 * time.Millisecond

	// exitRelayWait is the indirect probe's timeout. It delays failover only if a relay hangs.
	exitRelayWait = 250 * time.Millisecond

	// firewalledProbes consecutive probes must fail for a member seen alive behind a closed port,
	// so that a brief stall does not count as an exit.
	firewalledProbes = 8
)

// exits detects exited processes faster than gossip. They may leave the quorum, so a false positive
// can cause a split brain. Firewalls also refuse connections, so a gossip probe and a relayed probe
// must fail too. Any response withdraws the verdict.
type exits struct {
	probes  *probes
	tasks   *tasks
	changed chan<- struct{}
	relayOf func(*gossip.Member) protocol.Endpoint

	mu       sync.Mutex
	examined Incarnations                   // being probed; guarded by mu
	exited   Incarnations                   // kept while gossip lists them; guarded by mu
	dropped  map[core.Incarnation]time.Time // exited, and since when gossip has not listed them; guarded by mu
}

// suspect probes m, which has closed its connection or refuses connections, and records it if it has
// exited.
func (e *exits) suspect(m *gossip.Member) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.exited.Has(m) {
		e.examine(m, func(ctx context.Context) {
			if e.hasExited(ctx, m) {
				e.add(m)
			}
		})
	}
}

// suspectAbsent examines m, which gossip has dropped, and calls onExit instead of recording a verdict.
// There is time to rule out a paused process behind a firewalled peer port.
func (e *exits) suspectAbsent(m *gossip.Member, onExit func(*gossip.Member)) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.examine(m, func(ctx context.Context) {
		if e.hasExited(ctx, m) && !e.probes.keepsConnection(ctx, m, func() {}) && ctx.Err() == nil {
			onExit(m)
		}
	})
}

// recheck probes exited members directly. The link monitor tries relays.
func (e *exits) recheck() {
	e.mu.Lock()
	defer e.mu.Unlock()
	for inc := range e.exited {
		if m := e.probes.byIncarnation(inc); m != nil {
			e.verify(m)
		}
	}
}

// verify withdraws the verdict on m if it responds. The caller holds mu.
func (e *exits) verify(m *gossip.Member) {
	e.examine(m, func(ctx context.Context) {
		if e.probes.respondsDirectly(ctx, m) {
			e.withdraw(m)
		}
	})
}

// examine starts f, unless an examination of m is under way. The caller holds mu.
func (e *exits) examine(m *gossip.Member, f func(context.Context)) {
	if !e.examined.Has(m) && e.tasks.start(func(ctx context.Context) {
		f(ctx)
		e.mu.Lock()
		defer e.mu.Unlock()
		delete(e.examined, incarnationOf(m))
	}) {
		e.examined[incarnationOf(m)] = struct{}{}
	}
}

func (e *exits) add(members ...*gossip.Member) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, m := range members {
		e.exited[incarnationOf(m)] = struct{}{}
	}
	wait.Signal(e.changed)
}

func (e *exits) withdraw(m *gossip.Member) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.exited.Has(m) {
		delete(e.exited, incarnationOf(m))
		wait.Signal(e.changed)
	}
}

// collect returns the exited incarnations, and moves those that gossip has dropped to e.dropped. A
// process's last message can arrive after that, and makes gossip list it again.
func (e *exits) collect(now time.Time) Incarnations {
	e.mu.Lock()
	defer e.mu.Unlock()
	for inc, at := range e.dropped {
		if now.Sub(at) > keepFormer {
			delete(e.dropped, inc)
		} else if m := e.probes.byIncarnation(inc); m != nil {
			delete(e.dropped, inc)
			e.exited[inc] = struct{}{}
			e.verify(m)
		}
	}
	all := maps.Clone(e.exited)
	for inc := range all {
		if e.probes.byIncarnation(inc) == nil {
			delete(e.exited, inc)
			e.dropped[inc] = now
		}
	}
	return all
}

// hasExited reports whether m's peer port is closed and no probe reaches it. It blocks while the
// port is closed but m responds to probes. If the direct link is known to be broken, the port is
// tested only through the relay.
func (e *exits) hasExited(ctx context.Context, m *gossip.Member) bool {
	for left := 1; left > 0 && ctx.Err() == nil; {
		switch responds, isClosed := e.probes.handshake(ctx, m, e.relayOf(m)); {
		case responds, !isClosed && e.relayOf(m).ID != "":
			clock.Pause(ctx, suspectPause)
			return false
		case !isClosed:
			return false
		case e.isAlive(ctx, m, left == 1 && !m.Draining):
			left = firewalledProbes
			clock.Pause(ctx, suspectPause)
		default:
			left--
		}
	}
	return ctx.Err() == nil
}

func (e *exits) isAlive(ctx context.Context, m *gossip.Member, useRelay bool) bool {
	ctx, cancel := context.WithTimeout(ctx, exitRelayWait)
	defer cancel()
	var indirect sync.WaitGroup
	isRelayed := false
	if useRelay {
		crash.Go(ctx, &indirect, func() { _, isRelayed = e.probes.findRelay(ctx, m, false) })
	}
	soon, stop := context.WithTimeout(ctx, timing.ExitProbeWait)
	defer stop()
	gossips := e.probes.gossip.Probe(soon, *m)
	indirect.Wait()
	return gossips || isRelayed
}
