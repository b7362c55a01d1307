package core

import (
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/ring"
)

func (tc *testCluster) fenceOf(id ring.Member) time.Duration {
	return tc.cores[id].roster.Fences().Own()
}

func TestFenceFollowsRoundTrip(t *testing.T) {
	for roundTrip, want := range map[time.Duration]time.Duration{
		280 * time.Millisecond: timing.Fence,
		400 * time.Millisecond: 2500 * time.Millisecond,
		time.Second:            5 * time.Second,
		3 * time.Second:        timing.MaxFence,
	} {
		tc := newTestCluster(t, "a", "b", "c")
		tc.delay = roundTrip
		tc.advance(15 * time.Second)
		fenced := tc.cores["a"].stats.counts.Fenced
		tc.advance(15 * time.Second)
		if got := tc.fenceOf("a"); got != want || tc.cores["a"].stats.counts.Fenced > fenced || strings.Contains(tc.holders(), "-") {
			t.Errorf("round trip %v: fence %v, holders %s; want %v and no more fencing", roundTrip, got, tc.holders(), want)
		}
		tc.delay = 0
		tc.advance(11 * time.Second)
		if got := tc.fenceOf("a"); got != timing.Fence {
			t.Errorf("the fence stays at %v after round trips of %v have ended", got, roundTrip)
		}
	}
}

// A sudden slowdown fences holders before they can measure it, unless they expect it.
func TestExpectedLoadExtendsFenceInAdvance(t *testing.T) {
	for _, isExpected := range []bool{false, true} {
		tc := newTestCluster(t, "a", "b", "c")
		a := tc.cores["a"]
		tc.expectsLoad = isExpected
		tc.setMembers("a", "b", "c")
		if tc.advance(time.Second); SlowRoundTrip(a) != 0 {
			t.Errorf("quick round trips count as %v", SlowRoundTrip(a))
		}
		fenced := a.stats.counts.Fenced
		tc.delay = 1500 * time.Millisecond
		if tc.advance(10 * time.Second); (a.stats.counts.Fenced == fenced) != isExpected {
			t.Errorf("with ExpectsLoad %t, a was fenced %d times", isExpected, a.stats.counts.Fenced-fenced)
		}
		tc.delay, tc.expectsLoad = 0, false
		tc.setMembers("a", "b", "c")
		if tc.advance(11 * time.Second); tc.fenceOf("a") != timing.Fence {
			t.Errorf("the fence stays at %v", tc.fenceOf("a"))
		}
	}
}

// A gateway has no fence, so expected load does not make it wait longer for responses.
func TestGatewayAnticipatesNoLoad(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "G")
	tc.expectsLoad = true
	tc.setMembers("a", "b", "G")
	if tc.advance(time.Second); tc.cores["G"].roster.Fences().Timeout() != timing.Fence {
		t.Errorf("the gateway's timeout is %v, want %v", tc.cores["G"].roster.Fences().Timeout(), timing.Fence)
	}
}

func TestHeartbeatsSlowDownWithRoundTrips(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c", "G")
	tc.delay = 2 * time.Second
	tc.advance(15 * time.Second)
	sent := map[ring.Member]int{}
	tc.drop = func(from, to ring.Member, m *Message) bool {
		if to == "b" && m.Kind == Heartbeat {
			sent[from]++
		}
		return false
	}
	if tc.advance(20 * time.Second); sent["a"] > 21 || sent["G"] > 9 || strings.Contains(tc.holders(), "-") {
		t.Errorf("heartbeats in 20 s: %v, holders %s; want about 20 from a holder and 8 from a gateway", sent, tc.holders())
	}
}

func TestStallDoesNotExtendFence(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c")
	tc.delay = time.Hour
	tc.advance(3 * time.Second)
	tc.delay = 0
	for range 50 {
		if tc.advance(40 * time.Millisecond); tc.cores["a"].roster.Fences().Timeout() != timing.Fence {
			t.Fatalf("a requests a fence of %v", tc.cores["a"].roster.Fences().Timeout())
		}
	}
}

func TestFenceStaysFixed(t *testing.T) {
	for name, build := range map[string]func() *testCluster{
		"while a voter is silent": func() *testCluster {
			tc := newTestCluster(t, "a", "b", "c")
			tc.split([]ring.Member{"a", "b"}, []ring.Member{"c"})
			return tc
		},
		"if it is explicit": func() *testCluster {
			tc := newTestCluster(t, "b", "c")
			tc.cores["a"], _ = New(Config{
				Self: "a", Boot: 1, Store: simStore(), Replicas: simStore(), Partitions: simPartitions, Fence: timing.Fence,
			})
			tc.setMembers("a", "b", "c")
			tc.settle()
			return tc
		},
	} {
		tc := build()
		tc.delay = time.Second
		if tc.advance(10 * time.Second); tc.fenceOf("a") != timing.Fence {
			t.Errorf("%s, the fence grows to %v", name, tc.fenceOf("a"))
		}
	}
}

func TestFailoverWaitsOutExtendedFence(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c")
	tc.delay = 1500 * time.Millisecond
	tc.advance(15 * time.Second)
	tc.delay = 0
	tc.advance(100 * time.Millisecond)
	tc.split([]ring.Member{"a"}, []ring.Member{"b", "c"})
	tc.setMembers("b", "c")
	for i := range 110 {
		tc.advance(100 * time.Millisecond)
		if holders := tc.holders(); len(holders) > simPartitions || i < 90 && !strings.Contains(holders, "a") {
			t.Fatalf("after %d ms, the holders are %s; want a alone on its partitions until its fence", 100*i, holders)
		}
	}
	if holders := tc.holders(); strings.ContainsAny(holders, "a-") {
		t.Errorf("the holders are %s, want a failover to b and c", holders)
	}
}

// A process that has exited or is forgotten decides nothing, however long its fence was.
func TestFailoverSkipsExtensionOfEndedMember(t *testing.T) {
	for _, commands := range [][]string{{"kill"}, {"lose-host", "forget"}} {
		s := startFive(t, false)
		s.delay = 1500 * time.Millisecond
		s.wait("15s")
		s.delay = 0
		s.wait("100ms")
		for _, command := range commands {
			s.do(command, []string{"a"})
		}
		if s.wait("3s"); strings.ContainsAny(s.holders(), "a-") {
			t.Errorf("3 s after %v, the holders are %s", commands, s.holders())
		}
	}
}

// Peers stop waiting for an extension as soon as they hear of its end, even if the node then stalls.
func TestDeadlineShrinksWithFence(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c")
	tc.delay = 1500 * time.Millisecond
	tc.advance(15 * time.Second)
	tc.delay = 0
	for range 12 * time.Second / simTick {
		tc.advance(simTick)
		for id, c := range tc.cores {
			if fence := tc.fenceOf(id); c.IsDeciding(tc.now + bucket.Instant(fence)) {
				t.Fatalf("%s may serve beyond its fence of %v", id, fence)
			}
		}
	}
}

// A holder that missed the end of a leaver's extension would defer all failovers for its length.
func TestExtendedLeaverStaysUntilAllHoldersKnow(t *testing.T) {
	s := startFive(t, true)
	s.delay = 1500 * time.Millisecond
	s.wait("15s")
	s.delay = 0
	s.wait("2s")
	leaver := s.cores["a"]
	if leaver.roster.Fences().Own() == leaver.Fence {
		t.Fatal("a's fence is not extended")
	}
	mayExit := func() bool {
		leaver.Resign(s.now)
		s.wait("700ms")
		return leaver.Resign(s.now)
	}
	s.drop = func(from, to ring.Member, _ *Message) bool {
		return from == "a" && to == "e" || from == "e" && to == "a"
	}
	if mayExit() {
		t.Error("a may exit before e knows")
	}
	s.drop = nil
	if !mayExit() {
		t.Error("a may not exit although all know")
	}
}

// reproRestartedVoters restarts all other voters while a holder with an extended fence is isolated.
// The bug makes them forget the extension.
func reproRestartedVoters(t *testing.T, bug string) (shows bool) {
	t.Helper()
	s, others := startFive(t, true), []string{"b", "c", "d", "e"}
	s.bug, s.delay = bug, 1500*time.Millisecond
	s.wait("15s")
	s.delay = 0
	s.wait("100ms")
	isolated := s.cores["a"]
	delete(s.cores, "a") // its view does not change, so it serves until its deadline
	s.do("kill", others)
	s.do("start", others)
	for ; isolated.IsDeciding(s.now) && !shows; s.wait("100ms") {
		shows = !strings.Contains(s.holders(), "-")
	}
	return shows
}
