package core

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/core/internal/quorum"
	"github.com/noriahq/noria/ring"
)

func TestNonMemberGetsNoPartitions(t *testing.T) {
	tc := newTestCluster(t, "a", "b")
	a := tc.cores["a"]
	before := a.Held()
	for _, from := range []struct {
		id   ring.Member
		boot uint64
	}{{"x", 1}, {"b", 2}, {"a", 1}, {"", 1}} {
		r := a.Receive(tc.now, from.id, &Message{Kind: Claim, Boot: from.boot, Wanted: []ring.Partition{0, 1, 2}})
		if r.Known || slices.ContainsFunc(r.Partitions, func(at PartitionInfo) bool { return at.Status == WillHandOff }) {
			t.Errorf("%q, run %d, got %+v", from.id, from.boot, r)
		}
	}
	if a.Held() != before {
		t.Errorf("a non-member took %d partitions", before-a.Held())
	}
}

// No message causes a panic, unbounded memory or an undecodable reply.
func FuzzTell(f *testing.F) {
	f.Add((&Message{Kind: Claim, Boot: 1, Round: 9, Wanted: []ring.Partition{1, 2, 2, 15, 99}}).Append(nil))
	f.Add((&Message{Kind: Fetch, Boot: 1, Round: 9, Wanted: []ring.Partition{1, 1, 1}}).Append(nil))
	f.Add((&Message{Kind: Release, Boot: 1, Round: 1 << 60, Parts: []Parcel{{Partition: 0, Term: 9}, {Partition: 7}}}).Append(nil))
	f.Add((&Message{
		Kind: Heartbeat, Boot: 1, MissingVoters: []Incarnation{{ID: "a", Boot: 9}, {ID: "z", Boot: 1}}, Exited: []Incarnation{{ID: "b", Boot: 1}, {ID: "c", Boot: 7}},
	}).Append(nil))
	f.Add(fullMessage(f).Append(nil))
	for _, k := range []Kind{Handoff, Replicate} {
		f.Add((&Message{Kind: k, Boot: 1, Round: 2, Parts: []Parcel{
			{
				Partition: 3, Term: maxTerm, Round: 1, Chunk: 9, Chunks: 1 << 16, Cold: true, ColdFor: 1 << 62,
				States: []store.State{{Key: "k", Debt: -1}},
			},
			{Partition: 3, Term: 2, Round: 1, Chunks: 1, Stale: true, Changes: []store.Change{{Partition: 3}}},
		}}).Append(nil))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		msg, err := readMessage(b)
		if err != nil {
			return
		}
		tc := newTestCluster(t, "a", "b", "c")
		tc.setMembers("a", "b", "-c") // triggers claims
		for i := range 20 {
			msg.Boot = 1
			for j := range msg.Parts { // match the last claim
				msg.Parts[j].Round = tc.cores["a"].parts[int(msg.Parts[j].Partition)%simPartitions].claimRound
			}
			r := tc.cores["a"].Receive(tc.now, "b", msg)
			if _, err := ReadReply(r.Append(nil)); err != nil {
				t.Fatalf("the reply to message %d cannot be decoded: %v", i, err)
			}
		}
		if err := tc.cores["a"].checkBounds(); err != nil {
			t.Error(err)
		}
		tc.advance(200 * time.Millisecond)
	})
}

func (n *Core) checkBounds() error {
	if got := n.roster.Len(); got > 3*quorum.MaxMissing {
		return fmt.Errorf("%d absent members are kept", got)
	}
	for id, m := range n.members {
		if len(m.handoffs) > 2*len(n.parts) || len(m.replicas) > 2*len(n.parts) ||
			len(m.fetches.order) > len(n.parts) || len(m.releases) > 2*len(n.parts) {
			return fmt.Errorf("%d, %d, %d and %d partitions wait for %s",
				len(m.handoffs), len(m.replicas), len(m.fetches.order), len(m.releases), id)
		}
	}
	for p := range n.parts {
		if len(n.parts[p].claim().get().mergedTerms) > len(n.members) ||
			n.parts[p].incoming().get() != nil && len(n.parts[p].incoming().get().chunks.got) > maxChunks/64+1 {
			return fmt.Errorf("partition %d: merged from %d, parcels %+v", p, len(n.parts[p].claim().get().mergedTerms), n.parts[p].incoming().get())
		}
	}
	return nil
}
