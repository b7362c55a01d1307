package core

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// A merge keeps the higher usage, so an old copy could undo a reset or a refund (Credit).

// The holder is isolated before it replicates the reset or refund.
func TestResetSurvivesNetworkPartitions(t *testing.T) {
	testtier.Slow(t)
	for seed := range uint64(100) {
		tc := newTestCluster(t, "a", "b", "c")
		rng, steps := rand.New(rand.NewPCG(seed, 1)), []string{}
		key := func(part int) string { return fmt.Sprint("k", part) }
		for part := range simPartitions {
			if !tc.takeTokens(part, key(part), 10) {
				t.Fatal("a full bucket denies")
			}
		}
		tc.settle()
		fill := func(store *store.Store, part int) error {
			if seed%2 == 0 {
				return store.Reset(part, key(part))
			}
			_, _, err := store.Credit(tc.now, part, &bucket.Request{Key: key(part), Limit: bucket.Limit{Burst: 10}, Cost: 10})
			return err
		}
		var reset []int
		tc.split([]ring.Member{"a", "b"}, []ring.Member{"c"})
		for part := range simPartitions {
			for _, id := range []ring.Member{"a", "b"} {
				if tc.cores[id].parts[part].state == holding && fill(tc.cores[id].Store, part) == nil {
					reset = append(reset, part)
				}
			}
		}
		for range 4 {
			cut := [][][]ring.Member{{{"a"}, {"b"}, {"c"}}, {{"a", "b"}, {"c"}}, {{"a", "b", "c"}}}[rng.IntN(3)]
			wait := time.Duration(rng.IntN(2500)) * time.Millisecond
			steps = append(steps, fmt.Sprint(cut, " for ", wait))
			tc.split(cut...)
			if rng.IntN(3) == 0 && len(cut) > 1 {
				steps = append(steps, "a and b lose c")
				tc.views["a"] = []Member{{ID: "a", Boot: 1}, {ID: "b", Boot: 1}}
				tc.views["b"] = tc.views["a"]
				tc.updateView("a")
				tc.updateView("b")
			}
			tc.advance(wait)
		}
		tc.drop = nil
		tc.setMembers("a", "b", "c")
		tc.advance(6 * time.Second)
		if got := tc.holders(); strings.Contains(got, "-") {
			t.Errorf("seed %d: nobody decides on some partitions: %s", seed, got)
		}
		for _, part := range reset {
			if !tc.takeTokens(part, key(part), 10) {
				t.Errorf("seed %d: the bucket of partition %d is not full after %s", seed, part, strings.Join(steps, ", "))
			}
		}
	}
}

// A stale handoff is followed by a failover, which must not merge an older replica.
func TestResetSurvivesInterruptedHandoff(t *testing.T) {
	noReplicas := func(from, _ ring.Member, m *Message) bool { return from == "c" && m.Kind == Replicate }
	fenceSender := func(tc *testCluster, members ...ring.Member) {
		tc.drop = func(from, to ring.Member, _ *Message) bool { return from == "c" || to == "c" }
		tc.advance(2 * time.Second)
		tc.setMembers(members...)
	}
	for name, interrupt := range map[string]func(tc *testCluster){
		"a sender that leaves was isolated": func(tc *testCluster) { fenceSender(tc, "a", "b", "-c", "d") },
		"the sender was isolated before a join": func(tc *testCluster) {
			tc.start("e", false)
			fenceSender(tc, "a", "b", "c", "d", "e")
		},
		"the receiver is isolated": func(tc *testCluster) {
			tc.drop = func(from, to ring.Member, m *Message) bool { return noReplicas(from, to, m) || m.Kind == Handoff }
			tc.setMembers("a", "b", "-c", "d")
			tc.advance(100 * time.Millisecond)
			for _, handoffsArrive := range []bool{false, true} {
				tc.drop = func(from, to ring.Member, m *Message) bool {
					return noReplicas(from, to, m) || from == "a" || m.Kind == Handoff && !handoffsArrive
				}
				tc.advance(1500 * time.Millisecond)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			tc := newTestCluster(t, "a", "b", "c", "d")
			for part := range simPartitions {
				tc.takeTokens(part, "k", 10)
			}
			tc.settle()
			var reset []int
			for part := range simPartitions {
				if c := tc.cores["c"]; c.parts[part].state == holding && c.Store.Reset(part, "k") == nil {
					reset = append(reset, part)
				}
			}
			interrupt(tc)
			tc.drop = noReplicas
			tc.settle()
			moved := 0
			for _, part := range reset {
				if tc.cores["c"].parts[part].state == absent {
					moved++
				}
				if !tc.takeTokens(part, "k", 10) {
					t.Errorf("the bucket of partition %d is not full", part)
				}
			}
			if moved == 0 {
				t.Errorf("none of c's %d partitions has moved", len(reset))
			}
		})
	}
}

// The returning heir still has old replicas.
func TestResetSurvivesReturningHeir(t *testing.T) {
	testtier.Slow(t)
	for _, test := range []struct {
		name       string
		keys       int  // per partition
		noReplicas bool // the heir returns before another member has a replica
	}{
		{"few keys", 2, false},
		{"replicas of several messages", 3 * maxParcelEntries, false},
		{"a quick return", 2, true},
		{"a quick return, with replicas of two chunks", maxParcelEntries + 1, true},
	} {
		tc := newTestCluster(t, "a", "b", "c")
		var held []int
		for part := range simPartitions {
			if tc.cores["a"].parts[part].state == holding {
				held = append(held, part)
			}
			for k := range test.keys {
				tc.takeTokens(part, fmt.Sprint(k), 10)
			}
		}
		tc.settle()
		tc.drop = func(from, to ring.Member, m *Message) bool {
			return from == "b" || to == "b" || test.noReplicas && m.Kind == Replicate && len(m.Parts) > 0 && m.Parts[0].Chunks > 0
		}
		tc.setMembers("a", "c")
		tc.settle()
		for _, part := range held {
			if err := tc.cores["a"].Store.Reset(part, "0"); err != nil {
				t.Fatal(err)
			}
		}
		tc.settle()
		tc.drop = nil
		tc.setMembers("a", "b", "c")
		tc.settle()
		delete(tc.cores, "a")
		tc.setMembers("b", "c")
		tc.settle()
		inherited := 0
		for _, part := range held {
			if tc.cores["b"].parts[part].state == holding {
				inherited++
			}
			if isFull, isEmpty := tc.takeTokens(part, "0", 10), !tc.takeTokens(part, "1", 1); !isFull || !isEmpty {
				t.Errorf("%s: in partition %d the reset key is full: %v, and the spent key is empty: %v", test.name, part, isFull, isEmpty)
			}
		}
		if inherited == 0 {
			t.Errorf("%s: b has inherited none of %d partitions", test.name, len(held))
		}
	}
}

func TestDuplicateReplicaKeepsLaterChanges(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c")
	tc.setMembers("a", "c")
	tc.settle()
	var wholes []*Message
	tc.drop = func(from, to ring.Member, m *Message) bool {
		if from == "a" && to == "b" && m.Kind == Replicate && m.HasCopies() {
			wholes = append(wholes, m)
		}
		return false
	}
	tc.setMembers("a", "b", "c")
	tc.settle()
	if len(wholes) == 0 {
		t.Fatal("b got no full replica that replaces its old one")
	}
	for part := range simPartitions {
		tc.takeTokens(part, "k", 10)
	}
	tc.settle()
	for _, m := range wholes {
		tc.cores["b"].Receive(tc.now, "a", m)
	}
	delete(tc.cores, "a")
	tc.setMembers("b", "c")
	tc.settle()
	for part := range simPartitions {
		if tc.takeTokens(part, "k", 1) {
			t.Errorf("the bucket of partition %d has tokens again", part)
		}
	}
}
