package members

import (
	"context"
	"errors"
	"log/slog"
	"maps"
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

	// minRelayWait is the least time that relays get before a silent holder is excluded.
	minRelayWait = 400 * time.Millisecond

	// A probe that ends more than maxProbeLateness after its timeout means that this node was stalled
	// or short of CPU, and may have missed the response.
	maxProbeLateness = 50 * time.Millisecond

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

// A link is the state of a member whose requests have failed recently.
type link struct {
	route

	isPending   bool      // it has not responded since the last failure
	isSilent    bool      // no route reaches it, so it is left out of the view; only while isPending
	failedAt    time.Time // when the current series of failures began
	respondedAt time.Time // its last response after a failure, or zero

	// A frozen process and an overloaded one both accept connections without responding. Only one that
	// responded promptly until it fell silent counts as frozen.
	mayBeBusy bool
}

func (k link) isSilentSince(was link) bool {
	return k.isPending && k.respondedAt.Equal(was.respondedAt)
}

// A route is what probes have found since the direct link last worked.
type route struct {
	hasDisconnected bool // an error other than a timeout; responses on other streams do not clear it

	via        protocol.Endpoint // the relay in use; zero for none
	needsRelay bool              // minRounds consecutive rounds have reached the member only through one
	last       probeResult
	rounds     int       // consecutive rounds with the last result
	since      time.Time // since when all rounds have found the member alive; zero if the last one has not
	isBroken   bool
	isExcluded bool // the member has stepped down, and is left out of the view
}

// record adds a round that lasted from began until now. via belongs to foundRelay.
func (k *route) record(f probeResult, via protocol.Endpoint, began, now time.Time) {
	if f != k.last {
		k.last, k.rounds = f, 0
	}
	k.rounds++
	switch f {
	case foundDirect:
		*k = route{}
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

func (k *route) isIsolated() bool { return k.last == foundIsolated && k.rounds >= minRounds }

// links monitors failed links until they recover. Healthy ones cost nothing.
//
// It also excludes a holder from the view once no route has reached it for timing.MaxSilence. Gossip
// alone has no such bound: it probes in random order, and a node that has just joined may miss the
// report of a death. Silence is no evidence of an exit, so the core still counts the holder and waits
// for its fence.
type links struct {
	probes  *probes
	tasks   *tasks
	core    Core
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
	case l.probes.byIncarnation(inc) == nil:
	case k != nil:
		if !k.isPending && !k.hasDisconnected {
			k.failedAt = time.Now()
		}
		k.isPending, k.hasDisconnected = true, k.hasDisconnected || hasDisconnected
	case l.probes.relayer == nil, m.Gateway && len(l.byIncarnation) >= maxLinks:
	case l.tasks.start(func(ctx context.Context) { l.monitor(ctx, inc) }):
		l.byIncarnation[inc] = &link{hasDisconnected: hasDisconnected, isPending: true, failedAt: time.Now()}
	}
}

// onResponse records a response of m on any route, which ends its silence.
func (l *links) onResponse(m *gossip.Member) {
	was, _ := l.update(incarnationOf(m), func(k *link) {
		k.isPending, k.isSilent, k.mayBeBusy, k.respondedAt = false, false, true, time.Now()
	})
	if was.isSilent {
		wait.Signal(l.changed)
	}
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
	k := l.state(incarnationOf(m))
	return k.isPending || k.last != foundDirect
}

// isHeard reports whether m's heartbeats arrive, or a relay has just been found that they have yet to use.
func (l *links) isHeard(m *gossip.Member) bool {
	k := l.state(incarnationOf(m))
	return l.core.ResponsiveFor(m.ID) > 0 || k.last == foundRelay && !k.isBroken && time.Since(k.respondedAt) < timing.Fence
}

// monitor probes inc whenever its direct link fails, until its requests have stopped failing, or it
// stops being a member.
func (l *links) monitor(ctx context.Context, inc core.Incarnation) {
	defer l.remove(inc)
	if l.core.ResponsiveFor(inc.ID) <= 0 {
		l.update(inc, func(k *link) { k.mayBeBusy = true })
	}
	for ctx.Err() == nil && (l.state(inc).rounds > 0 || l.awaitSilence(ctx, inc)) {
		m := l.probes.byIncarnation(inc)
		if m == nil {
			return
		}
		l.runRound(ctx, m)
	}
}

// awaitSilence waits until a probe is due. It returns false once no request has failed for
// timing.MaxSilence. Busy members are not probed: handshakes from every node could cost them their
// quorum.
func (l *links) awaitSilence(ctx context.Context, inc core.Incarnation) bool {
	for delay := timing.LinkDelay; clock.Pause(ctx, delay) && l.probes.byIncarnation(inc) != nil; {
		k := l.state(inc)
		delay = timing.LinkDelay - time.Since(k.failedAt)
		switch {
		case !k.isPending && !k.hasDisconnected:
			delay = min(timing.LinkDelay, timing.MaxSilence-time.Since(k.respondedAt))
			if delay <= 0 {
				return false
			}
		case delay > 0:
		case k.hasDisconnected || !l.isSlow(inc.ID):
			return true
		default:
			delay = suspectPause
		}
	}
	return false
}

// runRound probes m, acts on the result, and waits for the next round.
func (l *links) runRound(ctx context.Context, m *gossip.Member) {
	inc, silence := incarnationOf(m), l.untilExclusion(m)
	k, began := l.state(inc), time.Now()
	isWatched := silence <= timing.MaxSilence && l.mayExclude(m, k) // the round then lasts until the verdict
	var watching sync.WaitGroup
	watch, stop := context.WithCancel(ctx)
	defer stop()
	if isWatched {
		deadline := began.Add(max(silence, l.silenceAfterFence(), directLead+minRelayWait))
		crash.Go(ctx, &watching, func() { l.watch(watch, m, k, deadline) })
	}
	f, via, cause := l.probeRound(ctx, m, func() bool { return isWatched && l.state(inc).isSilentSince(k) })
	if f != foundNothing {
		stop()
	}
	watching.Wait()
	if ctx.Err() != nil || l.probes.byIncarnation(inc) == nil {
		return
	}
	was, k := l.update(inc, func(k *link) { k.record(f, via, began, time.Now()) })
	l.apply(m, was, k, cause)
	pause := l.interval(m, k) - time.Since(began)
	if !isWatched && f == foundNothing && l.mayExclude(m, k) { // the round that excludes it must begin in time
		pause = min(pause, l.untilExclusion(m)-HandshakeWait)
	}
	clock.Pause(ctx, pause)
}

// watch probes m's gossip port, and excludes m unless it responds on some route by deadline. was is
// its link before the round. If m may be busy, an accepted connection counts as a response.
func (l *links) watch(ctx context.Context, m *gossip.Member, was link, deadline time.Time) {
	var connecting sync.WaitGroup
	defer connecting.Wait()
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	onResponse := func() {
		l.onResponse(m)
		cancel()
	}
	if was.mayBeBusy {
		crash.Go(ctx, &connecting, func() { l.probes.keepsConnection(ctx, m, onResponse) })
	}
	for pause := l.probes.scale(suspectPause); ctx.Err() == nil; {
		began := time.Now()
		if l.probes.gossip.Probe(ctx, *m) {
			onResponse()
		}
		clock.Pause(ctx, pause)
		if time.Since(began) > pause+minRelayWait { // this node has stalled, which may have failed the relayed probes too
			return
		}
	}
	late := time.Since(deadline)
	if late >= 0 && late <= maxProbeLateness && l.untilExclusion(m) <= 0 && !l.isSlow(m.ID) && l.mayExclude(m, was) {
		l.update(incarnationOf(m), func(k *link) { k.isSilent = k.isSilentSince(was) })
		wait.Signal(l.changed)
	}
}

// untilExclusion returns the time until the core's last contact with m is timing.MaxSilence old. A
// longer fence adds to it.
func (l *links) untilExclusion(m *gossip.Member) time.Duration {
	return l.core.ResponsiveFor(m.ID) + l.silenceAfterFence()
}

// silenceAfterFence returns what remains of timing.MaxSilence once the core counts a holder as unresponsive.
func (l *links) silenceAfterFence() time.Duration {
	if l.probes.isHolder() {
		return timing.MaxSilence - timing.Fence - timing.Fence/timing.HeartbeatsPerFence
	}
	return timing.MaxSilence - timing.Fence - timing.GatewayHeartbeat
}

// mayExclude reports whether m, with the link k, is a holder whose silence counts. Another holder must
// respond. Otherwise the fault may be in this node's own links, which only gossip's indirect probes can show.
func (l *links) mayExclude(m *gossip.Member, k link) bool {
	isSuspect := !m.Gateway && k.isPending && !k.isSilent && k.last != foundRelay
	return isSuspect && slices.ContainsFunc(l.probes.all(), func(o gossip.Member) bool {
		return !o.Gateway && o.ID != l.probes.self && o.ID != m.ID && l.core.ResponsiveFor(o.ID) > 0
	})
}

func (l *links) remove(inc core.Incarnation) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.byIncarnation, inc)
}

func (l *links) interval(m *gossip.Member, k link) time.Duration {
	interval := suspectInterval
	switch {
	case k.last == foundNothing && k.rounds >= minRounds && !k.isSilent:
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

// probeRound probes m directly and, unless that succeeds promptly, indirectly. needsAll then reports
// whether to search all relays. The error is the direct probe's.
func (l *links) probeRound(ctx context.Context, m *gossip.Member, needsAll func() bool) (f probeResult, via protocol.Endpoint, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	pending, onResult := context.WithCancel(ctx)
	defer onResult()
	began := time.Now()
	var direct sync.WaitGroup
	crash.Go(ctx, &direct, func() {
		defer onResult()
		var h protocol.Hello
		if h, err = l.probes.relayer.Probe(ctx, endpointOf(m), protocol.Endpoint{}); err == nil {
			if h.Boot == m.Boot {
				l.onResponse(m)
			}
			cancel()
		}
	})
	f = foundNothing
	clock.Pause(pending, directLead)
	if ctx.Err() == nil {
		f, via = l.probeIndirectly(ctx, m, needsAll())
	}
	if f != foundNothing {
		l.onResponse(m)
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

// probeIndirectly tries the relay in use first, unless the search is full.
func (l *links) probeIndirectly(ctx context.Context, m *gossip.Member, isFull bool) (probeResult, protocol.Endpoint) {
	if relay := l.probes.byID(l.relayOf(m).ID); relay != nil && !relay.Draining && !isFull {
		if responds, _ := l.probes.handshake(ctx, m, endpointOf(relay)); responds {
			return foundRelay, endpointOf(relay)
		}
	}
	if via, ok := l.probes.findRelay(ctx, m, isFull); ok {
		return foundRelay, via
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

// exclude returns the members to leave out of the view: the exited ones, the silent ones, and those that
// were isolated while they had stepped down (given up their partitions), and that no relay has reached since.
//
// It ends the silence of a member that is out for another reason, so that its return is not delayed.
func (l *links) exclude(exited Incarnations, steppedDown ring.Member) Incarnations {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := Incarnations{}
	maps.Copy(all, exited)
	for inc, k := range l.byIncarnation {
		k.isExcluded = k.isExcluded || inc.ID == steppedDown && k.isIsolated()
		if _, hasExited := exited[inc]; hasExited || k.isExcluded || l.probes.byIncarnation(inc) == nil {
			k.isPending, k.isSilent = false, false
		}
		if k.isExcluded || k.isSilent {
			all[inc] = struct{}{}
		}
	}
	return all
}

func (l *links) isExcluded(id ring.Member) bool {
	m := l.probes.byID(id)
	return m != nil && l.state(incarnationOf(m)).isExcluded
}
