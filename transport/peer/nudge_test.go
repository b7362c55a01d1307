package peer

import (
	"testing"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A peer that takes longer to answer than before is nudged every few milliseconds, so that lost packets are sent again at
// once. A peer that answers as usual is not nudged, and nudges become rarer and end.
func TestNudge(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		takes := time.Millisecond
		f := newFleet(t, Config{}, handler{answer: func(ring.Member, []cluster.Ask) { time.Sleep(takes) }})
		l := f.peer.(*laneSet).links[protocol.LaneChecks]
		nudges := func() int {
			l.flightMu.Lock()
			defer l.flightMu.Unlock()
			return l.nudges
		}
		for range 100 {
			if _, err := f.ask(newAsk("k", time.Second)); err != nil {
				t.Fatal(err)
			}
		}
		takes = 600 * time.Millisecond
		a := newAsk("k", time.Second)
		f.peer.Ask(a)
		time.Sleep(nudging)
		if got := nudges(); got != 0 {
			t.Errorf("%d nudges after %v, want none yet", got, nudging)
		}
		time.Sleep(4 * nudging)
		if got := nudges(); got < 2 || got > 4 {
			t.Errorf("%d nudges after %v, want some 3", got, 5*nudging)
		}
		time.Sleep(100 * time.Millisecond)
		if got := nudges(); got <= quickNudges || got >= nudgesMost {
			t.Errorf("%d nudges after 0.14 s, want more than %d, at growing intervals", got, quickNudges)
		}
		time.Sleep(400 * time.Millisecond)
		if got := nudges(); got != nudgesMost {
			t.Errorf("%d nudges after half a second, want %d", got, nudgesMost)
		}
		if <-a.Finished(); a.Err != nil || nudges() != 0 {
			t.Errorf("after the answer, %v, there are %d nudges, want 0", a.Err, nudges())
		}
	})
}
