package core

import (
	"fmt"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// A lossCluster has nine holders, enough to lose both copies of partition 0 twice. Each loss causes
// a cold start, a failover without the buckets.
type lossCluster struct {
	*scenarioCluster
	first *Core // its first holder
}

func newLossCluster(t *testing.T, hasDisks bool) lossCluster {
	t.Helper()
	s := startFive(t, hasDisks)
	s.do("start", []string{"f", "g", "h", "i"})
	s.wait("6s")
	return lossCluster{s, s.holderOf(0)}
}

func (s lossCluster) doTo(command string, c *Core) { s.do(command, []string{string(c.Self)}) }

func (s lossCluster) withHeir(command string, c *Core) {
	s.do(command, []string{string(c.Self), string(c.parts[0].replication.get().heir.id)})
}

// expectAll checks c's decision under each kind of limit, all of 2 tokens.
func (s lossCluster) expectAll(c *Core, key string, start bucket.ColdStart, cost int64, want bool) {
	s.t.Helper()
	for _, limit := range []string{"1/h burst 2", "sliding 2 per 1h", "window 2 per 1h", "quota 2"} {
		r := bucket.Request{Key: key + limit, Limit: bucket.MustParseLimit(limit), Cost: cost, ColdStart: start}
		if d := s.takeAt(c, 0, r); d.Allowed != want {
			s.t.Errorf("%s under %s, cost %d: allowed is %v, expected %v", key, limit, cost, d.Allowed, want)
		}
	}
}

// A copy older than the lost one exempts no key from the cold start, but its bans count.
func TestOutdatedCopyStartsCold(t *testing.T) {
	testtier.Long(t)
	banned := bucket.Request{Key: "banned", Limit: bucket.MustParseLimit("sliding 2 per 1h")}
	for _, tt := range []struct {
		name, wait string
		successor  string // a command for the cold-started holder
		leaves     bool   // the former holder drains
	}{
		{name: "before the cold start", wait: "0s"},
		{name: "after it", wait: "6s"},
		{name: "after a handoff", wait: "6s", successor: "drain"},
		{name: "after a failover", wait: "6s", successor: "kill"},
		{name: "leaving", wait: "6s", leaves: true},
		{name: "leaving after a handoff", wait: "6s", successor: "drain", leaves: true},
		{name: "leaving after a failover", wait: "6s", successor: "kill", leaves: true},
	} {
		for _, hasDisks := range []bool{false, true} {
			for _, settles := range []string{"0s", "4s"} {
				if tt.successor == "" && settles != "0s" {
					continue
				}
				t.Run(fmt.Sprintf("%s, %s, state %v", tt.name, settles, hasDisks), func(t *testing.T) {
					s := newLossCluster(t, hasDisks)
					s.expectAll(s.first, "spent", bucket.Empty, 1, true)
					s.expectAll(s.first, "full", bucket.Full, 1, true)
					if err := s.first.Store.Block(s.now, 0, &banned, time.Hour); err != nil {
						t.Fatal(err)
					}
					s.wait("1s")
					s.doTo("isolate", s.first)
					s.wait("3s")
					s.expectAll(s.holderOf(0), "spent", bucket.Empty, 1, true)
					s.withHeir("kill", s.holderOf(0))
					s.wait(tt.wait)
					if tt.successor != "" {
						s.doTo(tt.successor, s.holderOf(0))
						s.wait(settles)
					}
					s.doTo("repair", s.first)
					if tt.leaves {
						s.doTo("drain", s.first)
					}
					s.wait("6s")
					s.expectAll(s.holderOf(0), "spent", bucket.Empty, 1, false)
					s.expectAll(s.holderOf(0), "full", bucket.Full, 1, true)
					if !s.takeAt(s.holderOf(0), 0, banned).Banned {
						t.Error("the ban is lost")
					}
				})
			}
		}
	}
}

func TestCurrentCopyKeepsTokens(t *testing.T) {
	testtier.Slow(t)
	for _, hasDisks := range []bool{false, true} {
		s := newLossCluster(t, hasDisks)
		s.expectAll(s.first, "k", bucket.Empty, 1, true)
		for range 2 {
			s.wait("1s")
			pair := []string{string(s.first.Self), string(s.first.parts[0].replication.get().heir.id)}
			s.do("isolate", pair)
			s.wait("6s")
			s.do("repair", pair)
			s.wait("6s")
		}
		s.expectAll(s.holderOf(0), "k", bucket.Empty, 1, true)
		s.expectAll(s.holderOf(0), "k", bucket.Empty, 1, false)
	}
}

func TestSplitBrainCopyKeepsSpend(t *testing.T) {
	s := newLossCluster(t, false)
	s.doTo("reject", s.first)
	s.wait("3s")
	for range 2 { // so that the lost term is the higher one
		for _, c := range s.cores {
			if c != s.first && c.parts[0].state == holding {
				s.withHeir("kill", c)
				break
			}
		}
		s.wait("6s")
	}
	s.expectAll(s.first, "k", bucket.Full, 2, true)
	s.drop = func(_, _ ring.Member, m *Message) bool { return m.Kind == Claim } // until it has heard of the other holder
	s.doTo("repair", s.first)
	s.wait("500ms")
	s.drop = nil
	s.wait("10s")
	s.expectAll(s.holderOf(0), "k", bucket.Full, 1, false)
}

func TestOutdatedCopyKeepsTimeOfLoss(t *testing.T) {
	s := newLossCluster(t, false)
	s.first.Store.SetCold(0, s.now-bucket.Instant(24*time.Hour), true)
	s.doTo("isolate", s.first)
	s.wait("3s")
	s.withHeir("kill", s.holderOf(0))
	s.wait("6s")
	s.doTo("repair", s.first)
	s.doTo("drain", s.first)
	s.wait("6s")
	s.expectAll(s.holderOf(0), "k", bucket.Empty, 1, false)
}

// The former holder is the cold-started partition's heir.
func TestOutdatedCopyMeetsColdReplica(t *testing.T) {
	for _, isKept := range []bool{false, true} {
		s := newLossCluster(t, false)
		s.expectAll(s.first, "k", bucket.Empty, 1, true)
		s.doTo("isolate", s.first)
		s.wait("3s")
		s.withHeir("kill", s.holderOf(0))
		s.wait("6s")
		holder := s.holderOf(0)
		parcels := s.cores[holder.parts[0].replication.get().heir.id].exportFetched(s.now, 0, 999)
		s.doTo("repair", s.first)
		from := s.first.members[holder.Self]
		s.first.onReplicate(s.now, from, &Message{Kind: Replicate, Round: 1000, Parts: parcels}, &Reply{})
		if isKept {
			s.first.keepAsReplica(s.now, 0, from, s.first.parts[0].ownTerm)
		}
		s.first.startOrphan(s.now, 0, nil)
		s.expectAll(s.first, "k", bucket.Empty, 1, false)
	}
}
