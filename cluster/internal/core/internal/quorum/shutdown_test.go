package quorum

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// The scenario file has one command per line: see stoppingCluster.do. Indented lines are the expected output.
func TestShutdownScenarios(t *testing.T) {
	want, err := os.ReadFile("testdata/shutdown.txt")
	if err != nil {
		t.Fatal(err)
	}
	var s stoppingCluster
	for line := range strings.Lines(string(want)) {
		if line[0] == ' ' {
			continue
		}
		s.out.WriteString(line)
		if words := strings.Fields(line); len(words) > 0 && line[0] != '#' {
			s.do(t, words[0], words[1:])
		}
	}
	if diff := cmp.Diff(string(want), s.out.String()); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

// A stoppingCluster has holders with instant disks, gossip and heartbeats.
type stoppingCluster struct {
	chaosCluster
	shutdowns map[ring.Member]*Shutdown
	drained   []string
	out       strings.Builder
}

func (s *stoppingCluster) do(t *testing.T, verb string, args []string) {
	switch verb {
	case "cluster": // replaces the cluster by one with these voters
		s.start(args)
	case "stop": // sends SIGTERM
		for _, n := range s.nodes {
			if slices.Contains(args, string(n.ID)) {
				s.shutdowns[n.ID] = NewShutdown(n.agreement)
			}
		}
	case "hand-off": // finishes the handoffs of draining nodes, which exit once they are no voters
		s.drained = append(s.drained, args...)
	case "wait": // prints the voters, and the running nodes that drain
		d, err := time.ParseDuration(args[0])
		if err != nil {
			t.Fatal(err)
		}
		s.run(d)
		s.printState()
	default:
		t.Fatalf("unknown command %q", verb)
	}
}

func (s *stoppingCluster) start(names []string) {
	s.nodes, s.drained, s.shutdowns = nil, nil, map[ring.Member]*Shutdown{}
	first := &Set{Origin: 1}
	for _, name := range names {
		id := ring.Member(name)
		s.nodes, first = append(s.nodes, &node{ID: id}), first.with(Voter{id, 2, true})
	}
	for _, n := range s.nodes {
		n.saved = record{set: first}.encode()
		n.start(s.now)
	}
	s.run(2 * time.Second)
}

func (s *stoppingCluster) run(d time.Duration) {
	const tick = 50 * time.Millisecond
	for range d / tick {
		s.now += bucket.Instant(tick)
		var peers []Peer
		for _, n := range s.nodes {
			peers = append(peers, n.Peer)
		}
		for _, n := range s.nodes {
			n.table.View(s.now, peers)
			s.advance(n)
		}
		for ; len(s.messages) > 0; s.messages = s.messages[1:] {
			s.messages[0]()
		}
		s.nodes = slices.DeleteFunc(s.nodes, func(n *node) bool { return n.table.set.voter(n.ID).ID == "" })
	}
}

func (s *stoppingCluster) advance(n *node) {
	if shutdown := s.shutdowns[n.ID]; shutdown != nil && !n.Draining {
		n.Draining, _ = shutdown.MayDrain(s.now)
	}
	n.agreement.Advance(s.now, Local{IsDrained: slices.Contains(s.drained, string(n.ID))})
	n.agreement.Saved(n.seq)
	for _, other := range s.nodes {
		if other != n {
			s.heartbeat(n, other)
		}
	}
}

func (s *stoppingCluster) printState() {
	var voters, draining []ring.Member
	for _, v := range s.nodes[0].table.set.Voters {
		voters = append(voters, v.ID)
	}
	for _, n := range s.nodes {
		if n.Draining {
			draining = append(draining, n.ID)
		}
	}
	fmt.Fprintf(&s.out, "    voters %v, draining %v\n", voters, draining)
}
