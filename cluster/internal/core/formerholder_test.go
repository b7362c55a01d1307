package core

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// If a handoff's receiver dies at any point before replicating, failover uses the sender's copy.
func TestHandoffSenderKeepsFullReplica(t *testing.T) {
	testtier.Long(t)
	for name, before := range map[string]func(*testCluster){
		"the draining node decides": func(*testCluster) {},
		"the draining node has stopped deciding": func(tc *testCluster) {
			tc.split([]ring.Member{"a"}, []ring.Member{"b", "c", "d", "e"})
			tc.advance(2 * time.Second)
		},
		"the receiver knows a higher term": func(tc *testCluster) {
			for p := range simPartitions {
				if q := &tc.cores["a"].parts[p]; q.state == holding {
					tc.cores["b"].recordTerm(p, q.term+1)
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			for messages := range 30 {
				tc := newTestCluster(t, "a", "b", "c", "d", "e")
				for p := range simPartitions {
					tc.takeTokens(p, "k", 10)
				}
				tc.settle()
				before(tc)
				tc.drainAndCrash("a", "b", messages)
				if lost := tc.lostPartitions("k"); len(lost) > 0 {
					t.Fatalf("b dies after %d messages: %v", messages, lost)
				}
			}
		})
	}
}

// drainAndCrash drains one node, and crashes another after that many non-heartbeat messages. The
// latter's replicas never arrive.
func (tc *testCluster) drainAndCrash(leaver, dies ring.Member, messages int) {
	tc.drop = func(from, to ring.Member, m *Message) bool {
		if from != dies && to != dies {
			return false
		}
		if m.Kind != Heartbeat {
			messages--
		}
		return messages < 0 || from == dies && m.Kind == Replicate
	}
	ids := sortedKeys(tc.cores)
	ids[slices.Index(ids, leaver)] = "-" + leaver
	tc.setMembers(ids...)
	tc.advance(400 * time.Millisecond)
	delete(tc.cores, dies)
	tc.setMembers(slices.DeleteFunc(ids, func(id ring.Member) bool { return id == dies })...)
	tc.advance(6 * time.Second)
}

// lostPartitions describes the partitions that lost their buckets or regained tokens for key.
func (tc *testCluster) lostPartitions(key string) (lost []string) {
	for p := range simPartitions {
		if tc.takeTokens(p, key, 1) {
			lost = append(lost, fmt.Sprintf("partition %d has forgotten its usage", p))
		}
		for id, c := range tc.cores {
			if _, cold := c.Store.Cold(p); cold && c.parts[p].state == holding {
				lost = append(lost, fmt.Sprintf("partition %d is cold at %s", p, id))
			}
		}
	}
	return lost
}

// A handoff just after a network partition gives both sides one term. The minority must still be
// able to drop its copies and leave.
func TestSameTermOnBothSides(t *testing.T) {
	testtier.Slow(t)
	tc := newSpentCluster(t, noBug, "a", "b", "c", "d", "e")
	tc.split([]ring.Member{"a", "b"}, []ring.Member{"c", "d", "e"})
	for _, id := range []ring.Member{"a", "b"} { // a hands everything to b
		tc.cores[id].View(tc.now, View{Members: tc.views[id], Table: tc.tables.table([]ring.Member{"b"})})
	}
	tc.advance(1500 * time.Millisecond)
	tc.setMembers("c", "d", "e")
	tc.settle()
	tc.drop = func(_, _ ring.Member, m *Message) bool { return m.Kind == Release }
	tc.setMembers("-a", "-b", "c", "d", "e")
	tc.advance(time.Second)
	tc.drop = nil
	tc.settle()
	if got := tc.countReplicas(); got != simPartitions || tc.cores["b"].MustStay() {
		t.Errorf("%d replicas, want %d; b keeps %d", got, simPartitions, tc.cores["b"].Kept())
	}
}
