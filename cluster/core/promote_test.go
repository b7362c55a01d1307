package core

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/ring"
)

// membersNamed returns the members that a text such as "a b' ?c" describes. A name after "?" is a gateway, and a name before "'"
// is a second run.
func membersNamed(names string) (members []Member) {
	for name := range strings.FieldsSeq(names) {
		members = append(members, Member{ID: ring.Member(strings.Trim(name, "?'")), Boot: uint64(1 + strings.Count(name, "'")), Gateway: name[0] == '?'})
	}
	return members
}

// show gives the named nodes a view of the named members. It starts each run that is new as a gateway.
func (l *lab) show(nodes, members string) {
	l.t.Helper()
	for _, m := range membersNamed(nodes) {
		if c := l.cores[m.ID]; c == nil || c.Boot < m.Boot {
			c, err := New(Config{Gateway: true, Self: m.ID, Boot: m.Boot, Store: simStore(), Replicas: simStore(), Partitions: simPartitions})
			if err != nil {
				l.t.Fatal(err)
			}
			l.cores[m.ID] = c
		}
		l.sees[m.ID] = membersNamed(members)
		l.updateView(m.ID)
	}
}

// showAll makes the named nodes see each other and nobody else, and lets the time d pass.
func (l *lab) showAll(members string, d time.Duration) {
	l.t.Helper()
	l.show(members, members)
	l.advance(d)
}

// endHosts ends the given nodes without a sign to the others.
func (l *lab) endHosts(ids ...ring.Member) {
	for _, id := range ids {
		delete(l.cores, id)
	}
}

// Nodes that all start as gateways found a fleet once some become holders.
func TestPromotedFoundFleet(t *testing.T) {
	l := newLab(t)
	l.showAll("?a ?b ?c ?d", 100*time.Millisecond)
	l.showAll("a b ?c ?d", 4*time.Second)
	l.wantAllHeldBy("a", "b")
	if cold := l.cores["a"].tally.counts.Moved[Cold] + l.cores["b"].tally.counts.Moved[Cold]; cold > 0 {
		t.Errorf("%d partitions of a new fleet count as lost", cold)
	}
}

// A gateway keeps its record of missing holders and gateways when it becomes a holder, also of those that the same view drops.
func TestPromotedKeepsMissing(t *testing.T) {
	l := newOldLab(t, "a", "b", "c")
	l.showAll("a b c ?d ?e", time.Second)
	l.endHosts("a", "b", "c", "e")
	l.showAll("?d", 0)
	l.showAll("d", 3*time.Second)
	l.wantAllHeldBy()
	if l.cores["d"].Size() != 3 || l.cores["d"].Counted() != 5 {
		t.Errorf("Size = %d, Counted = %d; want 3 and 5", l.cores["d"].Size(), l.cores["d"].Counted())
	}

	l = newOldLab(t, "a")
	l.show("d", "a ?d") // a never answers
	l.endHosts("a")
	l.showAll("d", 3*time.Second)
	l.wantAllHeldBy()
}

// Holders whose hosts died get their places back although they restart as gateways, even if only a gateway remembers them.
func TestRestartAsGatewayInherits(t *testing.T) {
	for _, c := range []struct {
		holders, dead, want []ring.Member
		views               []string
	}{
		{[]ring.Member{"a", "b"}, []ring.Member{"b"}, []ring.Member{"a", "b"}, []string{"a ?g", "a ?b' ?g", "a b' ?g"}},
		{[]ring.Member{"a", "b", "c"}, []ring.Member{"b", "c"}, []ring.Member{"a", "b", "c"}, []string{"a ?b' ?c' ?g", "a b' c' ?g"}},
		{[]ring.Member{"a", "b", "c"}, []ring.Member{"b", "c"}, []ring.Member{"a", "b"}, []string{"a ?g", "a ?b' ?g", "a b' ?g"}},
		{[]ring.Member{"a", "b", "c"}, []ring.Member{"a", "b", "c"}, []ring.Member{"a", "b"}, []string{"?g", "?a' ?b' ?g", "a' b' ?g"}},
	} {
		l := newOldLab(t, c.holders...)
		l.showAll(strings.Join([]string{"a", "b", "c"}[:len(c.holders)], " ")+" ?g", 2*time.Second)
		l.endHosts(c.dead...)
		for _, view := range c.views {
			l.showAll(view, 200*time.Millisecond)
		}
		l.advance(4 * time.Second)
		l.wantAllHeldBy(c.want...)
	}
}

// A holder does not stop deciding while the two others of its fleet restart as gateways and become holders.
func TestQuickRestartStopsNobody(t *testing.T) {
	l := newOldLab(t, "a", "b", "c")
	l.showAll("a ?b' ?c'", 500*time.Millisecond)
	l.showAll("a b' c'", 3*time.Second)
	l.wantAllHeldBy("a", "b", "c")
	if l.cores["a"].tally.counts.Fenced > 0 {
		t.Error("a has stopped deciding")
	}
}

// Members that answer the beats of a promoted node with another view still vote for it.
func TestPromotedDecidesInOtherView(t *testing.T) {
	l := newOldLab(t, "a", "b", "c")
	l.showAll("a b c ?d", time.Second)
	l.showAll("a b c d", 3*time.Second)
	l.endHosts("c")
	l.show("a b", "a b d")
	l.settle()
	if !l.cores["d"].IsDeciding(l.now) {
		t.Error("d has stopped deciding")
	}
}

// stageGatewayAnswer lets two holders see a promoted node as a gateway. With the bug, their answers make it decide.
func stageGatewayAnswer(t *testing.T, bug string) (shows bool) {
	t.Helper()
	l := newOldLab(t, "a", "b")
	l.showAll("a b ?c", time.Second)
	l.plantBug(bug)
	l.show("c", "a b c")
	l.settle()
	return l.cores["c"].IsDeciding(l.now)
}

// stageEarlyHolder restarts a voter as a gateway, which another one sees as a holder too early. With the bug, its answers are votes.
func stageEarlyHolder(t *testing.T, bug string) (shows bool) {
	t.Helper()
	l := newOldLab(t, "a", "b", "c")
	l.showAll("a ?b' c", time.Second)
	l.plantBug(bug)
	l.cut([]ring.Member{"a", "b"}, []ring.Member{"c"})
	l.show("a", "a b' c")
	l.settle()
	return l.cores["a"].IsDeciding(l.now)
}

// stageGatewaysAlone cuts a gateway off from all holders. Two new nodes join it and become holders. With the bug, they found a
// second fleet.
func stageGatewaysAlone(t *testing.T, bug string) (shows bool) {
	t.Helper()
	l := newOldLab(t, "a")
	l.showAll("a ?g", time.Second)
	l.cut([]ring.Member{"a"}, []ring.Member{"g", "x", "y"})
	l.showAll("?g ?x ?y", time.Second)
	l.plantBug(bug)
	l.show("x y", "?g x y")
	l.advance(200 * time.Millisecond)
	l.showAll("?g x y", 4*time.Second)
	return l.hasTwoHolders()
}

// stageStaleGateway cuts off one of three holders, whose view then has the others as gateways again. With the bug, it decides alone.
func stageStaleGateway(t *testing.T, bug string) (shows bool) {
	t.Helper()
	l := newOldLab(t, "a", "b", "c")
	l.plantBug(bug)
	l.cut([]ring.Member{"a"}, []ring.Member{"b", "c"})
	l.show("a", "a ?b ?c")
	l.showAll("b c", 3*time.Second)
	return l.hasTwoHolders()
}

// stageRestartInCut restarts two of five holders. One side of a cut has seen their next runs only as gateways, and the other side
// only as holders. With the bug, both sides have a majority.
func stageRestartInCut(t *testing.T, bug string) (shows bool) {
	t.Helper()
	l := newOldLab(t, "a", "b", "c", "d", "e")
	l.endHosts("d", "e")
	l.showAll("a b c", 3*time.Second)
	l.plantBug(bug)
	l.drop = func(from, to ring.Member, _ *Message) bool { return slices.Contains([]ring.Member{from, to}, "c") }
	l.show("a b d' e'", "a b c ?d' ?e'")
	l.advance(100 * time.Millisecond)
	l.cut([]ring.Member{"a", "b"}, []ring.Member{"c", "d", "e"})
	l.show("c d' e'", "a b c d' e'")
	l.advance(time.Second)
	l.showAll("a b", 0)
	l.showAll("c d' e'", 3*time.Second)
	return l.hasTwoHolders()
}
