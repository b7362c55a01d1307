package core

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/ring"
)

// A node that leaves keeps the buckets that it has handed over. If the receiver dies before any other node has a replica, the next
// holder starts from these buckets, and no partition counts as lost. That holds whichever message is the last one that the receiver
// sends or gets.
func TestFormerHolderKeepsWholeBuckets(t *testing.T) {
	testtier.Long(t)
	for name, before := range map[string]func(*lab){
		"the leaver decides": func(*lab) {},
		"the leaver has stopped deciding": func(l *lab) {
			l.cut([]ring.Member{"a"}, []ring.Member{"b", "c", "d", "e"})
			l.advance(2 * time.Second)
		},
		"the receiver knows a higher term": func(l *lab) {
			for p := range simPartitions {
				if q := &l.cores["a"].parts[p]; q.state == holding {
					l.cores["b"].recordTerm(p, q.term+1)
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			for messages := range 30 {
				l := newLab(t, "a", "b", "c", "d", "e")
				for p := range simPartitions {
					l.takeTokens(p, "k", 10)
				}
				l.settle()
				before(l)
				l.leaveAndLose("a", "b", messages)
				if lost := l.lostPartitions("k"); len(lost) > 0 {
					t.Fatalf("b dies after %d messages: %v", messages, lost)
				}
			}
		})
	}
}

// leaveAndLose makes the first node leave. The second node dies after it has sent or received the given number of messages, not
// counting beats. Its replicas do not arrive before that.
func (l *lab) leaveAndLose(leaver, dies ring.Member, messages int) {
	l.drop = func(from, to ring.Member, m *Message) bool {
		if from != dies && to != dies {
			return false
		}
		if m.Kind != Beat {
			messages--
		}
		return messages < 0 || from == dies && m.Kind == Replicate
	}
	ids := keysOf(l.cores)
	ids[slices.Index(ids, leaver)] = "-" + leaver
	l.setMembers(ids...)
	l.advance(400 * time.Millisecond)
	delete(l.cores, dies)
	l.setMembers(slices.DeleteFunc(ids, func(id ring.Member) bool { return id == dies })...)
	l.advance(6 * time.Second)
}

// lostPartitions describes the partitions that are marked as cold, or in which the given key has a token again.
func (l *lab) lostPartitions(key string) (lost []string) {
	for p := range simPartitions {
		if l.takeTokens(p, key, 1) {
			lost = append(lost, fmt.Sprintf("partition %d has forgotten a debt", p))
		}
		for id, c := range l.cores {
			if _, cold := c.Store.Cold(p); cold && c.parts[p].state == holding {
				lost = append(lost, fmt.Sprintf("partition %d is cold at %s", p, id))
			}
		}
	}
	return lost
}

// A handoff just after a cut gives a partition the same term on both sides. Afterwards no copy of the smaller side passes for the
// last buckets of the present holder, so its nodes can drop theirs and leave.
func TestSameTermOnBothSides(t *testing.T) {
	testtier.Slow(t)
	l := newSpentLab(t, noBug, "a", "b", "c", "d", "e")
	l.cut([]ring.Member{"a", "b"}, []ring.Member{"c", "d", "e"})
	for _, id := range []ring.Member{"a", "b"} { // only b is in the table, so a hands everything over to it
		l.cores[id].View(l.now, View{Members: l.sees[id], Table: l.tables.table([]ring.Member{"b"})})
	}
	l.advance(1500 * time.Millisecond)
	l.setMembers("c", "d", "e")
	l.settle()
	l.drop = func(_, _ ring.Member, m *Message) bool { return m.Kind == Release }
	l.setMembers("-a", "-b", "c", "d", "e")
	l.advance(time.Second)
	l.drop = nil
	l.settle()
	if got := l.countReplicas(); got != simPartitions || l.cores["b"].Keeps() {
		t.Errorf("%d replicas, want %d; b keeps %d", got, simPartitions, l.cores["b"].Kept())
	}
}
