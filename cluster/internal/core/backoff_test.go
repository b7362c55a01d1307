package core

import (
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster/cost"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// trafficIn advances by d and returns per-second rates.
func (tc *costCluster) trafficIn(d time.Duration) (messages, bytes float64) {
	tc.resetCounts()
	tc.advance(d)
	for k := range kinds {
		messages, bytes = messages+tc.sent[k], bytes+tc.bytes[k]
	}
	return messages / d.Seconds(), bytes / d.Seconds()
}

func TestSlowMemberAddsNoTraffic(t *testing.T) {
	testtier.Slow(t)
	for _, late := range []time.Duration{100 * time.Millisecond, 400 * time.Millisecond, time.Second} {
		tc := newCostCluster(t, cost.Fleet{Holders: 5, Keys: 20_000, Partitions: 256})
		tc.load = 500
		tc.advance(time.Second)
		messages, bytes := tc.trafficIn(2 * time.Second)
		tc.late = map[ring.Member]time.Duration{tc.nodes[1].id: late}
		tc.advance(2 * time.Second)
		if m, b := tc.trafficIn(4 * time.Second); m > 1.05*messages || b > 1.05*bytes {
			t.Errorf("%v late: %.0f messages and %.0f bytes per second, after %.0f and %.0f", late, m, b, messages, bytes)
		}
		tc.late = nil
		tc.advance(time.Second)
		tc.load = 0
		tc.advance(100 * time.Millisecond)
		if held, kept := tc.nodes[0].store.Stats().Keys, tc.nodes[1].core.Replicas.Stats().Keys; kept != held {
			t.Errorf("%v late: the heir keeps %d of %d keys a second after its recovery", late, kept, held)
		}
	}
}

func TestSlowJoinBacksOff(t *testing.T) {
	testtier.Slow(t)
	join := func(late time.Duration) (*costCluster, *costNode) {
		tc := newCostCluster(t, cost.Fleet{Holders: 5, Keys: 20_000, Partitions: 1024})
		tc.load = 4000
		tc.advance(time.Second)
		tc.load = 0
		tc.advance(100 * time.Millisecond)
		n := tc.addNode(false)
		tc.late = map[ring.Member]time.Duration{n.id: late}
		tc.updateViews()
		return tc, n
	}
	tc, _ := join(0)
	messages, bytes := tc.trafficIn(time.Second)
	tc, n := join(time.Second)
	tc.advance(3 * time.Second)
	if m, b := tc.trafficIn(5 * time.Second); m > messages || b > bytes/2 {
		t.Errorf("%.0f messages and %.0f bytes per second, and %.0f and %.0f in a quick join", m, b, messages, bytes)
	}
	tc.late = nil
	tc.advance(1500 * time.Millisecond)
	if n.core.Wants() > 0 {
		t.Errorf("the new member lacks %d partitions", n.core.Wants())
	}
}

// Backoff begins after twice Config.Fence, and a new view resets it.
func TestClaimsBackOff(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c")
	delete(tc.cores, "c")
	tc.views["a"] = tc.views["a"][:2]
	tc.updateView("a")
	roundsIn := func(d time.Duration) uint64 {
		before := tc.cores["a"].stats.counts.Claims
		tc.advance(d)
		return tc.cores["a"].stats.counts.Claims - before
	}
	if got := roundsIn(2400 * time.Millisecond); got < 39 {
		t.Errorf("%d rounds in the first 2.4 s, want one in each 60 ms", got)
	}
	tc.advance(2 * time.Second)
	if got := roundsIn(4 * time.Second); got > 10 {
		t.Errorf("%d rounds in 4 s of disagreement, want at most 10", got)
	}
	tc.setMembers("a", "b")
	tc.advance(100 * time.Millisecond)
	if tc.cores["a"].Wants() > 0 {
		t.Errorf("a lacks %d partitions after the views agree", tc.cores["a"].Wants())
	}
}

func TestFirstFailedRoundAddsNoPause(t *testing.T) {
	const timeout, tick = 200 * time.Millisecond, 20 * time.Millisecond
	for rounds, pause := range map[int]time.Duration{1: 0, 2: 2 * timeout} {
		tc := newTestCluster(t, "a", "b", "c")
		a := tc.cores["a"]
		delete(tc.cores, "c")
		tc.settle() // c is fenced
		tc.setMembers("a", "b")
		a.claim.agreedEpoch = a.epoch // use up this view's early claim
		for range 2 * rounds {
			a.Tick(tc.now)
			i := slices.IndexFunc(a.out, func(o Envelope) bool { return o.Msg.Kind == Claim })
			if i < 0 {
				t.Fatal("a pauses after its first failed round")
			}
			lost := a.out[i]
			a.out = slices.Delete(a.out, i, i+1)
			tc.advance(timeout)
			a.Done(tc.now, lost, nil)
		}
		tc.advance(pause)
		if a.Wants() == 0 {
			t.Errorf("%d failed rounds: a did not pause for %v", rounds, pause)
		}
		tc.advance(3 * tick)
		if a.Wants() > 0 {
			t.Errorf("%d failed rounds: a lacks %d partitions after a pause of %v", rounds, a.Wants(), pause)
		}
	}
}
