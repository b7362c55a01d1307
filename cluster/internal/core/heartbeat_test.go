package core

import (
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/cost"
	"github.com/noriahq/noria/cluster/internal/core/internal/quorum"
	"github.com/noriahq/noria/ring"
)

func TestReplicationReplacesHeartbeats(t *testing.T) {
	tc := newCostCluster(t,
		cost.Fleet{Holders: 3, Keys: 300, Active: 300, Partitions: 64, KeyLen: len("user:00000000"), NameLen: len("node-000")})
	beatsIn := func(d time.Duration) float64 {
		tc.resetCounts()
		tc.advance(d)
		return tc.sent[Heartbeat] / d.Seconds() / float64(len(tc.nodes)*(len(tc.nodes)-1))
	}
	tc.load = 200
	tc.advance(3 * time.Second)
	if got := beatsIn(5 * time.Second); got < 0.8 || got > 1.2 {
		t.Errorf("under load a node sends another %.1f heartbeats per second, want 1", got)
	}
	tc.load = 0
	tc.advance(time.Second)
	if got := beatsIn(time.Second); got < 3 || got > 5 {
		t.Errorf("without changes a node sends another %.1f heartbeats per second, want 4", got)
	}
	tc.load = 200
	for _, n := range tc.nodes {
		n.core.roster.MarkMissing(tc.now, []quorum.Incarnation{{ID: "ended", Boot: 1}}, true)
	}
	tc.nodes[0].core.MarkExited(tc.now, Incarnation{ID: "ended", Boot: 1})
	if got := beatsIn(time.Second); got < 8 {
		t.Errorf("after the end of a member a node sends another %.1f heartbeats per second, want 10", got)
	}
	for _, n := range tc.nodes {
		if n.core.stats.counts.Fenced > 0 {
			t.Errorf("%s has stopped deciding", n.id)
		}
	}
}

func TestMessagesPerCheck(t *testing.T) {
	tc := newCostCluster(t, cost.Fleet{Holders: 7, Gateways: 3, Keys: 5000, Partitions: 256})
	tc.load = 1000.0 / 7
	tc.advance(time.Second)
	tc.resetCounts()
	tc.advance(4 * time.Second)
	if got := (tc.sent[Heartbeat] + tc.sent[Replicate]) / 4000; got > 0.6 || tc.changes < 3500 {
		t.Errorf("%.2f messages for each check, with %v of 4000 changes; want at most 0.6", got, tc.changes)
	}
}

// A response without an epoch counts too.
func TestHears(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "G")
	tc.start("x", false)
	tc.split([]ring.Member{"a"}, []ring.Member{"b", "G", "x"})
	tc.setMembers("a", "b", "G", "x")
	a := tc.cores["a"]
	a.members["b"].epoch = 0
	for _, want := range []struct {
		after   time.Duration
		b, gate bool
	}{{time.Second, true, true}, {2300 * time.Millisecond, false, false}} {
		now := tc.now + bucket.Instant(want.after)
		if b, gate, x := a.IsResponsive(now, "b"), a.IsResponsive(now, "G"), a.IsResponsive(now, "x"); b != want.b || gate != want.gate || x {
			t.Errorf("after %v a hears b: %v, G: %v, x: %v; want %v, %v and false", want.after, b, gate, x, want.b, want.gate)
		}
	}
}

// Neither a promotion nor longer timeouts restart the wait for a member that is already silent.
func TestViewChangeDoesNotReviveSilentMember(t *testing.T) {
	tc := newTestCluster(t)
	tc.setViews("?a ?b ?c ?d", 100*time.Millisecond)
	tc.setViews("a b c ?d", 4*time.Second)
	tc.loseHosts("c")
	tc.advance(2500 * time.Millisecond)
	tc.expectsLoad = true
	tc.setView("a b d", "a b c d")
	for _, id := range []ring.Member{"a", "d"} {
		if c := tc.cores[id]; c.IsResponsive(tc.now, "c") || !c.IsResponsive(tc.now+bucket.Instant(3*time.Second), "b") {
			t.Errorf("%s must extend its timeout for b, but not for the silent c", id)
		}
	}
}
