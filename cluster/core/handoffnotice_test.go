package core

import (
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A handoffLab has a sync change that only a handoff has carried, to a node other than the heir.
type handoffLab struct {
	*diskLab
	sender *Core
	pair   []ring.Member // the sender and the receiver
	others []ring.Member
	change SyncChange
}

// newHandoffLab cuts the sender and the receiver off just before the handoff. Their fences have not ended yet.
func newHandoffLab(t *testing.T) *handoffLab {
	t.Helper()
	l := &handoffLab{diskLab: newDiskLab(t, noBug), change: SyncChange{Key: "k"}}
	l.sender = l.holder()
	ids := keysOf(l.cores)
	to := ids[slices.IndexFunc(ids, func(id ring.Member) bool { return id != l.sender.Self && id != l.sender.parts[0].heir.id })]
	l.pair = []ring.Member{l.sender.Self, to}
	l.others = slices.DeleteFunc(ids, func(id ring.Member) bool { return slices.Contains(l.pair, id) })
	l.cut(l.others, l.pair)
	l.charge(7)
	for _, id := range l.pair {
		l.cores[id].View(l.now, View{Members: l.sees[id], Table: l.tables.table([]ring.Member{to}), Heirs: l.cores[id].rings.heirs})
	}
	l.advance(100 * time.Millisecond)
	if !l.sender.parts[0].wasHandedOver {
		t.Fatal("the partition was not handed over")
	}
	return l
}

// charge returns the key's total spend.
func (l *handoffLab) charge(cost int64) int64 {
	d, err := l.holder().Store.Take(l.now, 0, &bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 100}, Cost: cost, Durability: bucket.Sync})
	if err != nil {
		l.t.Fatal(err)
	}
	return 100 - d.Remaining
}

// commit reports whether one of two attempts confirms the change.
func (l *handoffLab) commit() bool {
	for range 2 {
		if _, ok := l.change.Keeper(l.sender); !ok {
			return false
		}
		o := NewBatch(l.sender, l.now, []*SyncChange{&l.change}).Out
		if o.Msg == nil {
			return true
		}
		r := l.cores[o.To].Tell(l.now, l.sender.Self, o.Msg)
		l.sender.Done(l.now, o, r)
		if r.Confirms(0) {
			return true
		}
		l.exchange()
	}
	return false
}

// A handoff on the minority side of a network partition confirms no change, neither then nor after the others have gone on.
func TestHiddenHandoffConfirmsNothing(t *testing.T) {
	l := newHandoffLab(t)
	if l.commit() {
		t.Error("the change is confirmed during the network partition")
	}
	l.setMembers(l.others...)
	l.settle()
	l.drop = func(_, _ ring.Member, m *Message) bool { return m.Kind == Claim }
	l.showLiving()
	l.settle()
	if l.commit() {
		t.Error("the change is confirmed after the failover")
	}
}

// Once a handoff has confirmed a change, the heir's replica does not pass for current, and the spend returns with the two nodes.
func TestAnnouncedHandoffKeepsSpend(t *testing.T) {
	newHandoffLab(t).announceAndCrash()
	for i := range 3 { // one of the others has an incomplete replica from the receiver
		l := newHandoffLab(t)
		from := l.cores[l.pair[1]]
		part := Parcel{Term: from.parts[0].term, Round: from.seq, Chunks: 2}
		l.cores[l.others[i]].Tell(l.now, from.Self, &Message{Kind: Replicate, Boot: from.Boot, Round: from.seq, Parts: []Parcel{part}})
		l.announceAndCrash()
	}
}

func (l *handoffLab) announceAndCrash() {
	t := l.t
	isCut := l.drop
	l.drop = func(from, to ring.Member, m *Message) bool {
		return isCut(from, to, m) && (m.Kind != Release || !m.Parts[0].Watermark)
	}
	if !l.commit() {
		t.Fatal("the change is not confirmed, although watermarks arrive")
	}
	l.drop = nil
	l.crash(l.pair...)
	if _, isUnknown := l.holder().Store.Unknown(0); !isUnknown {
		t.Error("the spend is known, expected unknown")
	}
	l.charge(20)
	l.boot(l.pair...)
	if _, isUnknown := l.holder().Store.Unknown(0); isUnknown || l.charge(0) != 27 {
		t.Errorf("the spend is %d, unknown: %t; expected 27", l.charge(0), isUnknown)
	}
}

// A node that leaves a healthy cluster confirms the changes in its handoffs.
func TestLeaverConfirmsHandoff(t *testing.T) {
	for _, wait := range []time.Duration{100 * time.Millisecond, 3 * time.Second} {
		l := &handoffLab{diskLab: newDiskLab(t, noBug), change: SyncChange{Key: "k"}}
		l.sender = l.holder()
		l.charge(7)
		ids := keysOf(l.cores)
		ids[slices.Index(ids, l.sender.Self)] = "-" + l.sender.Self
		l.setMembers(ids...)
		l.advance(wait)
		if !l.sender.Drained() || !l.commit() {
			t.Errorf("after %v the change is not confirmed; drained: %t", wait, l.sender.Drained())
		}
	}
}
