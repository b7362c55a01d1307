package core

import (
	"fmt"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/ring"
)

// A lossStage has nine holders, enough to lose both copies of partition 0 twice.
type lossStage struct {
	*stage
	first *Core // the first holder of that partition
}

func newLossStage(t *testing.T, hasDisks bool) lossStage {
	t.Helper()
	s := startFive(t, hasDisks)
	s.do("start", []string{"f", "g", "h", "i"})
	s.wait("6s")
	return lossStage{s, s.holderOf(0)}
}

func (s lossStage) doTo(command string, c *Core) { s.do(command, []string{string(c.Self)}) }

func (s lossStage) withHeir(command string, c *Core) {
	s.do(command, []string{string(c.Self), string(c.parts[0].heir.id)})
}

// expectAll checks whether c admits the cost under each kind of limit. Each allows 2 tokens.
func (s lossStage) expectAll(c *Core, key string, start bucket.ColdStart, cost int64, want bool) {
	s.t.Helper()
	for _, limit := range []string{"1/h burst 2", "sliding 2 per 1h", "window 2 per 1h", "quota 2"} {
		r := bucket.Request{Key: key + limit, Limit: bucket.MustParseLimit(limit), Cost: cost, ColdStart: start}
		if d := s.takeAt(c, 0, r); d.Allowed != want {
			s.t.Errorf("%s under %s, cost %d: allowed is %v, expected %v", key, limit, cost, d.Allowed, want)
		}
	}
}

// A copy that is older than the lost one exempts no key from the cold start, however it returns. Its bans still count.
func TestOutdatedCopyStartsCold(t *testing.T) {
	testtier.Long(t)
	banned := bucket.Request{Key: "banned", Limit: bucket.MustParseLimit("sliding 2 per 1h")}
	for _, tt := range []struct {
		name, wait string
		successor  string // a command for the holder that has started cold
		leaves     bool   // the former holder does not take the partition back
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
					s := newLossStage(t, hasDisks)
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

// The lost copy itself is not outdated, and neither is a later one. Their keys keep exactly the tokens that they had.
func TestCurrentCopyKeepsTokens(t *testing.T) {
	testtier.Slow(t)
	for _, hasDisks := range []bool{false, true} {
		s := newLossStage(t, hasDisks)
		s.expectAll(s.first, "k", bucket.Empty, 1, true)
		for range 2 {
			s.wait("1s")
			pair := []string{string(s.first.Self), string(s.first.parts[0].heir.id)}
			s.do("isolate", pair)
			s.wait("6s")
			s.do("repair", pair)
			s.wait("6s")
		}
		s.expectAll(s.holderOf(0), "k", bucket.Empty, 1, true)
		s.expectAll(s.holderOf(0), "k", bucket.Empty, 1, false)
	}
}

// A holder that has gone on deciding in a split brain keeps its spend, whatever the other side has lost.
func TestSplitBrainCopyKeepsSpend(t *testing.T) {
	s := newLossStage(t, false)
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

// An outdated copy that is cold itself does not date the cold start back to its own loss.
func TestOutdatedCopyKeepsTimeOfLoss(t *testing.T) {
	s := newLossStage(t, false)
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

// A former holder may meet the cold start as the heir: in a failover, or when it keeps its own buckets as a replica.
func TestOutdatedCopyMeetsColdReplica(t *testing.T) {
	for _, isKept := range []bool{false, true} {
		s := newLossStage(t, false)
		s.expectAll(s.first, "k", bucket.Empty, 1, true)
		s.doTo("isolate", s.first)
		s.wait("3s")
		s.withHeir("kill", s.holderOf(0))
		s.wait("6s")
		holder := s.holderOf(0)
		parcels := s.cores[holder.parts[0].heir.id].cutFetched(s.now, 0, 999)
		s.doTo("repair", s.first)
		from := s.first.members[holder.Self]
		s.first.onReplicate(s.now, from, &Message{Kind: Replicate, Round: 1000, Parts: parcels})
		if isKept {
			s.first.keepAsReplica(s.now, 0, from, s.first.parts[0].ownTerm)
		}
		s.first.startOrphan(s.now, 0)
		s.expectAll(s.first, "k", bucket.Empty, 1, false)
	}
}
