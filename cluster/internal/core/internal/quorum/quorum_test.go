package quorum

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// A Set lists the voters, and an Agreement chooses the next Set by Paxos. Origin identifies the
// cluster, Forced counts changes made without a real quorum, and Grown means that it has had three
// voters.

// A node is a holder with a disk that writes when the test lets it.
type node struct {
	Peer
	table          *Table
	agreement      *Agreement
	saved, unsaved []byte
	seq            uint64
}

func (n *node) start(now bucket.Instant) {
	n.Boot, n.Draining = n.Boot+2, false
	n.table = NewTable(Config{
		Self: n.Peer, Durable: true, Fence: time.Second, Save: func(b []byte, seq uint64) { n.unsaved, n.seq = b, seq },
	})
	n.agreement = NewAgreement(n.table)
	n.agreement.Start(now, n.saved, false)
}

func (n *node) sees(p Peer) bool {
	m := n.table.roster.all[p.ID]
	return m != nil && m.state == present && m.Boot == p.Boot
}

// A chaosCluster has five nodes with random restarts and views, on an unreliable network.
type chaosCluster struct {
	rng      *rand.Rand
	now      bucket.Instant
	nodes    []*node
	messages []func()
}

func newChaosCluster(seed uint64) *chaosCluster {
	s, first := &chaosCluster{rng: rand.New(rand.NewPCG(seed, 1)), now: 1}, &Set{Origin: 1}
	for _, id := range []ring.Member{"a", "b", "c", "d", "e"} {
		s.nodes, first = append(s.nodes, &node{ID: id}), first.with(Voter{id, 2, true})
	}
	for _, n := range s.nodes {
		n.saved = record{set: first}.encode()
		n.start(s.now)
	}
	return s
}

// setRandomView omits each peer with probability lacking, and reports false exits.
func (s *chaosCluster) setRandomView(n *node, lacking float64) {
	var peers []Peer
	for _, o := range s.nodes {
		if o == n || s.rng.Float64() >= lacking {
			peers = append(peers, o.Peer)
		}
	}
	n.table.View(s.now, peers)
	for _, o := range s.nodes {
		n.table.Exit(s.now, Incarnation{ID: o.ID, Boot: o.Boot})
	}
}

func (s *chaosCluster) heartbeat(from, to *node) {
	sender, sent, status := from.Peer, s.now, from.agreement.Status(to.ID)
	s.messages = append(s.messages, func() {
		if !to.sees(sender) {
			return
		}
		to.agreement.Observe(s.now, sender.ID, status)
		responder, response := to.Peer, to.agreement.Status(sender.ID)
		s.messages = append(s.messages, func() {
			if from.Boot == sender.Boot && from.sees(responder) {
				from.agreement.Observe(s.now, to.ID, response)
				from.agreement.Confirm(to.ID, sent, response)
			}
		})
	})
}

func (s *chaosCluster) step(hasFaults bool) *node {
	s.now += bucket.Instant(time.Millisecond)
	n, other := s.nodes[s.rng.IntN(len(s.nodes))], s.nodes[s.rng.IntN(len(s.nodes))]
	switch dice := s.rng.IntN(1000); {
	case dice < 3 && hasFaults:
		n.start(s.now)
	case dice < 6:
		n.Draining = hasFaults
	case dice < 30 && hasFaults:
		s.setRandomView(n, 0.2)
	case dice < 30:
		n.Draining = false
		s.setRandomView(n, 0)
	case dice < 150:
		n.saved = n.unsaved
		n.agreement.Saved(n.seq)
	case dice < 450 && other != n:
		s.heartbeat(n, other)
	case len(s.messages) > 0:
		i := s.rng.IntN(len(s.messages))
		if dice%20 != 0 {
			s.messages[i]()
		}
		if dice%20 != 1 {
			s.messages = slices.Delete(s.messages, i, i+1)
		}
	}
	n.agreement.Advance(s.now, Local{IsDrained: n.Draining})
	return n
}

// Each set has one successor, which differs by at most one voter and is not forced. Once the faults
// end, all nodes vote.
func TestOneSuccessor(t *testing.T) {
	testtier.Slow(t)
	changes := 0
	for seed := range uint64(25) {
		s, chosen := newChaosCluster(seed), map[uint64]*Set{}
		for i := range 30_000 {
			set := s.step(i < 24_000).table.set
			if was := chosen[set.Number]; was != nil && was.hash() != set.hash() || set.Forced > 0 {
				t.Fatalf("seed %d: %+v was chosen after %+v", seed, set, was)
			}
			chosen[set.Number] = set
		}
		for number, set := range chosen {
			if next := chosen[number+1]; next != nil && countChanged(s.nodes, set, next) > 1 {
				t.Errorf("seed %d: %+v follows %+v", seed, next, set)
			}
		}
		for _, n := range s.nodes {
			if !n.table.electorate.Votes(n.ID) || n.table.electorate.Size() != len(s.nodes) {
				t.Errorf("seed %d: %s ends with %+v", seed, n.ID, n.table.set)
			}
		}
		changes += len(chosen)
	}
	if changes < 400 {
		t.Errorf("only %d sets were chosen", changes)
	}
}

func countChanged(nodes []*node, a, b *Set) (changed int) {
	for _, n := range nodes {
		if a.voter(n.ID) != b.voter(n.ID) {
			changed++
		}
	}
	return changed
}

// Exactly one of two sets supersedes the other.
func TestSupersedes(t *testing.T) {
	for name, c := range map[string]struct {
		winner, loser           Set
		winnerWorks, loserWorks bool
	}{
		"a later set":                        {Set{Number: 3, Grown: true}, Set{Number: 2, Grown: true}, false, true},
		"an operator's decision":             {Set{Number: 2, Forced: 1}, Set{Number: 9}, true, true},
		"a cluster over a leftover disk":     {Set{Origin: 1, Number: 1, Grown: true}, Set{Origin: 2, Number: 9, Grown: true}, true, false},
		"saved voters over an empty founder": {Set{Origin: 1, Number: 1, Grown: true}, Set{Origin: 2, Number: 2}, false, true},
	} {
		if !c.winner.supersedes(c.winnerWorks, &c.loser, c.loserWorks) || c.loser.supersedes(c.loserWorks, &c.winner, c.winnerWorks) {
			t.Errorf("%s does not win", name)
		}
	}
}

// The format is stable, and truncation is detected.
func TestRecordFormat(t *testing.T) {
	const saved = "\x05\x01\x07\x01\x09\x01\x01\x01b\x04\x00\x01\x01a\x06\x01\x02\x01a\x06\x00\x00"
	want := record{5, &Set{7, 1, 9, []Voter{{"a", 6, true}}, 1, true, Voter{ID: "b", Boot: 4}}, vote{promised: ballot{2, "a", 6}}, 0}
	got, err := readRecord([]byte(saved))
	if diff := cmp.Diff(want, got, cmp.AllowUnexported(record{}, vote{}, ballot{})); err != nil || diff != "" ||
		string(want.encode()) != saved {
		t.Errorf("%v, written as %q (-want +got):\n%s", err, want.encode(), diff)
	}
	for size := range len(saved) {
		if _, err := readRecord([]byte(saved[:size])); err == nil {
			t.Errorf("the first %d bytes are a record", size)
		}
	}
}

// No input causes a panic or an unreadable record.
func FuzzObserve(f *testing.F) {
	f.Add(newChaosCluster(0).nodes[1].agreement.Status("a"))
	f.Fuzz(func(t *testing.T, status string) {
		s := newChaosCluster(0)
		a := s.nodes[0]
		s.setRandomView(a, 0)
		a.agreement.Observe(s.now, "b", status)
		for range 300 {
			s.step(false)
		}
		if _, err := readRecord(a.unsaved); err != nil {
			t.Error(err)
		}
	})
}
