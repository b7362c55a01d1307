package core

import (
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A handoffCluster has a sync change carried only by a handoff, to a node other than the heir.
type handoffCluster struct {
	*diskCluster
	sender *Core
	pair   []ring.Member // the sender and the receiver
	others []ring.Member
	change SyncChange
}

// newHandoffCluster isolates the pair just before the handoff. They are not yet fenced.
func newHandoffCluster(t *testing.T) *handoffCluster {
	t.Helper()
	tc := &handoffCluster{diskCluster: newDiskCluster(t, noBug), change: SyncChange{Key: "k"}}
	tc.sender = tc.holder()
	ids := sortedKeys(tc.cores)
	to := ids[slices.IndexFunc(ids, func(id ring.Member) bool {
		return id != tc.sender.Self && id != tc.sender.parts[0].replication.get().heir.id
	})]
	tc.pair = []ring.Member{tc.sender.Self, to}
	tc.others = slices.DeleteFunc(ids, func(id ring.Member) bool { return slices.Contains(tc.pair, id) })
	tc.split(tc.others, tc.pair)
	tc.charge(7)
	for _, id := range tc.pair {
		tc.cores[id].View(tc.now, View{Members: tc.views[id], Table: tc.tables.table([]ring.Member{to}), Heirs: tc.cores[id].rings.heirs})
	}
	tc.advance(100 * time.Millisecond)
	if tc.sender.parts[0].receipt.get().receiver == nil {
		t.Fatal("the partition was not handed off")
	}
	return tc
}

// charge returns the key's total spend.
func (tc *handoffCluster) charge(cost int64) int64 {
	d, err := tc.holder().Store.Take(tc.now, 0,
		&bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 100}, Cost: cost, Durability: bucket.Sync})
	if err != nil {
		tc.t.Fatal(err)
	}
	return 100 - d.Remaining
}

// commit reports whether one of two attempts confirms the change.
func (tc *handoffCluster) commit() bool {
	for range 2 {
		if _, ok := tc.change.Keeper(tc.sender); !ok {
			return false
		}
		o := NewBatch(tc.sender, tc.now, []*SyncChange{&tc.change}).Out
		if o.Msg == nil {
			return true
		}
		r := tc.cores[o.To].Receive(tc.now, tc.sender.Self, o.Msg)
		tc.sender.Done(tc.now, o, r)
		if r.Confirms(0) {
			return true
		}
		tc.exchange()
	}
	return false
}

func TestMinorityHandoffConfirmsNothing(t *testing.T) {
	tc := newHandoffCluster(t)
	if tc.commit() {
		t.Error("the change is confirmed during the network partition")
	}
	tc.setMembers(tc.others...)
	tc.settle()
	tc.drop = func(_, _ ring.Member, m *Message) bool { return m.Kind == Claim }
	tc.updateViews()
	tc.settle()
	if tc.commit() {
		t.Error("the change is confirmed after the failover")
	}
}

// The heir's replica counts as outdated, and the spend returns with the pair.
func TestAnnouncedHandoffKeepsSpend(t *testing.T) {
	newHandoffCluster(t).announceAndCrash()
	for i := range 3 { // another node has a partial replica from the receiver
		tc := newHandoffCluster(t)
		from := tc.cores[tc.pair[1]]
		part := Parcel{Term: from.parts[0].term, Round: from.seq, Chunks: 2}
		tc.cores[tc.others[i]].Receive(tc.now, from.Self, &Message{Kind: Replicate, Boot: from.Boot, Round: from.seq, Parts: []Parcel{part}})
		tc.announceAndCrash()
	}
}

func (tc *handoffCluster) announceAndCrash() {
	t := tc.t
	isCut := tc.drop
	tc.drop = func(from, to ring.Member, m *Message) bool {
		return isCut(from, to, m) && (m.Kind != Release || !m.Parts[0].Watermark)
	}
	if !tc.commit() {
		t.Fatal("the change is not confirmed, although watermarks arrive")
	}
	tc.drop = nil
	tc.crash(tc.pair...)
	if _, isUnknown := tc.holder().Store.Unknown(0); !isUnknown {
		t.Error("the spend is known, expected unknown")
	}
	tc.holder().Store.Charge(tc.now, 0, &bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 100}, Cost: 20})
	tc.boot(tc.pair...)
	if _, isUnknown := tc.holder().Store.Unknown(0); isUnknown || tc.charge(0) != 27 {
		t.Errorf("the spend is %d, unknown: %t; expected 27", tc.charge(0), isUnknown)
	}
}

func TestDrainingNodeConfirmsHandoff(t *testing.T) {
	for _, wait := range []time.Duration{100 * time.Millisecond, 3 * time.Second} {
		tc := &handoffCluster{diskCluster: newDiskCluster(t, noBug), change: SyncChange{Key: "k"}}
		tc.sender = tc.holder()
		tc.charge(7)
		ids := sortedKeys(tc.cores)
		ids[slices.Index(ids, tc.sender.Self)] = "-" + tc.sender.Self
		tc.setMembers(ids...)
		tc.advance(wait)
		if !tc.sender.Drained() || !tc.commit() {
			t.Errorf("after %v the change is not confirmed; drained: %t", wait, tc.sender.Drained())
		}
	}
}

// A confirmation that arrives after the handoff leaves no replication state in the absent partition.
func TestConfirmationAfterHandoff(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c")
	sender := tc.cores["a"]
	p := slices.IndexFunc(sender.parts, func(q partition) bool { return q.state == holding })
	tc.takeTokens(p, "k", 1)
	o, _ := sender.Copy(tc.now, ring.Partition(p), "k", "", false)
	r := tc.cores[o.To].Receive(tc.now, "a", o.Msg)
	tc.setMembers("-a", "b", "c")
	tc.advance(500 * time.Millisecond)
	sender.Done(tc.now, o, r)
	if state := sender.parts[p].state; state != absent || !r.Confirms(ring.Partition(p)) {
		t.Fatalf("state %d, confirmed %t; want a confirmed change of an absent partition", state, r.Confirms(ring.Partition(p)))
	}
	if err := checkPartitions(sender); err != nil {
		t.Error(err)
	}
}

// A late reply to the sender's own watermark says nothing about the handoff, although their sequence numbers match.
func TestOnlyReceiversTermInformsOfHandoff(t *testing.T) {
	tc := newHandoffCluster(t)
	q, other := &tc.sender.parts[0], tc.sender.members[tc.others[0]]
	notice := q.receipt.edit().needNotice()
	for _, term := range []Term{q.ownTerm, notice.term} {
		msg := &Message{Kind: Release, Parts: []Parcel{watermarkParcel(0, versionAt(term, notice.watermark))}}
		tc.sender.onReleaseReply(tc.now, other, msg, true)
		if got := notice.isInformed(other); got != (term == notice.term) {
			t.Errorf("after a watermark of term %d, informed of term %d is %t", term, notice.term, got)
		}
	}
}
