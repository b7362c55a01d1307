package core

import (
	"testing"
	"time"

	"github.com/noriahq/noria/cluster/cost"
)

// While changes flow to a member, they take the place of three in four beats, and no node stops deciding. When the changes end,
// all beats are sent again. When a member ends, they are frequent.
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
	if got := beatsIn(time.Second); got < 3 || got > 5 {
		t.Errorf("without changes a node sends another %.1f beats a second, want 4", got)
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

// Among seven holders under load, all messages of the cores together are fewer than 0.6 for each of 1,000 checks a second.
func TestMessagesForEachCheck(t *testing.T) {
	l := newCostLab(t, cost.Fleet{Holders: 7, Gateways: 3, Keys: 5000, Partitions: 256})
	l.load = 1000.0 / 7
	l.advance(time.Second)
	l.resetCounts()
	l.advance(4 * time.Second)
	if got := (l.sent[Beat] + l.sent[Replicate]) / 4000; got > 0.6 || l.changes < 3500 {
		t.Errorf("%.2f messages for each check, with %v of 4000 changes; want at most 0.6", got, l.changes)
	}
}
