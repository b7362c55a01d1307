package core

import (
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/ring"
)

// A deposed holder's unconfirmed sync attempts leave no trace, wherever its copy meets its
// successor's. Its async spend still counts.
func TestUnconfirmedAttemptsEndWithTheirHolder(t *testing.T) {
	quota, slot := bucket.Limit{Burst: 100}, bucket.Limit{Window: bucket.Concurrency, Burst: 1}
	request := func(key, id string, l bucket.Limit, cost int64, reserve time.Duration) bucket.Request {
		return bucket.Request{Key: key, ID: id, Limit: l, Cost: cost, Reserve: reserve, Durability: bucket.Sync}
	}
	reserving := request("reserved", "1", quota, 3, time.Hour)
	for _, name := range []string{"the holder returns", "it leaves", "its successor dies", "it was changing its heir", "it dropped its heir first"} {
		t.Run(name, func(t *testing.T) {
			s := startFive(t, false)
			a, p, drop := s.cores["a"], strings.Index(s.holders(), "a"), s.drop
			s.split([]ring.Member{"b", "c", "d", "e"}, []ring.Member{"a"})
			if name == "it was changing its heir" {
				a.queueReplica(p)
			}
			s.takeAt(a, p, request("retried", "1", quota, 2, 0))
			s.takeAt(a, p, request("slot", "1", slot, 1, time.Hour))
			s.takeAt(a, p, bucket.Request{Key: "async", ID: "1", Limit: quota, Cost: 4})
			holds, err := a.Store.TakeAll(s.now, []store.Item{{Partition: p, Request: &reserving}}, true)
			if err != nil {
				t.Fatal(err)
			}
			a.Store.Refund(s.now, holds)
			if name != "it dropped its heir first" {
				s.wait("1500ms") // until gossip notices
			}
			s.drop = drop
			s.do("isolate", []string{"a"})
			s.wait("6s")
			s.takeAt(s.holderOf(p), p, request("retried", "2", quota, 2, 0))
			s.takeAt(s.holderOf(p), p, reserving)
			s.wait("1s")
			switch name {
			case "it leaves":
				s.do("repair", []string{"a"})
				s.do("drain", []string{"a"})
			case "its successor dies":
				s.do("kill", []string{string(s.holderOf(p).Self)})
			}
			s.do("repair", []string{"a"})
			s.wait("6s")

			holder := s.holderOf(p)
			s.takeAt(holder, p, request("retried", "1", quota, 2, 0))
			if _, err := holder.Store.Settle(s.now, p, &bucket.Settlement{Key: "reserved", ID: "1", Cost: 1}); err != nil {
				t.Fatal(err)
			}
			for key, want := range map[string]int64{"retried": 96, "reserved": 99, "async": 96} {
				if d := s.takeAt(holder, p, bucket.Request{Key: key, Limit: quota}); d.Remaining != want {
					t.Errorf("%s has %d tokens, expected %d", key, d.Remaining, want)
				}
			}
			if !s.takeAt(holder, p, request("slot", "2", slot, 1, time.Hour)).Allowed {
				t.Error("the slot is occupied")
			}
		})
	}
}

// A holder that was deposed while serving may have confirmed changes that no other copy has.
func TestSyncKeySurvivesSplitBrain(t *testing.T) {
	r := bucket.Request{Key: "k", ID: "1", Limit: bucket.Limit{Burst: 100}, Cost: 1, Durability: bucket.Sync}
	s := startFive(t, false)
	a, p := s.cores["a"], strings.Index(s.holders(), "a")
	s.do("isolate", []string{"a"})
	s.wait("6s")
	a.Store.Hold(p)
	s.takeAt(a, p, r)
	a.Store.FreezeChanged(p)
	a.parts[p].frozen().edit().onDeposed(true)
	s.do("repair", []string{"a"})
	s.do("drain", []string{"a"})
	s.wait("6s")
	if d := s.takeAt(s.holderOf(p), p, bucket.Request{Key: r.Key, Limit: r.Limit}); d.Remaining != 99 {
		t.Errorf("the key has %d tokens, expected 99", d.Remaining)
	}
}

// The same holds if the holder first hears of the other side from a handoff of a later era.
func TestSyncKeySurvivesHandoffOfLaterEra(t *testing.T) {
	r := bucket.Request{Key: "k", ID: "1", Limit: bucket.Limit{Burst: 100}, Cost: 1, Durability: bucket.Sync}
	tc := newTestCluster(t, "a", "b", "c")
	a, p, others := tc.cores["a"], strings.Index(tc.holders(), "a"), []ring.Member{"b", "c"}
	tc.takeTokens(p, "other", 1)
	tc.settle()
	tc.split([]ring.Member{"a"}, others)
	tc.exclude(others, "a")
	tc.advance(200 * time.Millisecond)
	tc.takeAt(a, p, r)

	next := tc.cores["b"]
	if next.parts[p].state != holding {
		next = tc.cores["c"]
	}
	next.continueInEra(tc.now, p, next.newEra(tc.now, next.parts[p].term))
	a.stashOlderEra(tc.now, p, next.parts[p].term) // as receiveParcel does
	tc.drop = nil
	tc.setMembers("a", "b", "c")
	tc.advance(6 * time.Second)
	if d := tc.takeAt(tc.holderOf(p), p, bucket.Request{Key: r.Key, Limit: r.Limit}); d.Remaining != 99 {
		t.Errorf("the key has %d tokens, expected 99", d.Remaining)
	}
}
