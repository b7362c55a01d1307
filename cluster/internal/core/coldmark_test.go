package core

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/core/internal/copies"
	"github.com/noriahq/noria/ring"
)

// A partition is cold after losing buckets. Recovering one loss does not clear another.
func TestRecoveredBucketsClearOneLoss(t *testing.T) {
	for _, twice := range []bool{false, true} {
		tc := newTestCluster(t, "a", "b")
		a, b := tc.cores["a"], tc.cores["a"].members["b"]
		for p := range simPartitions {
			q := &a.parts[p]
			if q.state != holding {
				continue
			}
			term := q.term
			a.startCold(tc.now, p)
			a.becomeHolder(tc.now, p, (term.era()+1)<<copies.EraBits)
			if twice {
				a.stopHolding(p, stale)
				a.keepColdReplica(tc, p)
				a.startOrphan(tc.now, p, nil)
			}
			q.claimRound = 999
			pl := Parcel{Partition: ring.Partition(p), Term: term, Round: 999, Chunks: 1, Stale: true}
			pl.describe(tc.now, description{Last: versionAt(term, copies.First), Full: versionAt(term, copies.First)})
			a.receiveParcel(tc.now, b, &pl)
			if _, cold := a.Store.Cold(p); cold != twice {
				t.Errorf("partition %d is cold: %[3]v; lost twice: %[2]v", p, twice, cold)
			}
		}
	}
}

// keepColdReplica gives n the full replica of a later holder, which lost the buckets of n's successor.
func (n *Core) keepColdReplica(tc *testCluster, p int) {
	q := &n.parts[p]
	term := (q.term.era() + 1) << copies.EraBits
	q.replica.edit().Last, q.replica.edit().Full = versionAt(term, 2), versionAt(term, copies.First)
	n.Replicas.SetUnknown(tc.now-bucket.Instant(time.Second), p, store.Loss{Term: uint64(q.term.next())})
	n.recordTerm(p, term)
}

func TestSavedCopyStaysCold(t *testing.T) {
	tc := &testCluster{
		t: t, now: bucket.Instant(time.Second), tables: newTables(), cores: map[ring.Member]*Core{}, views: map[ring.Member][]Member{},
	}
	for _, id := range []ring.Member{"a", "b"} {
		c, err := New(Config{
			MayBootstrap: id == "a", Self: id, Boot: 1, Store: simStore(), Replicas: simStore(), Saved: simStore(), Partitions: simPartitions,
		})
		if err != nil {
			t.Fatal(err)
		}
		tc.cores[id] = c
	}
	for p := range ring.Partition(simPartitions) {
		msg := &Message{Kind: Merge, Parts: []Parcel{{Partition: p, Term: 3, Chunks: 1, Cold: true, ColdFor: time.Minute}}}
		if err := tc.cores["a"].Load(tc.now, tc.now, msg); err != nil {
			t.Fatal(err)
		}
	}
	tc.setMembers("a", "b")
	tc.settle()
	for p := range simPartitions {
		for id, c := range tc.cores {
			if c.parts[p].state != holding {
				continue
			}
			if since, cold := c.Store.Cold(p); !cold || tc.now.Sub(since) < time.Minute {
				t.Errorf("%s holds partition %d: cold %v since %v", id, p, cold, since)
			}
			if founded := c.stats.counts.Moved[Founded]; founded > 0 {
				t.Errorf("%s counts %d partitions as new, although all were saved", id, founded)
			}
		}
	}
}

// The new holder has recovered the buckets, and its replica outruns its handoff reply.
func TestFormerHolderDoesNotMarkNewerReplicaCold(t *testing.T) {
	tc := newTestCluster(t, "a", "b")
	a, b := tc.cores["a"], tc.cores["a"].members["b"]
	p := slices.IndexFunc(a.parts, func(q partition) bool { return q.state == holding })
	next := a.parts[p].term.next()
	a.startCold(tc.now, p)
	a.stopHolding(p, sending)
	a.onReplicate(tc.now, b,
		&Message{Kind: Replicate, Round: 1000, Parts: []Parcel{{Partition: ring.Partition(p), Term: next, Round: 999, Chunks: 1}}},
		&Reply{})
	a.keepAsReplica(tc.now, p, b, next)
	if _, cold := a.Replicas.Cold(p); cold || a.parts[p].replica.get().Term() != next {
		t.Errorf("the replica has the term %d, want %d; it is cold: %v", a.parts[p].replica.get().Term(), next, cold)
	}
}

// A former holder returns after its successor and heir are lost. Its rates must not regrant spent
// tokens, but its quota spend counts.
func TestOutdatedRatesStartCold(t *testing.T) {
	rate := bucket.Request{Key: "rate", Limit: bucket.Limit{Tokens: 1, Per: time.Hour, Burst: 2}, Cost: 1, ColdStart: bucket.Empty}
	for fault, repair := range map[string]string{"isolate": "repair", "kill": "start"} {
		t.Run(fault, func(t *testing.T) {
			s := startFive(t, true)
			p := strings.Index(s.holders(), "a")
			takeRate := func(id ring.Member) bool {
				d, err := s.cores[id].Store.Take(s.now, p, &rate)
				if err != nil {
					t.Fatal(err)
				}
				return d.Allowed
			}
			takeRate("a")
			s.takeTokens(p, "quota", 6)
			s.wait("1s")
			s.do(fault, []string{"a"})
			s.wait("3s")
			next := ring.Member(s.holders()[p : p+1])
			takeRate(next)
			s.wait("200ms")
			s.do("kill", []string{string(next), string(s.cores[next].parts[p].replication.get().heir.id)})
			s.do(repair, []string{"a"})
			s.wait("6s")
			if takeRate("a") {
				t.Error("a burst of 2 admitted a third request")
			}
			if s.takeTokens(p, "quota", 5) || !s.takeTokens(p, "quota", 4) {
				t.Error("expected the quota to have 4 tokens left")
			}
		})
	}
}
