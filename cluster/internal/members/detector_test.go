package members

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// The Detector corrects gossip's member list. It finds members that have exited or need a relay,
// and excludes from the view those that exited, or are unreachable and gave up their partitions
// (stepped down). A run is one incarnation of a node, identified by Boot. A gateway is a node with
// no partitions and no vote.

// A port is how member b reacts to a probe.
type port func(context.Context) error

func open(context.Context) error               { return nil }
func rejects(context.Context) error            { return syscall.ECONNREFUSED }
func hangsUp(context.Context) error            { return protocol.ErrPeerHungUp }
func breaks(context.Context) error             { return protocol.ErrPeerLost }
func rejectsCertificate(context.Context) error { return protocol.ErrPeerRefused }
func drops(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

// stalls returns a port of a process that runs only at multiples of the given period.
func stalls(period time.Duration) port {
	return func(ctx context.Context) error {
		if !clock.Pause(ctx, time.Until(time.Now().Truncate(period).Add(period))) {
			return protocol.ErrPeerSilent
		}
		return nil
	}
}

// endsAfter returns an accepted connection that ends with err.
func endsAfter(d time.Duration, err error) port {
	return func(ctx context.Context) error {
		clock.Pause(ctx, d)
		return cmp.Or(ctx.Err(), err)
	}
}

type ports struct{ direct, relayed, gossip port }

type fixtureState struct {
	ports
	connection      port // what follows once the gossip port has accepted a connection; nil if it is like ports.gossip
	route           protocol.Endpoint
	probes, queries int
	isHeard, isSlow bool
	heardUntil      time.Time // when b stops being responsive, unless isHeard
	isRelaySilent   bool
	lost            []gossip.Member // other unresponsive holders
	absent          []core.Incarnation
	findable, met   []gossip.Member // unknown to the Detector, before and after Rejoin
	listed          []string
	dnsErr          error
}

// A fixture has member a's Detector, which probes b. c can relay; the gateway g cannot.
type fixture struct {
	*Detector
	members []gossip.Member
	b       *gossip.Member

	mu    sync.Mutex
	state fixtureState // guarded by mu
}

func newFixture(t *testing.T, p ports) *fixture {
	w := &fixture{state: fixtureState{ports: p}}
	for _, id := range []string{"a", "b", "c", "g"} {
		w.members = append(w.members, gossip.Member{ID: ring.Member(id), Boot: 1, Peer: id, Gossip: id, Gateway: id == "g"})
	}
	w.b = &w.members[1]
	w.Detector = NewDetector(DetectorConfig{
		Self: "a", Transport: w, Core: w, Log: slog.New(slog.DiscardHandler),
		IsSlow: func(ring.Member) bool { return w.snapshot().isSlow },
		Find: func(context.Context) ([]string, error) {
			s := w.with(func(s *fixtureState) { s.queries++ })
			return s.listed, s.dnsErr
		},
		NextTick: func() <-chan struct{} {
			fired := make(chan struct{})
			time.AfterFunc(time.Second, func() { close(fired) })
			return fired
		},
	})
	w.Assess(w.members, nil, "")
	go w.Run(t.Context(), gossipPort{w})
	synctest.Wait()
	return w
}

func (w *fixture) with(change func(*fixtureState)) fixtureState {
	w.mu.Lock()
	defer w.mu.Unlock()
	change(&w.state)
	return w.state
}

func (w *fixture) snapshot() fixtureState     { return w.with(func(*fixtureState) {}) }
func (w *fixture) set(p ports)                { w.with(func(s *fixtureState) { s.ports = p }) }
func (w *fixture) Absent() []core.Incarnation { return w.snapshot().absent }
func (w *fixture) hasExited() bool            { return w.Assess(w.members, nil, "").Exited.Has(w.b) }

func (w *fixture) withoutB() []gossip.Member { return slices.Delete(slices.Clone(w.members), 1, 2) }

func (w *fixture) ResponsiveFor(id ring.Member) time.Duration {
	switch s := w.snapshot(); {
	case slices.ContainsFunc(s.lost, func(m gossip.Member) bool { return m.ID == id }):
	case s.isHeard || id != "b" && !s.isRelaySilent || id == "a" || id == "g":
		return timing.Fence
	case id == "b":
		return time.Until(s.heardUntil)
	}
	return -time.Hour
}

func (w *fixture) Route(_ ring.Member, via protocol.Endpoint) {
	w.with(func(s *fixtureState) { s.route = via })
}

func (w *fixture) Handshake(ctx context.Context, _ string) (protocol.Hello, error) {
	return w.Probe(ctx, protocol.Endpoint{}, protocol.Endpoint{})
}

func (w *fixture) Probe(ctx context.Context, _, via protocol.Endpoint) (protocol.Hello, error) {
	s := w.with(func(s *fixtureState) { s.probes++ })
	p := map[ring.Member]port{"": s.direct, "c": s.relayed}[via.ID]
	if p == nil { // see addHolders
		p = drops
	}
	return protocol.Hello{ID: "b", Boot: 1}, p(ctx)
}

type gossipPort struct{ w *fixture }

func (g gossipPort) Probe(ctx context.Context, _ gossip.Member) bool {
	ctx, cancel := context.WithTimeout(ctx, 140*time.Millisecond)
	defer cancel()
	return g.w.snapshot().gossip(ctx) == nil
}

func (g gossipPort) Identify(ctx context.Context, _ string, onAccept func()) (ring.Member, uint64, error) {
	connection := g.w.snapshot().connection
	if connection == nil {
		ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
		defer cancel()
		return "b", 1, g.w.snapshot().gossip(ctx)
	}
	onAccept()
	return "b", 1, connection(ctx)
}

func (g gossipPort) Rejoin(context.Context) {
	g.w.with(func(s *fixtureState) { s.met = s.findable })
}

func (g gossipPort) Members() []gossip.Member { return g.w.snapshot().met }

func (w *fixture) failFor(d time.Duration, err error) {
	for range d / (10 * time.Millisecond) {
		w.OnError(w.b, err)
		time.Sleep(10 * time.Millisecond)
	}
}

// Each fault gets its verdicts, and all of them end after the repair.
func TestVerdicts(t *testing.T) {
	type verdicts struct{ exited, relayed, unreachable, excluded bool }
	for name, tc := range map[string]struct {
		ports
		err      error
		expected verdicts
	}{
		"crash":                  {ports{rejects, rejects, drops}, syscall.ECONNREFUSED, verdicts{exited: true, excluded: true}},
		"crash behind a sidecar": {ports{hangsUp, breaks, drops}, protocol.ErrPeerLost, verdicts{exited: true, excluded: true}},
		"sidecar denies access":  {ports{hangsUp, breaks, open}, protocol.ErrPeerLost, verdicts{unreachable: true, excluded: true}},
		"link rejects":           {ports{rejects, open, drops}, syscall.ECONNREFUSED, verdicts{relayed: true, unreachable: true}},
		"link drops":             {ports{drops, open, drops}, protocol.ErrPeerSilent, verdicts{relayed: true, unreachable: true}},
		"link ends at a proxy": {
			ports{stalls(time.Hour), open, drops}, protocol.ErrPeerSilent, verdicts{relayed: true, unreachable: true},
		},
		"peer port rejects": {ports{rejects, rejects, open}, syscall.ECONNREFUSED, verdicts{unreachable: true, excluded: true}},
		"peer port drops":   {ports{drops, drops, open}, protocol.ErrPeerSilent, verdicts{unreachable: true, excluded: true}},
		"certificate is refused": {
			ports{rejectsCertificate, rejectsCertificate, open}, protocol.ErrPeerRefused, verdicts{unreachable: true, excluded: true},
		},
		"host is lost": {ports{drops, drops, drops}, protocol.ErrPeerSilent, verdicts{excluded: true}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newFixture(t, tc.ports)
				read := func() verdicts {
					a := w.Assess(w.members, nil, "b")
					return verdicts{a.Exited.Has(w.b), w.snapshot().route.ID == "c", len(w.Unreachable()) > 0, a.Excluded.Has(w.b)}
				}
				for range 30 {
					w.failFor(100*time.Millisecond, tc.err)
					if len(w.Unreachable()) > 0 || w.hasExited() && !tc.expected.exited {
						t.Fatalf("within 3 s the verdicts are %+v", read())
					}
				}
				w.failFor(2*time.Second, tc.err)
				if w.Assess(w.members, nil, "c").Excluded.Has(w.b) != (tc.expected.excluded && !tc.expected.unreachable) {
					t.Error("without a step-down, expected b to be excluded only if nothing reaches it")
				}
				time.Sleep(time.Minute)
				if read() != tc.expected {
					t.Errorf("the verdicts are %+v, expected %+v", read(), tc.expected)
				}
				w.set(ports{open, open, open})
				time.Sleep(3 * time.Second)
				if read() != (verdicts{}) {
					t.Errorf("after the repair the verdicts are %+v, expected none", read())
				}
				before := w.snapshot().probes
				time.Sleep(time.Minute)
				if w.snapshot().probes != before {
					t.Error("a healthy link is probed")
				}
			})
		})
	}
}

// A member that is stalled or overloaded gets no relay, no report, and few probes.
func TestOverloadIsNotABrokenLink(t *testing.T) {
	for _, period := range []time.Duration{time.Millisecond, 350 * time.Millisecond, 900 * time.Millisecond, 3 * time.Second, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			w := newFixture(t, ports{stalls(period), stalls(period), open})
			for range 200 {
				w.failFor(100*time.Millisecond, protocol.ErrPeerSilent)
				if w.snapshot().route.ID != "" || len(w.Unreachable()) > 0 {
					t.Fatalf("stalls of %v count as a broken link", period)
				}
			}
			if got := w.snapshot().probes; got > 50 {
				t.Errorf("stalls of %v cause %d probes in 20 s, expected at most 50", period, got)
			}
		})
	}
}

func TestSlowMemberIsNotProbed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t, ports{open, open, open})
		for range 50 {
			w.failFor(200*time.Millisecond, protocol.ErrPeerSilent)
			w.OnResponse(w.b)
		}
		if got := w.snapshot().probes; got > 0 {
			t.Errorf("%d probes, expected none", got)
		}
	})
}

// A closed connection is probed regardless.
func TestBusyMemberIsNotProbed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t, ports{drops, open, open})
		w.with(func(s *fixtureState) { s.isSlow = true })
		w.failFor(5*time.Second, protocol.ErrPeerSilent)
		if got := w.snapshot().probes; got > 0 {
			t.Errorf("%d probes of a busy member, expected none", got)
		}
		w.with(func(s *fixtureState) { s.isSlow = false })
		time.Sleep(suspectPause + directLead + directGrace + time.Millisecond)
		if w.snapshot().route.ID != "c" {
			t.Error("no relay is used after the evidence has ended")
		}
	})
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t, ports{rejectsCertificate, open, open})
		w.with(func(s *fixtureState) { s.isSlow = true })
		w.failFor(time.Second, protocol.ErrPeerRefused)
		if w.snapshot().route.ID != "c" {
			t.Error("no relay is used for a busy member that rejects connections")
		}
	})
}

func TestProbesOfLiveMemberAreRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t, ports{open, open, open})
		w.failFor(time.Second, protocol.ErrPeerLost)
		if w.snapshot().probes == 0 || w.snapshot().probes > 11 {
			t.Errorf("%d probes in a second, expected up to 10 for an exit and 1 for the link", w.snapshot().probes)
		}
	})
}

// The indirect probe delays the verdict only if the relay hangs. The verdict applies to one run,
// until gossip drops that.
func TestExitVerdict(t *testing.T) {
	for expected, relayed := range map[time.Duration]port{100 * time.Millisecond: rejects, 250 * time.Millisecond: drops} {
		synctest.Test(t, func(t *testing.T) {
			w, began := newFixture(t, ports{rejects, relayed, drops}), time.Now()
			w.OnError(w.b, protocol.ErrPeerLost)
			<-w.Changed()
			if time.Since(began) != expected || !w.hasExited() {
				t.Errorf("the verdict took %v, expected %v", time.Since(began), expected)
			}
			a := w.Assess(w.withoutB(), nil, "")
			if !a.Exited.Has(w.b) || a.Exited.Has(&gossip.Member{ID: "b"}) || w.Assess(w.withoutB(), nil, "").Exited.Has(w.b) {
				t.Errorf("exited are %v, expected only this run of b, for the last time", a.Exited)
			}
		})
	}
}

// A dead process's last message can make gossip list it again. Only a response withdraws the verdict.
func TestLateGossipDoesNotReviveExitedMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, isAlive := range []bool{false, true} {
			w := newFixture(t, ports{rejects, rejects, drops})
			w.failFor(time.Second, syscall.ECONNREFUSED)
			w.Assess(w.withoutB(), nil, "")
			time.Sleep(time.Second)
			if isAlive {
				w.set(ports{open, open, open})
			}
			w.Assess(w.members, nil, "")
			synctest.Wait()
			if w.hasExited() == isAlive {
				t.Errorf("alive: %t, but exited: %t", isAlive, w.hasExited())
			}
		}
	})
}

// A member that is exiting refuses new connections while a relay still reaches it. One such round
// must not leave the verdict to that relay, which may be exiting too.
func TestExitTogetherWithRelay(t *testing.T) {
	for rounds, expected := range map[int]bool{1: true, minRounds: false} {
		synctest.Test(t, func(t *testing.T) {
			w := newFixture(t, ports{rejects, open, drops})
			for w.links.state(incarnationOf(w.b)).rounds < rounds {
				w.failFor(10*time.Millisecond, syscall.ECONNREFUSED)
			}
			w.set(ports{rejects, breaks, drops})
			w.failFor(2*time.Second, protocol.ErrPeerLost)
			if w.hasExited() != expected {
				t.Errorf("after %d relayed rounds, b counts as exited: %t, expected %t", rounds, w.hasExited(), expected)
			}
		})
	}
}

// Behind a rejecting link, the loss of the relay is not the member's exit. A refusal that the relay sees is.
func TestExitBehindRelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t, ports{rejects, open, drops})
		w.failFor(time.Second, syscall.ECONNREFUSED)
		w.set(ports{rejects, breaks, drops})
		w.failFor(5*time.Second, protocol.ErrPeerLost)
		if w.hasExited() {
			t.Error("b counts as exited because its relay has failed")
		}
		w.set(ports{rejects, rejects, drops})
		w.failFor(250*time.Millisecond, protocol.ErrPeerLost)
		if !w.hasExited() {
			t.Error("the exit of b is not noticed")
		}
		w.set(ports{rejects, open, drops})
		time.Sleep(3 * time.Second)
		if w.hasExited() {
			t.Error("b responds through the relay, and counts as exited")
		}
	})
}

func TestDNSEvidence(t *testing.T) {
	lost, all, rest := ports{drops, drops, drops}, []string{"a", "b", "c"}, []string{"a", "c"}
	for name, tc := range map[string]struct {
		ports
		before, after []string
		err           error
		isEvidence    bool
	}{
		"unlisted":                 {lost, all, rest, nil, true},
		"still listed":             {lost, all, all, nil, false},
		"never listed":             {lost, rest, rest, nil, false},
		"this node is unlisted":    {lost, all, rest[1:], nil, false},
		"one source fails":         {lost, all, rest, errors.New("timeout"), false},
		"truncated":                {lost, all, slices.Repeat(rest, 501), nil, false},
		"half are not members":     {lost, all, []string{"a", "c", "x", "y"}, nil, false},
		"most are members":         {lost, all, []string{"a", "c", "x"}, nil, true},
		"dual stack":               {lost, all, []string{"a", "c", "[a]", "[c]"}, nil, true},
		"responds to gossip":       {ports{drops, drops, open}, all, rest, nil, false},
		"responds directly":        {ports{open, drops, drops}, all, rest, nil, false},
		"responds through a relay": {ports{drops, open, drops}, all, rest, nil, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newFixture(t, tc.ports)
				w.with(func(s *fixtureState) { s.listed = tc.before })
				time.Sleep(time.Minute)
				if w.snapshot().queries > 10 {
					t.Errorf("%d queries in a healthy cluster, expected at most 10", w.snapshot().queries)
				}
				w.with(func(s *fixtureState) {
					s.listed, s.dnsErr, s.absent = tc.after, tc.err, []core.Incarnation{{ID: "b", Boot: 1, For: 1}}
				})
				for _, expected := range []bool{false, false, tc.isEvidence, false} {
					if got := w.Assess(w.withoutB(), nil, "").Exited.Has(w.b); got != expected {
						t.Fatalf("at %v the verdict is %t, expected %t", time.Now(), got, expected)
					}
					time.Sleep(3 * time.Second)
				}
			})
		})
	}
}

// Discovery does not overrule a process that keeps a connection open. A sidecar closes it sooner or later.
func TestUnlistedMemberWithOpenConnection(t *testing.T) {
	for name, tc := range map[string]struct {
		connection port
		exitsAfter time.Duration // or 0
	}{
		"paused":                    {endsAfter(12*time.Second, gossip.ErrSilent), 0},
		"slow":                      {endsAfter(5*time.Second, nil), 0},
		"vanished":                  {nil, 6 * time.Second},
		"killed behind a sidecar":   {endsAfter(0, io.EOF), 6 * time.Second},
		"vanished behind a sidecar": {endsAfter(10*time.Second, io.EOF), 15 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newFixture(t, ports{drops, drops, drops})
			w.with(func(s *fixtureState) { s.listed = []string{"a", "b", "c"} })
			time.Sleep(time.Minute)
			w.with(func(s *fixtureState) { s.listed, s.connection = []string{"a", "c"}, tc.connection })
			w.loseB()
			if took, ok := w.awaitExit(); ok != (tc.exitsAfter > 0) || ok && took > tc.exitsAfter {
				t.Errorf("%s: exited: %t after %v, expected within %v", name, ok, took, tc.exitsAfter)
			}
		})
	}
}

// A member that gossip has dropped is probed until it exits, or the core stops missing it.
func TestExitOfAbsentMember(t *testing.T) {
	const maxExitDelay = HandshakeWait + 3500*time.Millisecond // a probe under way, and a tick each to end it, probe again and report
	paused, killed := ports{drops, drops, drops}, ports{rejects, rejects, rejects}
	for name, tc := range map[string]struct {
		before   func(*fixture)
		after    func(*fixtureState)
		expected bool
	}{
		"killed":                  {after: func(s *fixtureState) { s.ports = killed }, expected: true},
		"killed while draining":   {func(w *fixture) { w.b.Draining = true }, func(s *fixtureState) { s.ports = killed }, true},
		"killed gateway":          {func(w *fixture) { w.b.Gateway = true }, func(s *fixtureState) { s.ports = killed }, true},
		"killed behind a sidecar": {after: func(s *fixtureState) { s.direct, s.connection = hangsUp, endsAfter(0, io.EOF) }, expected: true},
		"still paused":            {after: func(*fixtureState) {}},
		"forgotten":               {after: func(s *fixtureState) { s.ports, s.absent = killed, nil }},
		"paused behind a firewalled peer port": {
			after: func(s *fixtureState) { s.direct, s.connection = rejects, endsAfter(12*time.Second, gossip.ErrSilent) },
		},
		"paused behind a rejecting link": {
			before: func(w *fixture) {
				w.set(ports{rejects, open, drops})
				w.failFor(time.Second, syscall.ECONNREFUSED)
			},
			after: func(s *fixtureState) { s.ports = ports{rejects, drops, rejects} },
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newFixture(t, paused)
			if tc.before != nil {
				tc.before(w)
				w.Assess(w.members, nil, "")
			}
			w.loseB()
			w.set(paused)
			time.Sleep(5 * time.Minute)
			w.with(tc.after)
			if took, ok := w.awaitExit(); ok != tc.expected || ok && took > maxExitDelay {
				t.Errorf("%s: exited: %t after %v, expected %t", name, ok, took, tc.expected)
			}
			before := w.snapshot().probes
			time.Sleep(time.Minute)
			if probes := w.snapshot().probes - before; probes > 60 || probes > 0 && (tc.expected || w.snapshot().absent == nil) {
				t.Errorf("%s: %d further probes in a minute", name, probes)
			}
		})
	}
}

// b may have handed off to h behind a network partition, so its exit counts only in a view with h.
func TestSuccessorIsFoundBeforeExit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, h := newFixture(t, ports{rejects, rejects, rejects}), gossip.Member{ID: "h", Boot: 1}
		w.with(func(s *fixtureState) { s.findable = []gossip.Member{h} })
		w.loseB()
		if _, ok := w.awaitExit(); ok {
			t.Error("the exit is reported before the view has the new member")
		}
		w.members = append(w.members, h)
		if _, ok := w.awaitExit(); !ok {
			t.Error("the exit is not reported")
		}
	})
}

// loseB removes b from gossip, and makes the core miss it.
func (w *fixture) loseB() {
	w.with(func(s *fixtureState) { s.absent = []core.Incarnation{{ID: "b", Boot: 1, For: 1}} })
	w.Assess(w.withoutB(), w.members, "")
}

// awaitExit waits up to a minute for the verdict on the absent b.
func (w *fixture) awaitExit() (took time.Duration, ok bool) {
	for ; took < time.Minute && !ok; took += 100 * time.Millisecond {
		time.Sleep(100 * time.Millisecond)
		ok = w.Assess(w.withoutB(), nil, "").Exited.Has(w.b)
	}
	return took, ok
}

// AWS Cloud Map returns at most eight records, so a result with eight may lack living members,
// unless the server has returned more before.
func TestEightRecordsAreNoEvidence(t *testing.T) {
	l := listings{probes: &probes{self: "a"}}
	for step, tc := range []struct {
		records  int
		expected bool
	}{{7, true}, {8, false}, {9, true}, {8, true}} {
		var members []gossip.Member
		isListed := map[string]bool{}
		for i := range tc.records {
			id := string(rune('a' + i))
			members, isListed[id] = append(members, gossip.Member{ID: ring.Member(id), Gossip: id}), true
		}
		l.probes.members.Store(&members)
		if got := l.isEvidence(isListed); got != tc.expected {
			t.Errorf("step %d: %d records are evidence: %t, expected %t", step, tc.records, got, tc.expected)
		}
	}
}

func TestGracePeriodIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, began := newFixture(t, ports{}), time.Now()
		if got := w.Assess(w.withoutB(), w.members, "").Members; !slices.Equal(got, w.withoutB()) {
			t.Errorf("the members are %v, expected them without the silent b", got)
		}
		w.with(func(s *fixtureState) { s.isHeard = true })
		for slices.Equal(w.Assess(w.withoutB(), w.members, "").Members, w.members) {
			<-w.Changed()
		}
		if got := time.Since(began); got != timing.MaxGracePeriod {
			t.Errorf("b stayed for %v, expected %v", got, timing.MaxGracePeriod)
		}
	})
}

// A draining holder is the busiest node, and still has buckets to hand off.
func TestGracePeriodOfLeavers(t *testing.T) {
	for _, isGateway := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w := newFixture(t, ports{drops, drops, drops})
			w.b.Draining, w.b.Gateway = true, isGateway
			w.with(func(s *fixtureState) { s.isHeard = true })
			if stays := slices.Contains(w.Assess(w.withoutB(), w.members, "").Members, *w.b); stays == isGateway {
				t.Errorf("gateway: %t, stays in the view: %t", isGateway, stays)
			}
		})
	}
}
