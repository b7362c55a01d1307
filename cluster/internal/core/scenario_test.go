package core

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// The state shows each node's numbered voter set. A set is open until the first voters are agreed,
// and forced if chosen without a real quorum. A joiner is admitted when the quorum makes it a
// voter. A holder steps down, giving up its partitions, if its disk or a link fails.

// Scenario files have one command per line: see scenarioCluster.do. Indented lines after "wait" are
// the expected state, which -update rewrites.
func TestScenarios(t *testing.T) {
	files, err := filepath.Glob("testdata/scenarios/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("no scenarios: %v", err)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			want, got := playScenario(t, file, noBug)
			if *update {
				if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
					t.Fatal(err)
				}
			} else if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}

func reproScenario(name string) func(*testing.T, string) bool {
	return func(t *testing.T, bug string) bool {
		t.Helper()
		want, got := playScenario(t, "testdata/scenarios/"+name+".txt", bug)
		return want != got
	}
}

// playScenario returns the file's text with expected and with actual states.
func playScenario(t *testing.T, file, bug string) (want, got string) {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	s := &scenarioCluster{testCluster: newTestCluster(t), bug: bug, hosts: map[ring.Member]*scenarioHost{}}
	s.drop = func(from, to ring.Member, _ *Message) bool { return s.hosts[from].side != s.hosts[to].side }
	for line := range strings.Lines(string(text)) {
		if line[0] != ' ' {
			got += line
		}
		if words := strings.Fields(line); len(words) > 0 && line[0] != ' ' && line[0] != '#' {
			got += s.do(words[0], words[1:])
		}
	}
	return string(text), got
}

// A scenarioCluster adds disks and instant gossip.
type scenarioCluster struct {
	*testCluster
	bug      string
	hasDisks bool
	hosts    map[ring.Member]*scenarioHost
}

type scenarioHost struct {
	Member
	side   int
	health Health
	down   ring.Member // in its last view

	journal          [][]byte
	voters, unsaved  []byte
	unsavedVotersSeq uint64
}

func (s *scenarioCluster) do(command string, args []string) string {
	if command == "wait" {
		return s.wait(args[0])
	}
	s.hasDisks = s.hasDisks || command == "with-state"
	for i, arg := range args {
		id := ring.Member(arg)
		if s.hosts[id] == nil {
			s.hosts[id] = &scenarioHost{ID: id}
		}
		switch h := s.hosts[id]; command {
		case "start":
			h.Boot, h.Draining = h.Boot+10, false
			s.startHost(h)
		case "drain": // the node exits as soon as it may
			h.Draining = true
		case "kill", "lose-host":
			delete(s.cores, id)
		case "wipe-disk":
			h.journal, h.voters = nil, nil
		case "isolate", "reject": // both put the nodes on one side of a network partition
			h.side = 1
		case "fail-disk":
			h.health.DiskFailed = true
		case "break-link": // messages go through a relay
			h.health.Unreachable = []ring.Member{ring.Member(args[1-i])}
		case "repair":
			h.side, h.health = 0, Health{}
		case "forget":
			s.cores[sortedKeys(s.cores)[0]].ForgetMember(s.now, id)
		default:
			s.t.Fatalf("unknown command %q", command)
		}
	}
	s.gossip()
	if command == "kill" || command == "reject" {
		s.refuseConnections(args)
	}
	return ""
}

// refuseConnections gives both ends of the nodes' links evidence of the other's exit.
func (s *scenarioCluster) refuseConnections(names []string) {
	for _, at := range sortedKeys(s.cores) {
		for _, id := range sortedKeys(s.hosts) {
			if slices.Contains(names, string(at)) != slices.Contains(names, string(id)) {
				s.cores[at].MarkExited(s.now, Incarnation{ID: id, Boot: s.hosts[id].Boot})
			}
		}
	}
}

func (s *scenarioCluster) startHost(h *scenarioHost) {
	config := Config{Self: h.ID, Boot: h.Boot, Store: simStore(), Replicas: simStore(), Partitions: simPartitions}
	if s.hasDisks {
		config.Saved, config.NewSaved, config.Epoch, config.Voters = simStore(), simStore, time.Unix(2*eraZero, 0), h.voters
		config.Journal = func(m *Message) { h.journal = append(h.journal, m.AppendRecord(nil)) }
		config.SaveVoters = func(record []byte, seq uint64) { h.unsaved, h.unsavedVotersSeq = record, seq }
	}
	c, err := New(config)
	if err != nil {
		s.t.Fatal(err)
	}
	plantIn(c, s.bug)
	for _, record := range h.journal {
		if msg, err := readRecord(record); err != nil || c.Load(s.now, s.now, msg) != nil {
			s.t.Fatalf("%s cannot load %x", h.ID, record)
		}
	}
	s.cores[h.ID] = c
}

// gossip shows each node those on its side.
func (s *scenarioCluster) gossip() {
	for _, at := range sortedKeys(s.cores) {
		c, h := s.cores[at], s.hosts[at]
		s.views[at], h.down = nil, c.SteppedDown()
		for _, id := range sortedKeys(s.cores) {
			m := s.hosts[id].Member
			if s.hosts[id].side == h.side {
				s.views[at] = append(s.views[at], m)
				if id != at && s.cores[id].AllHeld() {
					c.ObserveAllHeld()
				}
			}
		}
		s.updateView(at)
		c.SetHealth(s.now, h.health)
	}
}

func (s *scenarioCluster) wait(duration string) (state string) {
	d, err := time.ParseDuration(duration)
	if err != nil {
		s.t.Fatal(err)
	}
	isSplit := false
	for end := s.now + bucket.Instant(d); s.now < end; {
		s.advance(simTick)
		isSplit = isSplit || s.hasTwoHolders()
		for _, id := range sortedKeys(s.cores) {
			s.serveHost(s.hosts[id], s.cores[id])
		}
	}
	nodesIn := map[string]string{}
	for _, id := range sortedKeys(s.cores) {
		nodesIn[s.describe(s.cores[id])] += " " + string(id)
	}
	for _, text := range slices.SortedFunc(maps.Keys(nodesIn), func(a, b string) int { return strings.Compare(nodesIn[a], nodesIn[b]) }) {
		state += fmt.Sprintf("   %s: %s\n", nodesIn[text], text)
	}
	if isSplit {
		state += "    a partition had two holders\n"
	}
	return state
}

// serveHost plays the core's caller.
func (s *scenarioCluster) serveHost(h *scenarioHost, c *Core) {
	if h.unsaved != nil && !h.health.DiskFailed {
		h.voters, h.unsaved = h.unsaved, nil
		c.VotersSaved(s.now, h.unsavedVotersSeq)
	}
	if h.Draining && (c.rings.countStaying() == 0 || c.Drained() && !c.MustStay()) && c.Resign(s.now) {
		s.advance(simTick) // gossip delay
		delete(s.cores, h.ID)
		s.gossip()
	} else if h.down != c.SteppedDown() {
		s.gossip()
	}
}

func (s *scenarioCluster) describe(c *Core) string {
	set := c.roster.Set()
	text := fmt.Sprintf("set %d %v", set.Number, idsOf(c.voters.Incarnations()))
	if set.IsOpen() {
		text = fmt.Sprintf("open set %v", idsOf(c.voters.Incarnations()))
	}
	if set.Forced > 0 {
		text += ", forced"
	}
	switch {
	case !c.IsAdmitted():
		return text + ", not admitted"
	case !c.IsDeciding(s.now):
		return text + ", no quorum"
	case c.Wants() > 0:
		return text + ", waits for partitions"
	case c.SteppedDown() == c.Self && c.Has() == 0:
		return text + ", stepped down"
	}
	return text + ", decides"
}
