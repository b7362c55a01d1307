package core

import (
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// stall stops a node for long enough that the others replace it, and returns the function that resumes it.
func (s *scenarioCluster) stall(id ring.Member) (resume func()) {
	c := s.cores[id]
	s.do("lose-host", []string{string(id)})
	s.wait("4s")
	return func() {
		s.cores[id] = c
		s.gossip()
	}
}

func startThree(t *testing.T) *scenarioCluster {
	t.Helper()
	s := &scenarioCluster{testCluster: newTestCluster(t), bug: noBug, hosts: map[ring.Member]*scenarioHost{}}
	s.do("start", strings.Fields("a b c"))
	s.wait("6s")
	s.spendEverywhere(3)
	s.wait("1s")
	return s
}

// copiesAt reports for each partition whether a node has it or its replica.
func (s *scenarioCluster) copiesAt(id ring.Member) (has [simPartitions]bool) {
	for p := range has {
		q := &s.cores[id].parts[p]
		has[p] = q.state != absent || q.replica.get().Exists()
	}
	return has
}

// The others have spent more while c stalled, and nobody is left to tell it.
func TestOutlivedCopiesStartCold(t *testing.T) {
	for name, starts := range map[string][]string{"alone": nil, "with a new node": {"d"}, "with restarted nodes": {"a", "b"}} {
		t.Run(name, func(t *testing.T) {
			s := startThree(t)
			had, resume := s.copiesAt("c"), s.stall("c")
			s.spendEverywhere(4)
			s.do("kill", []string{"a", "b"})
			if len(starts) > 0 {
				s.do("start", starts)
			}
			resume()
			s.refuseConnections([]string{"c"})
			s.wait("8s")
			for p := range simPartitions {
				if _, isCold := s.holderOf(p).Store.Cold(p); !isCold {
					t.Errorf("partition %d lacks spend, and has no mark", p)
				}
				r := bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10}, Cost: 4, ColdStart: bucket.Empty}
				if s.takeAt(s.holderOf(p), p, r).Allowed {
					t.Errorf("partition %d exceeds a quota that starts empty", p)
				}
				if had[p] && s.takeTokens(p, "k", 8) {
					t.Errorf("partition %d has lost the spend from before the stall", p)
				}
			}
		})
	}
}

func TestCurrentCopiesOutliveQuorum(t *testing.T) {
	for name, before := range map[string]func(*scenarioCluster){
		"hosts fail": func(s *scenarioCluster) {
			s.do("lose-host", []string{"a", "b"})
			s.wait("4s")
		},
		"hosts fail before a stall": func(s *scenarioCluster) {
			s.do("lose-host", []string{"a", "b"})
			s.wait("4s")
			s.stall("c")()
		},
		"one responds after a stall": func(s *scenarioCluster) {
			resume := s.stall("c")
			s.do("kill", []string{"a"})
			resume()
			s.refuseConnections([]string{"a"})
			s.wait("4s")
		},
		"all resume after a short stall": func(s *scenarioCluster) {
			s.now += bucket.Instant(2 * time.Second)
			s.wait("1s")
		},
		"the others respond after a stall": func(s *scenarioCluster) {
			s.stall("c")()
			s.wait("4s")
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := startThree(t)
			before(s)
			had := s.copiesAt("c")
			s.do("kill", []string{"a", "b"})
			s.wait("8s")
			for p := range simPartitions {
				if _, isCold := s.holderOf(p).Store.Cold(p); isCold == had[p] {
					t.Errorf("partition %d is cold: %t, and c had a copy: %t", p, isCold, had[p])
				}
			}
		})
	}
}

// The others keep what they know, in memory or on disk.
func TestStallAloneCausesNoColdStart(t *testing.T) {
	for name, stall := range map[string]func(*scenarioCluster){
		"all stall": func(s *scenarioCluster) { s.now += bucket.Instant(time.Minute) },
		"the others restart from disk": func(s *scenarioCluster) {
			e, others := s.cores["e"], strings.Fields("a b c d")
			s.do("lose-host", append(others, "e"))
			s.wait("4s")
			s.cores["e"] = e
			s.do("start", others)
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := startFive(t, name != "all stall")
			s.spendEverywhere(3)
			s.wait("1s")
			stall(s)
			s.wait("8s")
			for p := range simPartitions {
				if _, isCold := s.holderOf(p).Store.Cold(p); isCold {
					t.Errorf("partition %d is cold", p)
				}
			}
			s.expectLeft(7)
		})
	}
}

// The sender of a copy vouches for it, so the receiver's earlier stall is irrelevant.
func TestOutlivedNodeTrustsLaterCopies(t *testing.T) {
	s := startThree(t)
	c, p := s.cores["c"], strings.Index(s.holders(), "c")
	resume := s.stall("c")
	newest := s.holderOf(p).exportLocal(s.now, p, inStore)
	s.do("kill", []string{"a", "b"})
	resume()
	c.stopDeciding(s.now)
	c.mergeCopy(s.now, p, inStore, newest)
	c.installStale(s.now, c.me, p, newest)
	s.refuseConnections([]string{"c"})
	s.wait("8s")
	for o := range simPartitions {
		if _, isCold := s.holderOf(o).Store.Cold(o); isCold == (o == p) {
			t.Errorf("partition %d is cold: %t, and c has received a copy of %d", o, isCold, p)
		}
	}
}

// A holder that serves again has a quorum's confirmation, so its heir's replica stays complete.
func TestOutlivedNodeTrustsBucketsThatItServes(t *testing.T) {
	for _, isServing := range []bool{true, false} {
		s := startThree(t)
		c, p := s.cores["c"], strings.Index(s.holders(), "c")
		replica := s.cores[c.parts[p].replication.get().heir.id].parts[p].replica.get().description
		c.noticeBlindSpot(s.now + bucket.Instant(time.Minute))
		c.blindSpot.unheard = []Incarnation{{ID: "x"}, {ID: "y"}}
		c.blindSpot.forced++
		if !isServing {
			c.stopDeciding(s.now)
		}
		c.distrustOutlivedCopies()
		if got := c.floorOf(s.now, p).IsComplete(&replica); got != isServing {
			t.Errorf("serving is %t, and the replica counts as complete: %t", isServing, got)
		}
	}
}
