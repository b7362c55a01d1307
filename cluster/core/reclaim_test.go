package core

import (
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// In a rollout, a successor's view changes several times in a row, and each new view voids its claim. However many
// handoffs it rejects for that reason, the holder resumes. It must not mark its buckets as stale: then no node would decide
// on them until all members have the same view, and the successor would promote them as after a crash.
func TestHolderResumesAfterRepeatedRejections(t *testing.T) {
	l := newLab(t, "a", "b", "d")
	a, c := l.cores["a"], l.start("c", false)
	isHandoff := func(to ring.Member, m *Message) bool { return to == "c" && m.Kind == Handoff }
	views := [][]Member{
		{{ID: "a", Boot: 1}, {ID: "b", Boot: 1}, {ID: "c", Boot: 1}, {ID: "d", Boot: 1, Draining: true}},
		{{ID: "a", Boot: 1}, {ID: "b", Boot: 1}, {ID: "c", Boot: 1}, {ID: "d", Boot: 1}},
	}
	changeView := func() {
		l.sees["c"], views = views[0], views[1:]
		l.updateView("c")
	}

	// Stop when a has packed its first handoff.
	l.setMembers("a", "b", "c", "d")
	var first *Out
	for end := l.now + bucket.Instant(time.Second); first == nil; l.now += bucket.Instant(time.Millisecond) {
		if l.now > end {
			t.Fatal("a hands nothing to c")
		}
		for _, id := range keysOf(l.cores) {
			l.cores[id].Tick(l.now)
			for _, o := range l.cores[id].Outbox() {
				if id == "a" && first == nil && isHandoff(o.To, o.Msg) {
					first = &o
					continue
				}
				l.deliver(id, o)
			}
		}
	}
	p := first.Msg.Parts[0].Partition

	// The claim of c's next view overtakes its rejection, so a sends the partition again.
	changeView()
	for _, o := range c.Outbox() {
		l.deliver("c", o)
	}
	l.deliver("a", *first)

	// This time the rejection arrives before the next claim.
	changeView()
	rejected := 0
	for _, o := range a.Outbox() {
		if isHandoff(o.To, o.Msg) {
			rejected++
		}
		l.deliver("a", o)
	}
	if rejected == 0 {
		t.Fatal("a has not repeated the handoff")
	}
	if !a.Holds(p) {
		t.Errorf("after two rejections, the holders are %q; want a for partition %d", l.holders(), p)
	}

	l.settle()
	if !c.Holds(p) {
		t.Errorf("the holders are %q; want c for partition %d", l.holders(), p)
	}
	if got := c.tally.counts.Moved[Promoted]; got > 0 {
		t.Errorf("c promoted %d partitions, want only handoffs", got)
	}
}
