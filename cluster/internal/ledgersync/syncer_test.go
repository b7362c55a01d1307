package ledgersync

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/reconcile"
	"github.com/noriahq/noria/cluster/internal/snapshot"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

func orPanic[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// A testNode is a holder without a disk.
type testNode struct {
	*Syncer
	isCut, isLeaving atomic.Bool
}

// A directLink delivers requests by calling the peer's Syncer.
type directLink struct {
	protocol.Peer
	from, to *testNode
}

func (l directLink) Send(req *protocol.Request) {
	if l.from.isCut.Load() || l.to.isCut.Load() {
		req.Done(protocol.ErrPeerLost)
		return
	}
	l.to.Serve(l.from.config.Self, req)
	req.Done(nil)
}

func newTestNodes() (a, b, c *testNode) {
	nodes, ids := []*testNode{{}, {}, {}}, []ring.Member{"a", "b", "c"}
	for i, n := range nodes {
		v, directory := new(peers.View), orPanic(peers.New(peers.Config{}))
		for j, other := range nodes {
			m := &peers.Member{ID: ids[j]}
			if other != n {
				m.Conn = directLink{from: n, to: other}
			}
			v.Add(m, &m.Member)
		}
		directory.SetView(v)
		directory.SetFollowed(v)
		n.Syncer = New(Config{
			Self: ids[i], Peers: directory, Log: slog.New(slog.DiscardHandler), IsLeaving: n.isLeaving.Load,
			Now: func() bucket.Instant { return 0 }, IsGateway: func() bool { return false },
			Gossiped: func() gossip.View { return gossip.View{} }, Problems: func() []string { return nil }, OnAmend: func([]ledger.Record) {},
			NextTick: func() <-chan struct{} {
				tick := make(chan struct{})
				time.AfterFunc(time.Second, func() { close(tick) })
				return tick
			},
		})
	}
	return nodes[0], nodes[1], nodes[2]
}

func startNodes(t *testing.T, nodes ...*testNode) {
	for _, n := range nodes {
		n.AllowFetch()
		go n.Run(t.Context())
	}
	time.Sleep(time.Millisecond)
}

func (n *testNode) set(t *testing.T, key string) (ledger.Receipt, error) {
	return n.Amend(t.Context(), func(time.Time, ledger.View) (ledger.Amendment, error) {
		return ledger.Amendment{Entries: []ledger.Entry{{Key: key, Value: "value"}}}, nil
	})
}

func expectEntries(t *testing.T, want int, nodes ...*testNode) {
	t.Helper()
	for _, n := range nodes {
		if got := n.Entries().View().Len(); got != want {
			t.Errorf("%s has %d entries, want %d", n.config.Self, got, want)
		}
	}
}

// A receipt names exactly the members that lack the change. They get it once they are reachable.
func TestChangesConvergeAfterNetworkPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, c := newTestNodes()
		startNodes(t, a, b, c)
		c.isCut.Store(true)
		for n, want := range map[*testNode][]string{a: {"c"}, c: {"a", "b"}} {
			if r, err := n.set(t, string(n.config.Self)); err != nil || r.Members != 3 || r.Saved || !slices.Equal(r.Missing, want) {
				t.Errorf("receipt %+v, %v; want %v missing", r, err, want)
			}
		}
		time.Sleep(5 * time.Second)
		expectEntries(t, 1, a, b, c)
		c.isCut.Store(false)
		time.Sleep(time.Second + 3*probePause)
		expectEntries(t, 2, a, b, c)
	})
}

// If no copy is complete, a starting node needs all of them. It serves without a silent member after
// maxLedgerWait, but others cannot rely on its copy until that member responds.
func TestStartWaitsForAllCopies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, c := newTestNodes()
		b.store.merge([]ledger.Entry{{Key: "b"}})
		c.store.merge([]ledger.Entry{{Key: "c"}})
		c.isCut.Store(true)
		startNodes(t, a)
		time.Sleep(maxLedgerWait - time.Second)
		if _, err := a.set(t, "early"); !errors.Is(err, protocol.ErrNotReady) {
			t.Errorf("a change during the start: %v", err)
		}
		time.Sleep(5 * time.Second)
		if !a.HasStarted() || a.isComplete.Load() {
			t.Errorf("after the timeout: started %v, complete %v", a.HasStarted(), a.isComplete.Load())
		}
		c.isCut.Store(false)
		time.Sleep(2 * time.Second)

		c.isCut.Store(true)
		startNodes(t, b)
		if !b.HasStarted() {
			t.Error("one complete copy does not suffice")
		}
		expectEntries(t, 2, a, b)
	})
}

// A leaving node accepts no changes, and waits until a member that stays has its own.
func TestHandOverNeedsStayingMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, c := newTestNodes()
		startNodes(t, a, b, c)
		b.isLeaving.Store(true)
		c.isCut.Store(true)
		orPanic(a.set(t, "key"))
		time.AfterFunc(3*time.Second, func() { c.isCut.Store(false) })
		began := time.Now()
		a.HandOver(t.Context())
		expectEntries(t, 1, c)
		if _, err := a.set(t, "late"); !errors.Is(err, protocol.ErrNotReady) || time.Since(began) >= maxLedgerWait {
			t.Errorf("after %v, a change returns %v", time.Since(began), err)
		}
	})
}

// votingCore returns the core of member 0 in a cluster that has a quorum at the returned time.
func votingCore(size int) (_ *core.Core, now bucket.Instant) {
	const partitions = 64
	newStore := func() *store.Store { return orPanic(store.New(store.Config{Partitions: partitions})) }
	var ids []ring.Member
	var view core.View
	cores := map[ring.Member]*core.Core{}
	for i := range size {
		id := ring.Member(fmt.Sprint(i))
		ids, view.Members = append(ids, id), append(view.Members, core.Member{ID: id, Boot: 1})
		cores[id] = orPanic(core.New(core.Config{Self: id, Boot: 1, Store: newStore(), Replicas: newStore(), Partitions: partitions, MayBootstrap: true}))
	}
	view.Table = orPanic(orPanic(ring.NewBuilder(ring.Params{Partitions: partitions, VirtualNodes: 8})).Table(ids))
	for _, c := range cores {
		c.View(now, view)
	}
	for range 300 {
		now += bucket.Instant(10 * time.Millisecond)
		for _, id := range ids {
			cores[id].Tick(now)
			for _, out := range slices.Clone(cores[id].Outbox()) {
				cores[id].Done(now, out, cores[out.To].Receive(now, id, out.Msg))
			}
		}
	}
	return cores[ids[0]], now
}

// The states of a member's copy in TestTrustRules.
const (
	intactCopy = iota
	damagedCopy
	emptyCopy
	completeCopy
	awaitingCopy
	unmergedCopy // complete, but the pull failed
	copyStates
)

func outcomeOf(member, state int) outcome {
	o := outcome{member: &peers.Member{ID: ring.Member(fmt.Sprint(member))}}
	o.response.Flags = [copyStates]reconcile.Flags{
		damagedCopy: reconcile.Damaged, completeCopy: reconcile.Complete, awaitingCopy: reconcile.Awaiting, unmergedCopy: reconcile.Complete,
	}[state]
	o.response.Spans = []ledger.Span{{}}
	if state != emptyCopy {
		o.response.Spans[0].Count = 1
	}
	if state == unmergedCopy {
		o.err = protocol.ErrPeerLost
	}
	return o
}

// The rules in the comment of trustTracker hold for every combination of four voters' copies.
func TestTrustRules(t *testing.T) {
	c, now := votingCore(4)
	for combination := range 2 * copyStates * copyStates * copyStates {
		var count [copyStates]int
		own := combination % 2 // intactCopy or damagedCopy
		count[own]++
		outcomes := []outcome{outcomeOf(9, intactCopy)}
		outcomes[0].member.Gateway = true // its copy is no vote
		for member, rest := 1, combination/2; member < 4; member, rest = member+1, rest/copyStates {
			count[rest%copyStates]++
			outcomes = append(outcomes, outcomeOf(member, rest%copyStates))
		}
		intact := count[intactCopy]
		if count[damagedCopy] == 0 {
			intact += count[emptyCopy]
		}
		expect := func(role string, at bucket.Instant, want bool) {
			s := New(Config{Now: func() bucket.Instant { return at }, IsGateway: func() bool { return role == "gateway" }})
			s.store.isDamaged.Store(own == damagedCopy)
			if got := s.trust.areEnough(c, outcomes); got != want {
				t.Fatalf("%s with own state %d, copies by state %v: trusted %v, want %v", role, own, count, got, want)
			}
		}
		hasComplete := count[completeCopy] > 0
		expect("holder", now, hasComplete || count[awaitingCopy] == 0 && (intact >= 3 || intact > 0 && count[unmergedCopy] == 0))
		expect("holder without a quorum", now+bucket.Instant(time.Minute), false)
		expect("gateway", now, hasComplete)
	}
}

// Distrust spreads to a starting node with the entries, but not to one whose copy is complete.
func TestOnlyIncompleteCopiesInheritDistrust(t *testing.T) {
	for flags, want := range map[reconcile.Flags]error{
		0: nil, reconcile.Untrusted: errLedgerStale, reconcile.Untrusted | reconcile.Damaged: errLedgerDamaged,
	} {
		starting, complete := New(Config{}), New(Config{})
		complete.complete(nil, true)
		for s, want := range map[*Syncer]error{starting: want, complete: nil} {
			s.inherit(&reconcile.Message{Flags: flags})
			if got := s.Entries().Distrust(); !errors.Is(got, want) {
				t.Errorf("flags %b, complete %v: distrust %v, want %v", flags, s == complete, got, want)
			}
		}
	}
}

// A saved ledger may lack the revocations that were made while the node was down.
func TestRestartDistrustsLedger(t *testing.T) {
	path := t.TempDir()
	for _, want := range []error{nil, errLedgerStale} {
		synctest.Test(t, func(t *testing.T) {
			dir := orPanic(snapshot.Open(path, "a", "noria"))
			defer dir.Close()
			s := New(Config{Dir: dir})
			if err := s.Load(); err != nil || !errors.Is(s.Entries().Distrust(), want) {
				t.Errorf("Load: %v; distrust %v, want %v", err, s.Entries().Distrust(), want)
			}
			if err := s.store.commit([]ledger.Entry{{Key: "key"}}); err != nil {
				t.Fatal(err)
			}
		})
	}
}

// A member that has once reported entries is awaited, even if it leaves, until they arrive.
func TestReportedEntriesStayMissing(t *testing.T) {
	for _, isDraining := range []bool{false, true} {
		missing := missingCopies{hasEntries: map[ring.Member]bool{}}
		silent := outcomeOf(1, emptyCopy)
		silent.err = protocol.ErrPeerLost
		for i, o := range []outcome{silent, outcomeOf(1, unmergedCopy), silent, outcomeOf(1, intactCopy)} {
			o.member.Draining = isDraining
			missing.record([]outcome{o})
			isOwner := i == 1 || i == 2
			if missing.hasOwnerIn(&peers.View{Members: []*peers.Member{o.member}}) != isOwner ||
				(len(missing.hasEntries) > 0) != (isOwner || i == 0 && !isDraining) {
				t.Errorf("draining %v, after exchange %d: %v", isDraining, i, missing.hasEntries)
			}
		}
	}
}
