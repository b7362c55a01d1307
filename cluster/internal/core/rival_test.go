package core

import (
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/ring"
)

// rivals has a partition that has spent 6 tokens, its holder and heir, and a third node.
type rivals struct {
	*testCluster
	p                   int
	holder, heir, rival *Core
}

func newRivals(t *testing.T) rivals {
	s := rivals{testCluster: newTestCluster(t, "a", "b", "c")}
	s.holder = s.cores["a"]
	s.p = slices.IndexFunc(s.holder.parts, func(q partition) bool { return q.state == holding })
	s.heir, s.rival = s.cores["b"], s.cores["c"]
	if s.holder.rings.heirOf(s.p).id == "c" {
		s.heir, s.rival = s.rival, s.heir
	}
	s.takeTokens(s.p, "k", 6)
	s.settle()
	return s
}

// spentOn returns the states of a partition that has spent tokens on a branch.
func (s rivals) spentOn(branch uint64, tokens int64) []store.State {
	buckets := simStore()
	if err := buckets.Branch(s.now, s.p, branch); err != nil {
		s.t.Fatal(err)
	}
	return append(buckets.Export(s.now, s.p), store.State{Key: "k", Limit: bucket.Limit{Burst: 10}, Debt: tokens})
}

// replicate sends the heir a parcel of the rival, with the lowest sequence number, and reports whether it is confirmed.
func (s rivals) replicate(pl Parcel, terms Term) bool {
	pl.Partition, pl.Term, pl.Round = ring.Partition(s.p), s.holder.parts[s.p].term+terms, 2
	r := &Reply{Known: true}
	s.heir.onReplicate(s.now, s.heir.members[s.rival.Self], &Message{Kind: Replicate, Round: 2, Parts: []Parcel{pl}}, r)
	return r.Confirms(pl.Partition)
}

func (s rivals) debtIn(store *store.Store) int64 {
	st, _ := store.State(s.now, s.p, "k")
	return st.Debt
}

// A replica has the spend of one holder, on that holder's branch.
func TestReplicaFollowsOneHolder(t *testing.T) {
	for name, c := range map[string]struct {
		chunks       int
		terms        Term // relative to the holder's term
		isSameBranch bool
		want         int64
	}{
		"a rival's full replica":            {1, 0, false, 2},
		"a rival's changes":                 {0, 0, false, 2},
		"a rival's changes at a later term": {0, 1, false, 2},
		"a full replica on the same branch": {1, 0, true, 2},
		"changes on the same branch":        {0, 0, true, 6},
		"a successor's changes":             {0, 1, true, 6},
	} {
		for _, isHolderLost := range []bool{false, true} {
			s := newRivals(t)
			branch := s.holder.Store.BranchOf(s.p)
			if !c.isSameBranch {
				branch--
			}
			if isHolderLost {
				s.heir.parts[s.p].replica.edit().onHolderLost()
			}
			if !s.replicate(Parcel{Chunks: c.chunks, States: s.spentOn(branch, 2)}, c.terms) {
				t.Errorf("%s: not confirmed", name)
			}
			if debt, got := s.debtIn(s.heir.Replicas), s.heir.Replicas.BranchOf(s.p); debt != c.want || got != branch {
				t.Errorf("%s: the replica has spent %d on branch %d, want %d on %d", name, debt, got, c.want, branch)
			}
			if isSaved := s.heir.parts[s.p].saved().get().Exists(); isSaved != (isHolderLost && c.want != 6) {
				t.Errorf("%s: the holder is lost: %t, and its replica is set aside: %t", name, isHolderLost, isSaved)
			}
		}
	}
}

func TestRivalChangesNeedLineage(t *testing.T) {
	for _, isReleased := range []bool{false, true} {
		s := newRivals(t)
		want := int64(6)
		if q := &s.heir.parts[s.p]; isReleased {
			s.heir.replicas.drop(s.p)
			s.heir.replicas.purge(s.p)
			q.floor.edit().announce(versionAt(q.term, 1000), s.heir.members[s.holder.Self])
			want = 0
		}
		change := store.Change{Key: "k", Limit: bucket.Limit{Burst: 10}, Debt: 9}
		if isConfirmed := s.replicate(Parcel{Changes: []store.Change{change}}, 0); isConfirmed || s.debtIn(s.heir.Replicas) != want {
			t.Errorf("released: %t; confirmed: %t, with %d tokens spent, want %d", isReleased, isConfirmed, s.debtIn(s.heir.Replicas), want)
		}
	}
}

// The rival may never hand its buckets over, so the holder cannot wait for a merge to replicate again.
func TestDisplacedHolderReplicatesAgain(t *testing.T) {
	s := newRivals(t)
	s.takeTokens(s.p, "other", 10)
	s.settle()
	s.replicate(Parcel{Chunks: 1, States: s.spentOn(s.holder.Store.BranchOf(s.p)+1, 2)}, 0)
	s.takeTokens(s.p, "k", 1)
	s.settle()
	s.kill(s.holder.Self)
	s.settle()
	if s.takeTokens(s.p, "other", 1) || !s.takeTokens(s.p, "k", 3) || s.takeTokens(s.p, "k", 1) {
		t.Error("the failover does not have exactly the holder's spend")
	}
}

// Only evidence of another holder at the same term makes an heir reject changes.
func TestRivalsShareTerm(t *testing.T) {
	s := newRivals(t)
	q, holder, other := &s.heir.parts[s.p], s.heir.members[s.holder.Self], s.heir.members[s.rival.Self]
	expect := func(state string, want ...bool) {
		t.Helper()
		if got := []bool{q.hasRival(holder, q.term), q.hasRival(other, q.term), q.hasRival(other, q.term+1)}; !slices.Equal(got, want) {
			t.Errorf("%s: the holder, another one and a successor have a rival: %v, want %v", state, got, want)
		}
	}
	expect("with the holder's replica", false, true, false)
	s.heir.replicas.drop(s.p)
	q.floor.edit().announce(versionAt(q.term, 1000), nil)
	expect("after a relayed announcement", false, false, false)
	q.floor.edit().announce(versionAt(q.term, 1001), holder)
	expect("after the holder's release", false, true, false)
}

func TestOnlyOwnBranchProvesHandoff(t *testing.T) {
	s := newRivals(t)
	n, branch := s.holder, s.holder.Store.BranchOf(s.p)
	q, receiver := &n.parts[s.p], n.members[s.heir.Self]
	n.stopHolding(s.p, sending)
	q.outgoing().edit().receiver, q.outgoing().edit().term = receiver, q.term.next()
	expect := func(name string, now bucket.Instant, from *member, states []store.State, want bool) {
		t.Helper()
		if got := n.provesHandoff(now, from, &Parcel{Partition: ring.Partition(s.p), Term: q.term.next(), States: states}); got != want {
			t.Errorf("%s: proves the handoff: %t, want %t", name, got, want)
		}
	}
	expect("the same branch", s.now, receiver, s.spentOn(branch, 1), true)
	expect("another branch", s.now, receiver, s.spentOn(branch+1, 1), false)
	expect("another sender", s.now, n.members[s.rival.Self], s.spentOn(branch, 1), false)
	expect("after the fence", s.now+bucket.Instant(time.Minute), receiver, s.spentOn(branch, 1), false)

	n.replicas.apply(s.now, s.p, &Parcel{States: s.spentOn(branch+1, 1)}, 1, true)
	q.replica.edit().advance(receiver, versionAt(q.term.next(), 1))
	expect("no lineage, and a replica of another branch", s.now, receiver, nil, false)
	n.replicas.drop(s.p)
	expect("no lineage, and a dropped replica", s.now, receiver, nil, true)
}

// Changes without lineage are unsafe only if they would begin a partial replica.
func TestLineageIsNeededForPartialReplica(t *testing.T) {
	s := newRivals(t)
	term := s.holder.parts[s.p].term
	for name, c := range map[string]struct {
		at   *Core
		term Term
		want bool
	}{
		"without a copy":      {s.rival, term + 1, true},
		"at a past term":      {s.rival, term - 1, false},
		"with a full replica": {s.heir, term + 1, false},
		"with the buckets":    {s.holder, term + 1, false},
	} {
		msg := &Message{Kind: Replicate, Parts: []Parcel{{Partition: ring.Partition(s.p), Term: c.term}}}
		if got := c.at.replicas.lacksLineage(msg); got != c.want {
			t.Errorf("%s: lacks lineage: %t, want %t", name, got, c.want)
		}
	}
}
