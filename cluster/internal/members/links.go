package members

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

const (
	// A direct probe starts directLead before the indirect ones, and ends directGrace after them. It
	// is cheaper, so if only an indirect probe succeeds, the cause is not a stall or overload.
	directLead  = 300 * time.Millisecond
	directGrace = 100 * time.Millisecond

	// Probe intervals for a suspect link, a broken one, and a silent member.
	suspectInterval = 500 * time.Millisecond
	brokenInterval  = time.Second
	silentInterval  = 2 * time.Second

	// A link is broken once all probe rounds for brokenAfter have reached the member only
	// indirectly. No state follows from fewer than minRounds rounds.
	brokenAfter = 3 * time.Second
	minRounds   = 2

	// Beyond maxLinks, links to gateways are not monitored.
	maxLinks = 64
)

type probeResult uint8

const (
	foundDirect   probeResult = iota // the direct link works
	foundRelay                       // it does not, but the member responds through a relay
	foundIsolated                    // connections fail on all routes, but the member responds to gossip
	foundNothing                     // the member may be dead, stalled, overloaded or partitioned away
)

// A link is the route to a member whose requests have failed.
type link struct {
	hasResponded    bool // since the first error
	hasDisconnected bool // an error other than a timeout; responses on other streams do not clear it

	via        protocol.Endpoint // the relay in use; zero for none
	needsRelay bool              // minRounds consecutive rounds have reached the member only through one
	last       probeResult
	rounds     int       // consecutive rounds with the last result
	since      time.Time // since when all rounds have found the member alive; zero if the last one has not
	isBroken   bool
	isExcluded bool // the member is left out of the view
}

// record adds a round that lasted from began until now. via belongs to foundRelay.
func (k *link) record(f probeResult, via protocol.Endpoint, began, now time.Time) {
	if f != k.last {
		k.last, k.rounds = f, 0
	}
	k.rounds++
	switch f {
	case foundDirect:
		*k = link{}
		return
	case foundNothing:
		k.since, k.isBroken = time.Time{}, k.isBroken && k.rounds < minRounds
		if !k.needsRelay { // the relay may have reached a member that was exiting, and may have exited too
			k.via = protocol.Endpoint{}
		}
		return
	case foundRelay:
		k.via, k.isExcluded = via, false
		k.needsRelay = k.needsRelay || k.rounds >= minRounds
	case foundIsolated:
		k.via = protocol.Endpoint{}
	}
	if k.since.IsZero() {
		k.since = began
	} else if now.Sub(k.since) >= brokenAfter {
		k.isBroken = true
	}
}

func (k *link) isIsolated() bool { return k.last == foundIsolated && k.rounds >= minRounds }

// links monitors failed links until they recover. Healthy ones cost nothing.
type links struct {
	probes  *probes
	tasks   *tasks
	changed chan<- struct{}
	onAlive func(*gossip.Member)
	isSlow  func(ring.Member) bool
	log     *slog.Logger

	mu            sync.Mutex
	byIncarnation map[core.Incarnation]*link // each has a goroutine in monitor; guarded by mu
}

func (l *links) suspect(m *gossip.Member, hasDisconnected bool) {
	inc := incarnationOf(m)
	l.mu.Lock()
	defer l.mu.Unlock()
	switch k := l.byIncarnation[inc]; {
	case k != nil:
		k.hasDisconnected = k.hasDisconnected || hasDisconnected
	case l.probes.relayer == nil, m.Gateway && len(l.byIncarnation) >= maxLinks:
	case l.tasks.start(func(ctx context.Context) { l.monitor(ctx, inc) }):
		l.byIncarnation[inc] = &link{hasDisconnected: hasDisconnected}
	}
}

func (l *links) onResponse(m *gossip.Member) {
	l.update(incarnationOf(m), func(k *link) { k.hasResponded = true })
}

// update changes a monitored link, and returns its old and new states.
func (l *links) update(inc core.Incarnation, change func(*link)) (was, is link) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if k := l.byIncarnation[inc]; k != nil {
		was = *k
		change(k)
		is = *k
	}
	return was, is
}

// state returns the link to inc. It is zero if inc is not monitored.
func (l *links) state(inc core.Incarnation) link {
	k, _ := l.update(inc, func(*link) {})
	return k
}

func (l *links) relayOf(m *gossip.Member) protocol.Endpoint { return l.state(incarnationOf(m)).via }

func (l *links) isFailing(m *gossip.Member) bool {
	return l.state(incarnationOf(m)).last != foundDirect
}

// monitor probes inc until the direct link works, or inc stops being a member.
func (l *links) monitor(ctx context.Context, inc core.Incarnation) {
	defer l.remove(inc)
	k, needsProbe := l.awaitSilence(ctx, inc)
	if !needsProbe {
		return
	}
	for m := l.probes.byIncarnation(inc); m != nil && ctx.Err() == nil; m = l.probes.byIncarnation(inc) {
		began := time.Now()
		f, via, cause := l.probeRound(ctx, m, k.via)
		if ctx.Err() != nil || l.probes.byIncarnation(inc) == nil {
			return
		}
		var was link
		was, k = l.update(inc, func(k *link) { k.record(f, via, began, time.Now()) })
		l.apply(m, was, k, cause)
		clock.Pause(ctx, l.interval(m, k)-time.Since(began))
		if f == foundDirect {
			return
		}
	}
}

// awaitSilence returns false if the member responds before a probe is due. Busy members are not
// probed: up to three handshakes from every node could cost them their quorum.
func (l *links) awaitSilence(ctx context.Context, inc core.Incarnation) (k link, needsProbe bool) {
	for delay := timing.LinkDelay; clock.Pause(ctx, delay); delay = suspectPause {
		k = l.state(inc)
		switch {
		case k.hasDisconnected:
			return k, true
		case k.hasResponded:
			return k, false
		case !l.isSlow(inc.ID):
			return k, true
		}
	}
	return k, false
}

func (l *links) remove(inc core.Incarnation) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.byIncarnation, inc)
}

func (l *links) interval(m *gossip.Member, k link) time.Duration {
	interval := suspectInterval
	switch {
	case k.last == foundNothing && k.rounds >= minRounds:
		interval = silentInterval
	case k.last == foundNothing, k.isBroken:
		interval = brokenInterval
	}
	if l.probes.isBetweenHolders(m) {
		return interval
	}
	return l.probes.scale(interval)
}

// apply acts on a round that has changed the link to m. cause is the error of its direct probe.
func (l *links) apply(m *gossip.Member, was, is link, cause error) {
	l.probes.relayer.Route(m.ID, is.via)
	if is.last == foundRelay {
		l.onAlive(m)
	}
	if was.isBroken != is.isBroken || was.isIsolated() != is.isIsolated() || was.isExcluded != is.isExcluded {
		wait.Signal(l.changed)
	}
	switch {
	case is.via != was.via && is.via.ID != "":
		l.log.Warn("direct link to peer is broken, using a relay", "peer", m.ID, "relay", is.via.ID, "err", cause)
	case is.isIsolated() && !was.isIsolated():
		l.log.Warn("peer is alive, but its peer port is unreachable on all routes", "peer", m.ID, "err", cause)
	case is.last == foundDirect && (was.via.ID != "" || was.isBroken || was.isIsolated()):
		l.log.Info("direct link to peer is restored", "peer", m.ID)
	}
}

// probeRound probes m directly and, unless that succeeds promptly, indirectly, preferring via. The
// error is the direct probe's.
func (l *links) probeRound(ctx context.Context, m *gossip.Member, via protocol.Endpoint) (probeResult, protocol.Endpoint, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	pending, onResult := context.WithCancel(ctx)
	defer onResult()
	began := time.Now()
	var direct sync.WaitGroup
	var err error
	crash.Go(ctx, &direct, func() {
		defer onResult()
		if _, err = l.probes.relayer.Probe(ctx, endpointOf(m), protocol.Endpoint{}); err == nil {
			cancel()
		}
	})
	f := foundNothing
	clock.Pause(pending, directLead)
	if ctx.Err() == nil {
		f, via = l.probeIndirectly(ctx, m, via)
	}
	isRestored := false
	if f == foundRelay {
		clock.Pause(pending, directGrace/2)
		isRestored = l.probeAgain(pending, m)
	} else {
		clock.Pause(pending, max(directGrace, HandshakeWait-time.Since(began)))
	}
	cancel()
	direct.Wait()
	switch {
	case err == nil, isRestored:
		f = foundDirect
	case f == foundIsolated && errors.Is(err, protocol.ErrPeerSilent): // an overloaded member may manage a ping, but no handshake
		f = foundNothing
	case errors.Is(err, context.Canceled):
		err = protocol.ErrPeerSilent
	}
	return f, via, err
}

// probeAgain reports whether m responds to a new direct probe in the rest of directGrace, while the first is
// pending. The relayed probe may have won only because m has just stopped being slow.
func (l *links) probeAgain(pending context.Context, m *gossip.Member) bool {
	if pending.Err() != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(pending, directGrace/2)
	defer cancel()
	_, err := l.probes.relayer.Probe(ctx, endpointOf(m), protocol.Endpoint{})
	return err == nil
}

func (l *links) probeIndirectly(ctx context.Context, m *gossip.Member, via protocol.Endpoint) (probeResult, protocol.Endpoint) {
	if relay := l.probes.byID(via.ID); relay != nil && !relay.Draining {
		if responds, _ := l.probes.handshake(ctx, m, via); responds {
			return foundRelay, via
		}
	}
	if other, ok := l.probes.findRelay(ctx, m); ok {
		return foundRelay, other
	}
	if l.probes.gossip.Probe(ctx, *m) {
		return foundIsolated, protocol.Endpoint{}
	}
	return foundNothing, protocol.Endpoint{}
}

func (l *links) unreachable() (ids []ring.Member) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for inc, k := range l.byIncarnation {
		if m := l.probes.byIncarnation(inc); k.isBroken && m != nil && !m.Gateway {
			ids = append(ids, inc.ID)
		}
	}
	slices.Sort(ids)
	return ids
}

// exclude returns the members that were isolated while they had stepped down (given up their
// partitions), and that no route has reached since.
func (l *links) exclude(steppedDown ring.Member) Incarnations {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := Incarnations{}
	for inc, k := range l.byIncarnation {
		if k.isExcluded = k.isExcluded || inc.ID == steppedDown && k.isIsolated(); k.isExcluded {
			all[inc] = struct{}{}
		}
	}
	return all
}

func (l *links) isExcluded(id ring.Member) bool {
	m := l.probes.byID(id)
	return m != nil && l.state(incarnationOf(m)).isExcluded
}
