package cluster

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/members"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A view is a node's list of members; the followed view is the one that the ownership state machine
// (core) has applied. Boot numbers order process starts. A Refuser is the side that rejected a
// connection, and an AddrConflict is another node that advertises this node's address.

type noPeer struct{ protocol.Peer }

// viewOf returns a view with one holder per letter of names. Boot numbers follow the alphabet from 1.
func viewOf(self string, names string) (*Node, *peers.View) {
	v := &peers.View{}
	for _, r := range names {
		m := &peers.Member{ID: ring.Member(r), Boot: uint64(r-'a') + 1}
		if string(r) != self {
			m.Conn = noPeer{}
		}
		v.Add(m, &m.Member)
	}
	n := bareNode()
	n.self.name, n.self.boot = ring.Member(self), uint64(self[0]-'a')+1
	return n, v
}

// A node that all peers reject is not ready, but they are.
func TestIsolatingRejections(t *testing.T) {
	for _, c := range []struct {
		what, self, members string
		rejections          map[ring.Member]protocol.Refuser
		want                int
	}{
		{"all reject it", "d", "abcd", map[ring.Member]protocol.Refuser{"a": protocol.RefusedByMember, "b": protocol.RefusedByMember, "c": protocol.RefusedByMember}, 3},
		{"it rejects one of three", "a", "abcd", map[ring.Member]protocol.Refuser{"d": protocol.RefusedByBoth}, 0},
		{"the only other one rejects it", "a", "ab", map[ring.Member]protocol.Refuser{"b": protocol.RefusedByMember}, 1},
		{"the only other one has an old certificate", "b", "ab", map[ring.Member]protocol.Refuser{"a": protocol.RefusedByUs}, 0},
		{"of two that do not trust each other it is the younger one", "b", "ab", map[ring.Member]protocol.Refuser{"a": protocol.RefusedByBoth}, 1},
		{"of two that do not trust each other it is the older one", "a", "ab", map[ring.Member]protocol.Refuser{"b": protocol.RefusedByBoth}, 0},
		{"it is the oldest, and trusts nobody", "a", "abc", map[ring.Member]protocol.Refuser{"b": protocol.RefusedByBoth, "c": protocol.RefusedByBoth}, 2},
		{"it is alone", "a", "a", nil, 0},
	} {
		n, v := viewOf(c.self, c.members)
		rejections := map[ring.Member]protocol.Refusal{}
		for id, by := range c.rejections {
			rejections[id] = protocol.Refusal{ID: id, By: by}
		}
		if got := n.readiness.isolatingRejections(v, rejections); len(got) != c.want {
			t.Errorf("%s: %v, want %d", c.what, got, c.want)
		}
	}
}

// With a view of only itself, a node would lack no partition.
func TestReadyRequiresCompleteView(t *testing.T) {
	members := []gossip.Member{{ID: "a"}, {ID: "b"}}
	n, alone := viewOf("a", "a")
	_, both := viewOf("a", "ab")
	n.peers.SetView(both)
	if n.readiness.viewHasAll(nil) {
		t.Error("the core uses a view that it was not told of")
	}
	n.peers.SetFollowed(alone)
	if !n.readiness.viewHasAll(nil) || n.readiness.viewHasAll(members) {
		t.Error("the core uses a member that its view does not have")
	}
	n.peers.SetFollowed(both)
	if !n.readiness.viewHasAll(members) {
		t.Error("the core does not use its view")
	}
}

// Two nodes with one address are both not ready, unless the older one has other members.
func TestDuplicateAddressProblems(t *testing.T) {
	for _, c := range []struct {
		self, members string
		twin          gossip.AddrConflict
		want          int
	}{
		{"a", "a", gossip.AddrConflict{ID: "b", Boot: 2}, 1},
		{"b", "b", gossip.AddrConflict{ID: "a", Boot: 1}, 1},
		{"a", "ac", gossip.AddrConflict{ID: "b", Boot: 2}, 0},
		{"b", "bc", gossip.AddrConflict{ID: "a", Boot: 1}, 1},
	} {
		n, v := viewOf(c.self, c.members)
		if got := n.readiness.duplicateAddressProblems(v, []gossip.AddrConflict{c.twin}); len(got) != c.want {
			t.Errorf("%s among %s, with the duplicate %s: %q, want %d", c.self, c.members, c.twin.ID, got, c.want)
		}
	}
}

func TestStartupReturnsNotReadyInsteadOfDenial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeTransport{respond: func(_ ring.Member, req *protocol.Request) error {
			req.Response = protocol.Response{Status: protocol.NotHolder}
			return nil
		}}
		n, err := New(Config{Name: "a", Transport: s, Ring: ring.Params{Partitions: 1024}})
		if err != nil {
			t.Fatal(err)
		}
		if err := n.membership.installView(members.Assessment{Members: []gossip.Member{
			{ID: "a", Peer: "a:1", Gossip: "a:2"}, {ID: "b", Peer: "b:1", Gossip: "b:2"},
		}}); err != nil {
			t.Fatal(err)
		}
		for _, key := range []string{"x", "y", "z", "u", "v", "w"} { // some have the target a, some b
			r := bucket.Request{Key: key, Limit: limitOf(t, "3/m"), Cost: 1}
			if d, err := n.Check(context.Background(), r); !errors.Is(err, ErrNotReady) {
				t.Errorf("Check of %s = %+v, %v, want ErrNotReady", key, d, err)
			}
			other := r
			other.Key += "/other"
			if ds, err := n.CheckAll(context.Background(), []bucket.Request{r, other}); !errors.Is(err, ErrNotReady) {
				t.Errorf("CheckAll of %s = %+v, %v, want ErrNotReady", key, ds, err)
			}
		}
	})
}
