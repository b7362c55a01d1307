package core

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/ring"
)

// If a bucket was reset, or got all its tokens back, it stays full. That is true even if its holder is cut off for a while before
// any other member has learned of the change.
func TestResetSurvivesCuts(t *testing.T) {
	testtier.Slow(t)
	for seed := range uint64(100) {
		l := newLab(t, "a", "b", "c")
		rng, story := rand.New(rand.NewPCG(seed, 1)), []string{}
		key := func(part int) string { return fmt.Sprint("k", part) }
		for part := range simPartitions {
			if !l.takeTokens(part, key(part), 10) {
				t.Fatal("a full bucket denies")
			}
		}
		l.settle()
		fill := func(store *bucket.Store, part int) error {
			if seed%2 == 0 {
				return store.Reset(part, key(part))
			}
			_, _, err := store.Give(l.now, part, &bucket.Request{Key: key(part), Limit: bucket.Limit{Burst: 10}, Cost: 10})
			return err
		}
		var reset []int
		l.cut([]ring.Member{"a", "b"}, []ring.Member{"c"})
		for part := range simPartitions {
			for _, id := range []ring.Member{"a", "b"} {
				if l.cores[id].parts[part].state == holding && fill(l.cores[id].Store, part) == nil {
					reset = append(reset, part)
				}
			}
		}
		for range 4 {
			cut := [][][]ring.Member{{{"a"}, {"b"}, {"c"}}, {{"a", "b"}, {"c"}}, {{"a", "b", "c"}}}[rng.IntN(3)]
			wait := time.Duration(rng.IntN(2500)) * time.Millisecond
			story = append(story, fmt.Sprint(cut, " for ", wait))
			l.cut(cut...)
			if rng.IntN(3) == 0 && len(cut) > 1 {
				story = append(story, "a and b lose c")
				l.sees["a"] = []Member{{ID: "a", Boot: 1}, {ID: "b", Boot: 1}}
				l.sees["b"] = l.sees["a"]
				l.updateView("a")
				l.updateView("b")
			}
			l.advance(wait)
		}
		l.drop = nil
		l.setMembers("a", "b", "c")
		l.advance(6 * time.Second)
		if got := l.holders(); strings.Contains(got, "-") {
			t.Errorf("seed %d: nobody decides on some partitions: %s", seed, got)
		}
		for _, part := range reset {
			if !l.takeTokens(part, key(part), 10) {
				t.Errorf("seed %d: the bucket of partition %d is not full after %s", seed, part, strings.Join(story, ", "))
			}
		}
	}
}

// The last buckets of a holder may reach the next one without making it the holder. It then starts the partition as an orphan,
// and must not merge an older replica into them. The larger debt of that replica would undo the last resets and refunds.
func TestResetSurvivesInterruptedHandoff(t *testing.T) {
	noReplicas := func(from, _ ring.Member, m *Message) bool { return from == "c" && m.Kind == Replicate }
	fenceSender := func(l *lab, members ...ring.Member) {
		l.drop = func(from, to ring.Member, _ *Message) bool { return from == "c" || to == "c" }
		l.advance(2 * time.Second)
		l.setMembers(members...)
	}
	for name, interrupt := range map[string]func(l *lab){
		"a sender that leaves was cut off": func(l *lab) { fenceSender(l, "a", "b", "-c", "d") },
		"the sender was cut off before a join": func(l *lab) {
			l.start("e", false)
			fenceSender(l, "a", "b", "c", "d", "e")
		},
		"the receiver is cut off": func(l *lab) {
			l.drop = func(from, to ring.Member, m *Message) bool { return noReplicas(from, to, m) || m.Kind == Handoff }
			l.setMembers("a", "b", "-c", "d")
			l.advance(100 * time.Millisecond)
			for _, handoffsArrive := range []bool{false, true} {
				l.drop = func(from, to ring.Member, m *Message) bool {
					return noReplicas(from, to, m) || from == "a" || m.Kind == Handoff && !handoffsArrive
				}
				l.advance(1500 * time.Millisecond)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLab(t, "a", "b", "c", "d")
			for part := range simPartitions {
				l.takeTokens(part, "k", 10)
			}
			l.settle()
			var reset []int
			for part := range simPartitions {
				if c := l.cores["c"]; c.parts[part].state == holding && c.Store.Reset(part, "k") == nil {
					reset = append(reset, part)
				}
			}
			interrupt(l)
			l.drop = noReplicas
			l.settle()
			moved := 0
			for _, part := range reset {
				if l.cores["c"].parts[part].state == away {
					moved++
				}
				if !l.takeTokens(part, "k", 10) {
					t.Errorf("the bucket of partition %d is not full", part)
				}
			}
			if moved == 0 {
				t.Errorf("none of c's %d partitions has moved", len(reset))
			}
		})
	}
}

// An heir that was dropped from the view still has its old replicas when it returns. They must not undo the resets that it
// has missed when it takes over later.
func TestResetSurvivesReturningHeir(t *testing.T) {
	testtier.Slow(t)
	for _, test := range []struct {
		name       string
		keys       int  // of each partition
		noReplicas bool // the heir returns before another member has a replica
	}{
		{"few keys", 2, false},
		{"replicas of several messages", 3 * maxParcelEntries, false},
		{"a quick return", 2, true},
		{"a quick return, with replicas of two parcels", maxParcelEntries + 1, true},
	} {
		l := newLab(t, "a", "b", "c")
		var held []int
		for part := range simPartitions {
			if l.cores["a"].parts[part].state == holding {
				held = append(held, part)
			}
			for k := range test.keys {
				l.takeTokens(part, fmt.Sprint(k), 10)
			}
		}
		l.settle()
		l.drop = func(from, to ring.Member, m *Message) bool {
			return from == "b" || to == "b" || test.noReplicas && m.Kind == Replicate && len(m.Parts) > 0 && m.Parts[0].Chunks > 0
		}
		l.setMembers("a", "c")
		l.settle()
		for _, part := range held {
			if err := l.cores["a"].Store.Reset(part, "0"); err != nil {
				t.Fatal(err)
			}
		}
		l.settle()
		l.drop = nil
		l.setMembers("a", "b", "c")
		l.settle()
		delete(l.cores, "a")
		l.setMembers("b", "c")
		l.settle()
		inherited := 0
		for _, part := range held {
			if l.cores["b"].parts[part].state == holding {
				inherited++
			}
			if isFull, isEmpty := l.takeTokens(part, "0", 10), !l.takeTokens(part, "1", 1); !isFull || !isEmpty {
				t.Errorf("%s: in partition %d the reset key is full: %v, and the spent key is empty: %v", test.name, part, isFull, isEmpty)
			}
		}
		if inherited == 0 {
			t.Errorf("%s: b has inherited none of %d partitions", test.name, len(held))
		}
	}
}

// A whole replica that arrives a second time must not make the heir drop the changes that came after it.
func TestRepeatedReplicaDropsNothing(t *testing.T) {
	l := newLab(t, "a", "b", "c")
	l.setMembers("a", "c")
	l.settle()
	var wholes []*Message
	l.drop = func(from, to ring.Member, m *Message) bool {
		if from == "a" && to == "b" && m.Kind == Replicate && m.Parts[0].Supersedes {
			wholes = append(wholes, m)
		}
		return false
	}
	l.setMembers("a", "b", "c")
	l.settle()
	if len(wholes) == 0 {
		t.Fatal("b got no whole replica that replaces its old one")
	}
	for part := range simPartitions {
		l.takeTokens(part, "k", 10)
	}
	l.settle()
	for _, m := range wholes {
		l.cores["b"].Tell(l.now, "a", m)
	}
	delete(l.cores, "a")
	l.setMembers("b", "c")
	l.settle()
	for part := range simPartitions {
		if l.takeTokens(part, "k", 1) {
			t.Errorf("the bucket of partition %d has tokens again", part)
		}
	}
}
