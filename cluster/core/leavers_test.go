package core

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/ring"
)

// newLeavingLab starts the nodes of both sides, and makes those leave whose names begin with "-". Then it cuts the sides apart,
// before any partition has moved, and lets gossip notice the cut.
func newLeavingLab(t *testing.T, left, right []ring.Member) *lab {
	t.Helper()
	l := newLab(t, slices.Concat(namesOf(left), namesOf(right))...)
	l.setMembers(slices.Concat(left, right)...)
	l.cut(namesOf(left), namesOf(right))
	l.advance(1500 * time.Millisecond)
	l.setMembers(left...)
	l.setMembers(right...)
	return l
}

// namesOf returns the given names without the mark of a node that leaves.
func namesOf(ids []ring.Member) (names []ring.Member) {
	for _, id := range ids {
		names = append(names, ring.Member(strings.TrimPrefix(string(id), "-")))
	}
	return names
}

// deciders returns the names of the nodes that have a majority.
func (l *lab) deciders() (names string) {
	for _, id := range keysOf(l.cores) {
		if l.cores[id].IsDeciding(l.now) {
			names += string(id)
		}
	}
	return names
}

// A leaver votes until its removal is chosen.
func TestCutWhileLeaving(t *testing.T) {
	for _, c := range []struct {
		left, right []ring.Member
		want        string
	}{
		{[]ring.Member{"-a", "c"}, []ring.Member{"-b", "d"}, ""},
		{[]ring.Member{"a"}, []ring.Member{"-b", "-c"}, "bc"},
		{[]ring.Member{"a", "b"}, []ring.Member{"c", "-d", "-e"}, "cde"},
		{[]ring.Member{"a", "b"}, []ring.Member{"c", "-d"}, ""},
		{[]ring.Member{"a"}, []ring.Member{"b", "-c"}, "bc"},
		{[]ring.Member{"a", "-b"}, []ring.Member{"c", "-d", "-e"}, "cde"},
	} {
		l := newLeavingLab(t, c.left, c.right)
		l.settle()
		if got := l.deciders(); got != c.want || l.hasTwoHolders() {
			t.Errorf("%v | %v: %q decide and hold %s, want %q", c.left, c.right, got, l.countHeld(), c.want)
		}
		if c.want != "" && len(l.cores["c"].rings.table.Members()) > 0 && strings.Contains(l.holders(), "-") { // the lab gives leavers no partitions
			t.Errorf("%v | %v: the majority holds only %s", c.left, c.right, l.holders())
		}
		for id, core := range l.cores {
			if core.Halved(l.now) && c.want != "" {
				t.Errorf("%v | %v: %s believes that no node decides", c.left, c.right, id)
			}
			if got := core.Counted(); got != len(l.cores) {
				t.Errorf("%v | %v: %s divides a limit into %d shares, want one for each node", c.left, c.right, id, got)
			}
		}
	}
}

// However a cut divides up to five nodes, and whichever of them leave, the two sides never both decide.
func TestEveryCutWhileLeaving(t *testing.T) {
	testtier.Slow(t)
	for size := 2; size <= 5; size++ {
		for leftSize := 1; 2*leftSize <= size; leftSize++ {
			for leftLeaving := range leftSize + 1 {
				for rightLeaving := range size - leftSize + 1 {
					left, right := someNodes('a', leftSize, leftLeaving), someNodes('p', size-leftSize, rightLeaving)
					l := newLeavingLab(t, left, right)
					l.settle()
					if got := l.deciders(); strings.Contains(got, "a") && strings.Contains(got, "p") || l.hasTwoHolders() {
						t.Errorf("%v | %v: %q decide and hold %s", left, right, got, l.countHeld())
					}
				}
			}
		}
	}
}

// someNodes returns count names that begin at the given letter. The last of them leave.
func someNodes(first rune, count, leaving int) (ids []ring.Member) {
	for i := range count {
		id := ring.Member(first + rune(i))
		if i >= count-leaving {
			id = "-" + id
		}
		ids = append(ids, id)
	}
	return ids
}

// Gossip tells each side only of the other side's leaving node. Its own leaving node says so in its replies.
func TestLeavingUnknownToOwnSide(t *testing.T) {
	l := newLab(t, "a", "b", "c", "d")
	l.setMembers("-a", "-b", "c", "d")
	l.sees["c"] = []Member{{ID: "a", Boot: 1}, {ID: "b", Boot: 1, Draining: true}, {ID: "c", Boot: 1}, {ID: "d", Boot: 1}}
	l.sees["d"] = []Member{{ID: "a", Boot: 1, Draining: true}, {ID: "b", Boot: 1}, {ID: "c", Boot: 1}, {ID: "d", Boot: 1}}
	l.updateView("c")
	l.updateView("d")
	l.cut([]ring.Member{"a", "c"}, []ring.Member{"b", "d"})
	l.advance(time.Second)
	l.sees["c"] = []Member{{ID: "a", Boot: 1}, {ID: "c", Boot: 1}}
	l.sees["d"] = []Member{{ID: "b", Boot: 1}, {ID: "d", Boot: 1}}
	l.updateView("c")
	l.updateView("d")
	l.settle()
	if got := l.deciders(); got != "" {
		t.Errorf("%q decide, want none", got)
	}
}

// If all nodes leave, the last ones go on deciding after the first have ended.
func TestLastOfFleetDecides(t *testing.T) {
	l := newLab(t, "a", "b", "c")
	l.setMembers("-a", "-b", "-c")
	l.settle()
	delete(l.cores, "b")
	delete(l.cores, "c")
	l.setMembers("-a")
	l.settle()
	if got := l.deciders(); got != "a" {
		t.Errorf("%q decide, want a", got)
	}
}

// With one of three nodes dead, a second can still hand over all that it holds. A node that left earlier does not prevent that
// once it is known to have ended, or is forgotten.
func TestLeaveBesideDeadNode(t *testing.T) {
	for name, earlier := range map[string]func(l *lab){
		"ended":     func(l *lab) { l.cores["a"].Gone(l.now, Run{ID: "d", Boot: 1}) },
		"forgotten": func(l *lab) { l.now += bucket.Instant(11 * time.Minute) },
	} {
		l := newLab(t, "a", "b", "c", "d")
		l.setMembers("a", "b", "c", "-d")
		l.settle()
		delete(l.cores, "d")
		l.setMembers("a", "b", "c")
		earlier(l)
		l.settle()
		delete(l.cores, "c")
		l.setMembers("a", "b")
		l.settle()
		l.setMembers("a", "-b")
		l.settle()
		if got, want := l.countHeld(), "a:16 b:0"; got != want {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
	}
}

// Two nodes leave and are cut off together. Then the cut changes, and each of them is back beside one of the nodes that stay.
func TestLeaversReturnOnBothSides(t *testing.T) {
	l := newLeavingLab(t, []ring.Member{"c", "d"}, []ring.Member{"-a", "-b"})
	l.settle()
	l.cut([]ring.Member{"a", "c"}, []ring.Member{"b", "d"})
	l.advance(1500 * time.Millisecond)
	l.setMembers("-a", "c")
	l.setMembers("-b", "d")
	l.settle()
	if got := l.deciders(); got != "" {
		t.Errorf("%q decide, want none", got)
	}
}

// Gossip drops the leaving node of the other side just before the cut, while that node still answers.
func TestLeaversDroppedBeforeCut(t *testing.T) {
	l := newLab(t, "a", "b", "c", "d")
	l.setMembers("-a", "-b", "c", "d")
	l.advance(200 * time.Millisecond)
	l.setMembers("-a", "c")
	l.setMembers("-b", "d")
	l.cut([]ring.Member{"a", "c"}, []ring.Member{"b", "d"})
	l.settle()
	if got := l.deciders(); got != "" {
		t.Errorf("%q decide, want none", got)
	}
}

// A leaving node ends during a cut. The other leaving node breaks the tie only once its side knows that.
func TestLeaverEndsDuringCut(t *testing.T) {
	l := newLeavingLab(t, []ring.Member{"-a", "c"}, []ring.Member{"-b", "d"})
	delete(l.cores, "a")
	l.setMembers("c")
	l.cores["c"].Gone(l.now, Run{ID: "a", Boot: 1})
	l.settle()
	if got := l.deciders(); got != "" {
		t.Errorf("%q decide, want none", got)
	}
	l.cores["d"].Gone(l.now, Run{ID: "a", Boot: 1})
	l.cores["b"].Gone(l.now, Run{ID: "a", Boot: 1})
	l.settle()
	if got := l.deciders(); got != "bd" {
		t.Errorf("once both sides know that a has ended, %q decide, want bd", got)
	}
}

// A gateway that leaves behind a cut may still answer from its share, so each node goes on counting it.
func TestGatewayLeavesInCut(t *testing.T) {
	for _, sides := range [][2][]ring.Member{
		{{"a", "-G"}, {"b", "-H"}},
		{{"a", "b", "G"}, {"-H"}},
		{{"a", "b", "G"}, {"c", "-H", "-I"}},
		{{"a", "b", "-G"}, {"H", "-I"}},
	} {
		l := newLeavingLab(t, sides[0], sides[1])
		l.settle()
		for id, core := range l.cores {
			if got := core.Counted(); got != len(l.cores) {
				t.Errorf("%v: %s divides a limit into %d shares, want one for each node", sides, id, got)
			}
		}
	}
}

// A gateway that leaves without a cut stops counting at once, however long it took, and however late gossip tells of its end.
func TestGatewayLeaves(t *testing.T) {
	for took := time.Duration(0); took < 3*time.Second; took += 300 * time.Millisecond {
		l := newLab(t, "a", "b", "G", "H")
		l.setMembers("a", "b", "G", "-H")
		l.advance(100*time.Millisecond + took)
		delete(l.cores, "H")
		l.advance(900 * time.Millisecond)
		l.setMembers("a", "b", "G")
		l.settle()
		for id, core := range l.cores {
			if got := core.Counted(); got != 3 {
				t.Errorf("after a leave of %v, %s divides a limit into %d shares, want 3", took, id, got)
			}
		}
	}
}

// A gateway that left behind a cut stops counting once it is back and leaves in the usual way, or is known to have ended.
func TestGatewayLeavesAfterCut(t *testing.T) {
	for name, then := range map[string]func(l *lab){
		"it is back": func(l *lab) {
			l.cut()
			l.setMembers("a", "b", "G", "-H")
			l.advance(2 * time.Second)
			delete(l.cores, "H")
			l.setMembers("a", "b", "G")
		},
		"it has ended": func(l *lab) {
			delete(l.cores, "H")
			l.cores["a"].Gone(l.now, Run{ID: "H", Boot: 1})
		},
		"it is forgotten": func(l *lab) {
			delete(l.cores, "H")
			l.now += bucket.Instant(11 * time.Minute)
		},
	} {
		l := newLeavingLab(t, []ring.Member{"a", "b", "G"}, []ring.Member{"-H"})
		l.settle()
		then(l)
		l.settle()
		for id, core := range l.cores {
			if got := core.Counted(); got != 3 {
				t.Errorf("%s: %s divides a limit into %d shares, want 3", name, id, got)
			}
		}
	}
}

// A member that leaves is missed by nobody afterwards, in whatever order the nodes learn of it. The new node x never sees c.
func TestLeaverIsNotMissed(t *testing.T) {
	for name, before := range map[string][]ring.Member{"c is known to leave": {"a", "b", "-c"}, "c leaves later": {"a", "b", "c"}} {
		t.Run(name, func(t *testing.T) {
			l := newOldLab(t, "a", "b", "c")
			l.start("G", false)
			l.startJoining("x")
			l.setMembers(append(slices.Clone(before), "G", "x")...)
			for _, id := range []ring.Member{"x", "G"} {
				l.sees[id] = slices.DeleteFunc(slices.Clone(l.sees[id]), func(m Member) bool { return m.ID == "c" })
			}
			l.start("G", false)
			l.startJoining("x")
			l.updateView("x")
			l.updateView("G")
			l.settle()
			if got := l.cores["x"].AbsentHolders(l.now); len(got) != 1 {
				t.Errorf("x misses %v, want c, which cannot hand off and so still votes", got)
			}
			for _, id := range []ring.Member{"a", "b", "c"} {
				l.sees[id] = append(slices.Clone(l.sees["x"]), Member{ID: "c", Boot: 1, Draining: true})
				l.updateView(id)
			}
			l.settle()
			delete(l.cores, "c")
			l.setMembers("a", "b", "G", "x")
			l.settle()
			for id, c := range l.cores {
				if got := c.Absent(l.now); len(got) > 0 || c.Size() != 3 {
					t.Errorf("%s misses %v and counts %d members, want none and 3", id, got, c.Size())
				}
			}
			l.wantAllHeldBy("a", "b", "x")
		})
	}
}

// A node that joins one side of a cut counts the leavers on the other side too, before and after gossip has dropped them. So it
// does not win a tie for its side.
func TestJoinWhileLeavingAndCut(t *testing.T) {
	for _, c := range []struct{ left, right []ring.Member }{
		{[]ring.Member{"a", "-c"}, []ring.Member{"b", "-d", "-e"}},
		{[]ring.Member{"a", "-c"}, []ring.Member{"b", "-d"}},
		{[]ring.Member{"-c"}, []ring.Member{"-d", "-e"}},
	} {
		for _, isNoticed := range []bool{false, true} {
			all, side := slices.Concat(c.left, c.right), append(slices.Clone(c.left), "x")
			l := newOldLab(t, namesOf(all)...)
			l.setMembers(all...)
			l.cut(namesOf(side), namesOf(c.right))
			l.advance(1500 * time.Millisecond)
			l.startJoining("x")
			if !isNoticed {
				l.setMembers(append(all, "x")...)
				l.settle()
			}
			l.setMembers(side...)
			l.setMembers(c.right...)
			l.settle()
			if got := l.deciders(); strings.ContainsAny(got, "acx") || l.hasTwoHolders() {
				t.Errorf("%v | %v, noticed %v: %q decide and hold %s", side, c.right, isNoticed, got, l.countHeld())
			}
		}
	}
}
