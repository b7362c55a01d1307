package members

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

var lostHost = ports{drops, drops, drops}

func (w *fixture) isExcluded() bool { return w.Assess(w.members, nil, "").Excluded.Has(w.b) }

// isSignaled reports and clears the Detector's change signal.
func (w *fixture) isSignaled() bool {
	select {
	case <-w.Changed():
		return true
	default:
		return false
	}
}

// awaitExclusion fails a request to b, and waits until it is excluded.
func (w *fixture) awaitExclusion(t *testing.T) {
	t.Helper()
	w.OnError(w.b, protocol.ErrPeerSilent)
	time.Sleep(timing.MaxSilence)
	if !w.isSignaled() || !w.isExcluded() {
		t.Fatal("b is not excluded, or the change was not signaled")
	}
}

// Holders and gateways drop a holder at the same time after their last contact, and do not take it for exited.
func TestSilentHolderLeavesView(t *testing.T) {
	for isGateway, heartbeat := range map[bool]time.Duration{false: timing.Fence / timing.HeartbeatsPerFence, true: timing.GatewayHeartbeat} {
		synctest.Test(t, func(t *testing.T) {
			w := newFixture(t, lostHost)
			w.members[0].Gateway = isGateway
			w.Assess(w.members, nil, "")
			w.with(func(s *fixtureState) { s.heardUntil = time.Now().Add(heartbeat + timing.Fence) })
			w.failFor(heartbeat+timing.Fence, protocol.ErrPeerSilent)
			time.Sleep(timing.MaxSilence - heartbeat - timing.Fence - time.Millisecond)
			if w.isExcluded() {
				t.Errorf("gateway %v: b is excluded early", isGateway)
			}
			time.Sleep(2 * time.Millisecond)
			if !w.isExcluded() || w.hasExited() {
				t.Errorf("gateway %v: expected b to be excluded, without an exit", isGateway)
			}
		})
	}
}

func TestSilenceThatExcludesNobody(t *testing.T) {
	for name, prepare := range map[string]func(*fixture){
		"the core hears it":              func(w *fixture) { w.with(func(s *fixtureState) { s.isHeard = true }) },
		"it may be busy":                 func(w *fixture) { w.with(func(s *fixtureState) { s.isSlow = true }) },
		"a relay reaches it":             func(w *fixture) { w.set(ports{drops, open, drops}) },
		"it responds to gossip":          func(w *fixture) { w.set(ports{drops, drops, open}) },
		"it is a gateway":                func(w *fixture) { w.b.Gateway = true },
		"the other holder is silent too": func(w *fixture) { w.with(func(s *fixtureState) { s.isRelaySilent = true }) },
		"the transport cannot relay":     func(w *fixture) { w.probes.relayer = nil },
		"there is no other holder":       func(w *fixture) { w.members[2].Gateway = true },
		"this node's timers are late": func(w *fixture) {
			w.set(ports{drops, drops, func(ctx context.Context) error {
				defer time.Sleep(time.Second)
				return drops(ctx)
			}})
		},
		"this node stalls until just before the verdict": func(w *fixture) {
			w.set(ports{drops, drops, func(ctx context.Context) error {
				time.Sleep(timing.MaxSilence - timing.Fence - timing.Fence/timing.HeartbeatsPerFence - time.Millisecond)
				return protocol.ErrPeerSilent
			}})
		},
		"this node is short of CPU": func(w *fixture) {
			w.set(ports{drops, drops, func(ctx context.Context) error {
				defer time.Sleep(2 * suspectPause)
				return drops(ctx)
			}})
		},
		"two of three pings are lost": func(w *fixture) {
			var pings atomic.Int32
			w.set(ports{drops, drops, func(ctx context.Context) error {
				if pings.Add(1)%3 == 0 {
					return nil
				}
				return drops(ctx)
			}})
		},
		"it is heard during the probe": func(w *fixture) {
			time.AfterFunc(time.Second, func() { w.with(func(s *fixtureState) { s.isHeard = true }) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newFixture(t, lostHost)
				t.Cleanup(func() { time.Sleep(time.Second) }) // a late probe must end within the bubble
				prepare(w)
				w.Assess(w.members, nil, "")
				for range 100 {
					w.failFor(100*time.Millisecond, protocol.ErrPeerSilent)
					if w.isExcluded() {
						t.Fatal("b is excluded")
					}
				}
			})
		})
	}
}

// Both accept connections without responding. Only their earlier responses tell them apart.
func TestFrozenAndBusyHolders(t *testing.T) {
	for name, tc := range map[string]struct {
		wasHeard     bool
		lateResponse time.Duration // how long before the silence; 0 for none
		isExcluded   bool
	}{
		"prompt until it froze": {wasHeard: true, isExcluded: true},
		"never heard":           {},
		"late just before":      {wasHeard: true, lateResponse: timing.MaxSilence - suspectPause},
		"late long before":      {wasHeard: true, lateResponse: timing.MaxSilence + 2*suspectPause, isExcluded: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newFixture(t, lostHost)
				w.with(func(s *fixtureState) { s.isHeard, s.connection = tc.wasHeard, drops })
				if tc.lateResponse > 0 {
					w.OnError(w.b, protocol.ErrPeerSilent)
					w.OnResponse(w.b)
					time.Sleep(tc.lateResponse)
				}
				w.failFor(time.Second, protocol.ErrPeerSilent)
				w.with(func(s *fixtureState) { s.isHeard = false })
				for range 50 {
					w.failFor(100*time.Millisecond, protocol.ErrPeerSilent)
					if w.isExcluded() && !tc.isExcluded {
						t.Fatal("b is excluded")
					}
				}
				if tc.isExcluded && !w.isExcluded() {
					t.Error("b is not excluded")
				}
			})
		})
	}
}

func TestResponseDuringProbeEndsSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t, lostHost)
		w.OnError(w.b, protocol.ErrPeerSilent)
		time.Sleep(time.Second)
		w.OnResponse(w.b)
		for range 100 {
			time.Sleep(10 * time.Millisecond)
			if w.isExcluded() {
				t.Fatal("b is excluded after its response")
			}
		}
		w.awaitExclusion(t)
	})
}

// A response on any route ends the exclusion, whatever has changed since it began.
func TestSilentHolderReturns(t *testing.T) {
	routes := map[string]ports{"peer port": {open, drops, drops}, "relay": {drops, open, drops}, "gossip port": {drops, drops, open}}
	for name, route := range routes {
		for changes := range 1 << 3 {
			t.Run(fmt.Sprintf("%s/%03b", name, changes), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					w := newFixture(t, lostHost)
					w.awaitExclusion(t)
					w.with(func(s *fixtureState) {
						s.ports, s.isRelaySilent, s.isSlow, s.isHeard = route, changes&1 != 0, changes&2 != 0, changes&4 != 0
					})
					w.isSignaled()
					time.Sleep(2 * silentInterval)
					if !w.isSignaled() || w.isExcluded() {
						t.Error("b is still excluded, or the change was not signaled")
					}
				})
			})
		}
	}
}

func TestRestartedProcessDoesNotEndSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t, lostHost)
		w.b.Boot = 0 // the fixture's peer port belongs to boot 1
		w.Assess(w.members, nil, "")
		w.awaitExclusion(t)
		w.set(ports{open, open, drops})
		time.Sleep(2 * silentInterval)
		if !w.isExcluded() {
			t.Error("b has returned, although another process responded")
		}
	})
}

// Once gossip has dropped a holder, its earlier silence does not delay its return, and costs no more probes.
func TestGossipEndsSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t, lostHost)
		w.awaitExclusion(t)
		w.Assess(w.withoutB(), nil, "")
		w.failFor(time.Second, protocol.ErrPeerSilent) // its last requests
		if w.isExcluded() {
			t.Error("b is excluded although gossip lists it again")
		}
		time.Sleep(timing.MaxSilence)
		if w.isExcluded() || w.links.state(incarnationOf(w.b)).isPending {
			t.Error("b is still watched")
		}
	})
}

// addHolders adds n holders in the given zone. None of them reaches b.
func (w *fixture) addHolders(n int, zone string) {
	for range n {
		w.members = append(w.members, gossip.Member{ID: ring.Member(fmt.Sprintf("h%03d", len(w.members))), Boot: 1, Zone: zone})
	}
	w.b = &w.members[1]
	w.Assess(w.members, nil, "")
}

func TestHolderThatOneRelayReachesStaysInView(t *testing.T) {
	for name, prepare := range map[string]func(*fixture){
		"few holders": func(w *fixture) { w.addHolders(maxRelays-1, "") },
		"many holders in other zones": func(w *fixture) {
			w.addHolders(100, "x")
			w.addHolders(100, "y")
		},
	} {
		for i := range 10 { // relays are picked at random
			synctest.Test(t, func(t *testing.T) {
				w := newFixture(t, ports{drops, open, drops})
				w.members[0].Gateway = i%2 == 0
				prepare(w)
				w.OnError(w.b, protocol.ErrPeerSilent)
				for range 30 {
					time.Sleep(100 * time.Millisecond)
					if w.isExcluded() {
						t.Fatalf("%s, gateway %t: b is excluded", name, w.members[0].Gateway)
					}
				}
				if via := w.snapshot().route.ID; via != "c" {
					t.Errorf("%s: the relay is %q, expected c", name, via)
				}
			})
		}
	}
}

// Gossip may drop a holder behind a broken link before heartbeats have used the relay.
func TestNewRelayGivesGracePeriod(t *testing.T) {
	for name, tc := range map[string]struct {
		next  ports
		after time.Duration
	}{
		"the holder is lost":   {lostHost, timing.Fence},
		"no heartbeats follow": {ports{drops, open, drops}, brokenAfter + suspectInterval},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newFixture(t, ports{drops, open, drops})
			stays := func() bool { return len(w.Assess(w.withoutB(), w.members, "").Members) == len(w.members) }
			w.failFor(timing.LinkDelay+directLead+2*directGrace, protocol.ErrPeerSilent)
			if !stays() {
				t.Fatal("b is dropped, although a relay reaches it")
			}
			w.set(tc.next)
			time.Sleep(tc.after)
			if stays() {
				t.Errorf("%s: b is still a member after %v", name, tc.after)
			}
		})
	}
}

// Losing a third of 200 holders costs few more probes than one round for each.
func TestProbesAreBoundedInLargeCluster(t *testing.T) {
	const lost, perRound = 66, 3 // a direct probe, and two relays
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t, lostHost)
		w.addHolders(196, "")
		w.with(func(s *fixtureState) { s.lost = w.members[4 : 4+lost] })
		for _, m := range w.snapshot().lost {
			w.OnError(&m, protocol.ErrPeerSilent)
		}
		time.Sleep(timing.LinkDelay + directLead + HandshakeWait - time.Millisecond)
		if got, most := w.snapshot().probes, lost*perRound+maxSearches*maxRelays; got > most {
			t.Errorf("%d probes, expected at most %d", got, most)
		}
		if got := len(w.Assess(w.members, nil, "").Excluded); got != lost {
			t.Errorf("%d holders are excluded, expected %d", got, lost)
		}
	})
}

// Each relayed probe costs a busy holder a handshake.
func TestBusyHolderGetsNoFullSearch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t, lostHost)
		w.addHolders(maxRelays, "")
		w.with(func(s *fixtureState) { s.connection = drops })
		w.failFor(timing.LinkDelay+directLead+HandshakeWait, protocol.ErrPeerSilent)
		if got := w.snapshot().probes; got != 3 {
			t.Errorf("%d probes, expected a direct one and two relayed ones", got)
		}
	})
}

// A longer fence postpones the exclusion by just as much, wherever it ends in the cycle of probes.
func TestExclusionFollowsExtendedFence(t *testing.T) {
	for extension := time.Duration(0); extension < 4*time.Second; extension += 170 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			w := newFixture(t, lostHost)
			w.with(func(s *fixtureState) {
				s.heardUntil = time.Now().Add(timing.Fence/timing.HeartbeatsPerFence + timing.Fence + extension)
			})
			w.OnError(w.b, protocol.ErrPeerSilent)
			time.Sleep(timing.MaxSilence + extension - time.Millisecond)
			if w.isExcluded() {
				t.Errorf("with %v more, b is excluded early", extension)
			}
			time.Sleep(suspectPause)
			if !w.isExcluded() {
				t.Errorf("with %v more, b is excluded late", extension)
			}
		})
	}
}
