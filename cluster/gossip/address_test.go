package gossip_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/ring"
)

// An explicit Join still merges the clusters.
func TestReusedAddressDoesNotMergeClusters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t)
		shop := f.startCluster(3)
		gone := shop[2]
		f.kill(gone)
		f.awaitMembers(shop[:2], shop[:2]...)
		chatA := f.start("chat-a", gone.host)
		time.Sleep(time.Minute) // each node has tried the address several times
		chatB := f.start("chat-b", "")
		f.join(chatB, chatA)
		chat := []*node{chatA, chatB}
		f.awaitMembers(chat, chat...)
		time.Sleep(time.Minute)
		f.awaitMembers(shop[:2], shop[:2]...)
		f.awaitMembers(chat, chat...)
		f.join(shop[1], chatA)
		all := []*node{chatA, chatB, shop[0], shop[1]}
		f.awaitMembers(all, all...)
	})
}

func TestReusedAddressAndNameDoNotMergeClusters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t)
		ours := f.startCluster(3)
		gone := ours[2]
		f.kill(gone)
		f.awaitMembers(ours[:2], ours[:2]...)
		first := f.start("n00", "")
		theirs := []*node{first, f.start("n02", gone.host, func(c *gossip.Config) { c.RejoinInterval = gossip.Never })}
		f.join(theirs[1], first)
		f.awaitMembers(theirs, theirs...)
		time.Sleep(time.Minute)
		f.awaitMembers(ours[:2], ours[:2]...)
		f.awaitMembers(theirs, theirs...)
	})
}

// A member that restarts without seeds is found if it keeps its name or has a seed's address.
func TestRestartedMemberIsRediscovered(t *testing.T) {
	for _, c := range []struct {
		gone int // index of the killed member; 0 is the seed
		id   ring.Member
	}{{0, "n00"}, {0, "m"}, {2, "n02"}} {
		synctest.Test(t, func(t *testing.T) {
			f := newTestCluster(t)
			nodes := f.startCluster(3)
			gone := nodes[c.gone]
			rest := without(nodes, gone)
			f.kill(gone)
			f.awaitMembers(rest, rest...)
			back := f.start(c.id, gone.host)
			all := append([]*node{back}, rest...)
			if c.gone == 2 {
				all = append(rest, back)
			}
			f.awaitMembers(all, all...)
		})
	}
}

// AddrConflicts are nodes that advertise the same address.
func TestAddressConflictIsReportedAndRejected(t *testing.T) {
	const address = "10.0.2.15:7946"
	for _, encrypted := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f := newTestCluster(t)
			same := func(c *gossip.Config) {
				c.Advertise = address
				if encrypted {
					c.SecretKey = []byte("0123456789abcdef")
				}
			}
			a := f.start("a", "", same)
			time.Sleep(time.Second)
			b := f.start("b", "", same)
			for _, pair := range [][2]*node{{b, a}, {a, b}} {
				_, err := pair[0].Join(t.Context(), []string{pair[1].host + ":7946"})
				if err == nil || !strings.Contains(err.Error(), "advertises this node's address, "+address) {
					t.Errorf("Join = %v, want the reason", err)
				}
			}
			for n, other := range map[*node]string{a: "b", b: "a"} {
				twins := n.AddrConflicts()
				if len(twins) != 1 || string(twins[0].ID) != other || twins[0].Address != address {
					t.Errorf("Twins = %v, want %s at %s", twins, other, address)
				}
				if got := names(n.Members()); len(got) != 1 {
					t.Errorf("members are %v, want one", got)
				}
			}
			f.kill(b)
			time.Sleep(time.Minute)
			if twins := a.AddrConflicts(); len(twins) != 0 {
				t.Errorf("a minute after its death %v still conflicts", twins)
			}
		})
	}
}

func TestDeadNodeAddressIsNoConflict(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t)
		nodes := f.startCluster(3)
		f.kill(nodes[2])
		successor := f.start("heir", nodes[2].host)
		f.join(successor, nodes[0])
		for range 60 {
			if twins := successor.AddrConflicts(); len(twins) != 0 {
				t.Fatalf("Twins = %v, want none", twins)
			}
			time.Sleep(time.Second)
		}
		all := slices.Concat([]*node{successor}, nodes[:2])
		f.awaitMembers(all, all...)
	})
}
