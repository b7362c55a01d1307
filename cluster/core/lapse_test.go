package core

import (
	"testing"
	"time"

	"github.com/noriahq/noria/ring"
)

// silence drops all messages from and to a for two seconds, which is longer than its fence.
func (l *lab) silence() {
	l.drop = func(from, to ring.Member, _ *Message) bool { return from == "a" || to == "a" }
	l.advance(2 * time.Second)
	if a := l.cores["a"]; a.Decides(l.now) || a.tally.counts.Fenced != 1 {
		l.t.Fatalf("a decides: %v, and has stopped %d times; want it to have stopped once", a.Decides(l.now), a.tally.counts.Fenced)
	}
}

// A node that was only slow resumes with its partitions, and nothing moves.
func TestLapseMovesNothing(t *testing.T) {
	l := newLab(t, "a", "b", "c")
	before, moved := l.holders(), l.cores["a"].tally.counts.Moved
	l.silence()
	l.drop = nil
	l.advance(300 * time.Millisecond)
	if got := l.holders(); got != before || l.cores["a"].tally.counts.Moved != moved {
		t.Errorf("the holders are %s after the moves %v, want %s after %v", got, l.cores["a"].tally.counts.Moved, before, moved)
	}
}

// The others have replaced a node, and see it again before it hears them. It must not resume with its old buckets.
func TestLapseEndsIfOthersMissedTheNode(t *testing.T) {
	l := newLab(t, "a", "b", "c")
	p := 0
	for !l.cores["a"].Holds(ring.Partition(p)) {
		p++
	}
	l.silence()
	l.setMembers("b", "c")
	l.advance(500 * time.Millisecond)
	if !l.takeTokens(p, "k", 10) {
		t.Fatal("the successor of a denies a full bucket")
	}
	for _, id := range []ring.Member{"b", "c"} {
		l.sees[id] = l.sees["a"]
		l.updateView(id)
	}
	if !l.cores["a"].lapse.isOn {
		t.Fatal("the lapse is over, which this test does not want yet")
	}
	l.drop = func(_, _ ring.Member, m *Message) bool { return m.Kind != Beat } // claims would tell a of the later term
	l.advance(500 * time.Millisecond)
	if held := l.cores["a"].Held(); held != 0 {
		t.Errorf("a resumes with %d partitions, want none", held)
	}
	l.drop = nil
	l.settle()
	if l.takeTokens(p, "k", 1) {
		t.Error("a spent token is given out again")
	}
}
