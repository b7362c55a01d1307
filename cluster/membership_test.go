package cluster

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/members"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/ring"
)

// Nodes delay their switch to a new ring by different amounts. An Incarnation is one process lifetime of a
// member, identified by its Boot number; ended lists those known to have exited.

func TestRingSwitchIsStaggeredOnlyForJoins(t *testing.T) {
	of := func(ids ...ring.Member) []gossip.Member {
		var members []gossip.Member
		for _, id := range ids {
			members = append(members, gossip.Member{ID: id, Boot: 1})
		}
		return members
	}
	leaving := of("a", "b", "c")
	leaving[0].Draining = true
	for name, test := range map[string]struct {
		self  int // in known
		known []gossip.Member
		now   []gossip.Member
		ended members.Incarnations
		want  time.Duration
	}{
		"first node":                  {now: of("a")},
		"newcomer is last":            {now: of("a", "b"), want: 60 * time.Millisecond},
		"join, first":                 {known: of("a", "b", "c"), now: of("a", "b", "c", "d")},
		"join, second":                {self: 1, known: of("a", "b", "c"), now: of("a", "b", "c", "d"), want: 15 * time.Millisecond},
		"join, third":                 {self: 2, known: of("a", "b", "c"), now: of("0", "a", "b", "c"), want: 30 * time.Millisecond},
		"join, fifth, with the first": {self: 4, known: of("a", "b", "c", "d", "e"), now: of("a", "b", "c", "d", "e", "f")},
		"gone":                        {self: 1, known: of("a", "b", "c"), now: of("a", "b")},
		"gone while another joins":    {self: 1, known: of("a", "b", "c"), now: of("a", "b", "d")},
		"begins to leave":             {self: 1, known: of("a", "b", "c"), now: leaving},
		"ended, and gossip lags": {
			self: 1, known: of("a", "b", "c"), now: of("a", "b", "c"), ended: members.Incarnations{core.Incarnation{ID: "c", Boot: 1}: {}},
		},
		"newcomer, and one has ended":   {now: of("a", "b"), ended: members.Incarnations{core.Incarnation{ID: "a", Boot: 1}: {}}},
		"same members, nothing pending": {self: 1, known: of("a", "b"), now: of("a", "b"), want: 15 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			n := bareNode()
			if test.known != nil {
				v := &peers.View{Self: test.self}
				for _, m := range test.known {
					v.Add(&peers.Member{Member: m}, &m)
				}
				n.peers.SetView(v)
			}
			if got := n.membership.switchDelay(test.now, test.ended); got != test.want {
				t.Errorf("waits %v, want %v", got, test.want)
			}
		})
	}
}

// A second change does not restart the delay, and an urgent one skips it.
func TestSwitchTimer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var delay switchTimer
		began := time.Now()
		if delay.await(30 * time.Millisecond) {
			t.Fatal("the delay ended immediately")
		}
		time.Sleep(20 * time.Millisecond)
		if delay.await(30 * time.Millisecond) {
			t.Fatal("the delay ended with the second change")
		}
		<-delay.fired
		delay.hasFired = true
		if waited := time.Since(began); waited != 30*time.Millisecond || !delay.await(30*time.Millisecond) {
			t.Errorf("the delay ended after %v, want 30ms", waited)
		}
		delay.reset()

		if delay.await(30*time.Millisecond) || !delay.await(0) {
			t.Error("an urgent change waits for an earlier delay")
		}
		delay.reset()
		time.Sleep(time.Second)
		select {
		case <-delay.fired:
			t.Error("a stopped timer fires")
		default:
		}
	})
}
