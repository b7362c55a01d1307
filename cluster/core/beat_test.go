package core

import (
	"testing"
	"time"

	"github.com/noriahq/noria/cluster/cost"
)

// While changes flow to a member, they take the place of nine in ten beats, and no node stops deciding. When the changes end,
// or a member does, all beats are sent again.
func TestChangesCountAsBeats(t *testing.T) {
	l := newCostLab(t, cost.Fleet{Holders: 3, Keys: 300, Active: 300, Partitions: 64, KeyLen: len("user:00000000"), NameLen: len("node-000")})
	beatsIn := func(d time.Duration) float64 {
		l.resetCounts()
		l.advance(d)
		return l.sent[Beat] / d.Seconds() / float64(len(l.nodes)*(len(l.nodes)-1))
	}
	l.load = 200
	l.advance(3 * time.Second)
	if got := beatsIn(5 * time.Second); got < 0.8 || got > 1.2 {
		t.Errorf("under load a node sends another %.1f beats a second, want 1", got)
	}
	l.load = 0
	l.advance(time.Second)
	if got := beatsIn(time.Second); got < 9 {
		t.Errorf("without changes a node sends another %.1f beats a second, want 10", got)
	}
	l.load = 200
	for _, n := range l.nodes {
		n.core.addAbsent(l.now, Run{ID: "ended", Boot: 1})
	}
	l.nodes[0].core.Gone(l.now, Run{ID: "ended", Boot: 1})
	if got := beatsIn(time.Second); got < 8 {
		t.Errorf("after the end of a member a node sends another %.1f beats a second, want 10", got)
	}
	for _, n := range l.nodes {
		if n.core.counts.Fenced > 0 {
			t.Errorf("%s has stopped deciding", n.id)
		}
	}
}
