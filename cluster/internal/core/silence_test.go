package core

import (
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// Silent copies are back in every view, but too slow to reach their holders.
func TestStrictRequestsWaitForSlowReturn(t *testing.T) {
	for name, tt := range map[string]struct {
		hearsOthers bool
		joiners     []string
	}{
		"the returning nodes do not know of the loss": {},
		"new holders never saw them missing":          {true, []string{"f", "g", "h", "i"}},
	} {
		t.Run(name, func(t *testing.T) {
			s := startFive(t, false)
			c := s.holderOf(0)
			pair := []ring.Member{c.Self, c.parts[0].replication.get().heir.id}
			names := []string{string(pair[0]), string(pair[1])}
			s.do("isolate", names)
			s.wait("5s")
			s.drop = func(from, to ring.Member, m *Message) bool {
				return slices.Contains(pair, from) && m.Kind != Heartbeat || slices.Contains(pair, to) && !tt.hearsOthers
			}
			s.do("repair", names)
			s.wait("100ms")
			s.do("start", tt.joiners)
			s.expectStrictRequestsToWait(4 * time.Second)
		})
	}
}

// A node that starts after the silent holders have lost their votes never finds them missing itself.
func TestStrictRequestsWaitForFormerVoters(t *testing.T) {
	s := startFive(t, false)
	c := s.holderOf(0)
	heir := c.parts[0].replication.get().heir.id
	s.do("isolate", []string{string(c.Self), string(heir)})
	s.wait("5s")
	s.do("start", []string{"f", "g"})
	s.wait("10s")
	if voters := s.cores["f"].voters; voters.Votes(c.Self) || voters.Votes(heir) {
		t.Fatal("the silent holders still vote")
	}
	s.do("start", []string{"h", "i", "j"})
	s.expectStrictRequestsToWait(4 * time.Second)
}

// expectStrictRequestsToWait checks all cold partitions throughout d.
func (s *scenarioCluster) expectStrictRequestsToWait(d time.Duration) {
	s.t.Helper()
	for range d / simTick {
		s.advance(simTick)
		for id, c := range s.cores {
			for p := range simPartitions {
				_, isCold := c.Store.Cold(p)
				r := bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10}, Durability: bucket.Sync}
				if _, err := c.Store.Take(s.now, p, &r); isCold && err == nil {
					s.t.Fatalf("%s serves partition %d from a cold start", id, p)
				}
			}
		}
	}
}

func TestStrictRequestsWaitForInterruptedReturn(t *testing.T) {
	s := newLossCluster(t, false)
	pair := []string{string(s.first.Self), string(s.first.parts[0].replication.get().heir.id)}
	s.do("isolate", pair)
	s.wait("5s")
	isAcross := s.drop
	s.drop = func(from, to ring.Member, m *Message) bool {
		return m.Kind != Heartbeat && (slices.Contains(pair, string(from)) || slices.Contains(pair, string(to)))
	}
	s.do("repair", pair)
	s.wait("500ms")
	s.drop = isAcross
	s.do("isolate", pair)
	s.wait("10s")
	r := bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10}, Durability: bucket.Sync}
	if d, err := s.holderOf(0).Store.Take(s.now, 0, &r); err == nil {
		t.Errorf("a strict request is decided from a cold start: %+v", d)
	}
}

// A restarted node waits for the next incarnation of each voter, and reports those as missing since then.
func TestStrictRequestsWaitAcrossRestartOfThirdNode(t *testing.T) {
	s := startFive(t, true)
	c := s.holderOf(0)
	pair := []string{string(c.Self), string(c.parts[0].replication.get().heir.id)}
	s.do("isolate", pair)
	s.wait("5s")
	holder := s.holderOf(0)
	third := sortedKeys(holder.members)[0]
	s.do("kill", []string{string(third)})
	s.wait("3s")
	s.do("start", []string{string(third)})
	s.wait("5s")
	s.expectStrictRequestsToWait(time.Second)
	s.drop = func(from, _ ring.Member, _ *Message) bool { return slices.Contains(pair, string(from)) }
	s.do("repair", pair) // gossip has them back, but their copies are late
	s.expectStrictRequestsToWait(time.Second)
}

// Gossip tells the joiners of the silent pair late, so they see nobody missing.
func TestJoinersLearnOfSilenceFromPeers(t *testing.T) {
	for _, isReplaced := range []bool{false, true} {
		s := startFive(t, false)
		c := s.holderOf(0)
		pair := []string{string(c.Self), string(c.parts[0].replication.get().heir.id)}
		s.do("isolate", pair)
		s.wait("5s")
		if isReplaced {
			s.do("start", []string{"f", "g"})
			s.wait("7s") // they replace the pair as voters
		}
		s.do("start", []string{"h"})
		joiner, view := s.cores["h"], View{Table: s.tables.table([]ring.Member{"h"})}
		for _, id := range sortedKeys(s.hosts) {
			view.Members = append(view.Members, s.hosts[id].Member)
		}
		joiner.View(s.now, view)
		s.advance(25 * simTick)
		if _, isSilent := joiner.roster.Silence(s.now, false); !isSilent {
			t.Errorf("the pair is replaced: %t, and the joiner knows of no silence", isReplaced)
		}
	}
}
