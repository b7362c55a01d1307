package gossip_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster/clustertest/bubble"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/ring"
)

// If a node of another cluster gets the address of a dead member, the two clusters do not join automatically. An explicit Join
// still merges them.
func TestAddressUsedAgain(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFleet(t)
		shop := f.many(3)
		gone := shop[2]
		f.kill(gone)
		f.agree(shop[:2], shop[:2]...)
		chatA := f.start("chat-a", gone.host)
		time.Sleep(time.Minute) // each node has tried the address several times
		chatB := f.start("chat-b", "")
		f.join(chatB, chatA)
		chat := []*node{chatA, chatB}
		f.agree(chat, chat...)
		time.Sleep(time.Minute)
		f.agree(shop[:2], shop[:2]...)
		f.agree(chat, chat...)
		f.join(shop[1], chatA)
		all := []*node{chatA, chatB, shop[0], shop[1]}
		f.agree(all, all...)
	})
}

// The clusters do not join even if that node also has the name of the dead member.
func TestAddressAndNameUsedAgain(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFleet(t)
		ours := f.many(3)
		gone := ours[2]
		f.kill(gone)
		f.agree(ours[:2], ours[:2]...)
		first := f.start("n00", "")
		theirs := []*node{first, f.start("n02", gone.host, func(c *gossip.Config) { c.RejoinInterval = gossip.Never })}
		f.join(theirs[1], first)
		f.agree(theirs, theirs...)
		time.Sleep(time.Minute)
		f.agree(ours[:2], ours[:2]...)
		f.agree(theirs, theirs...)
	})
}

// If a dead member is started again at its address and joins nobody, the others may find it. If it has its old name, they always
// find it. If it has another name, they find it only if that address is one of their seeds.
func TestMemberBack(t *testing.T) {
	for _, c := range []struct {
		gone int // the index of the member that dies; all others joined through member 0
		id   ring.Member
	}{{0, "n00"}, {0, "m"}, {2, "n02"}} {
		bubble.Test(t, func(t *testing.T) {
			f := newFleet(t)
			nodes := f.many(3)
			gone := nodes[c.gone]
			rest := without(nodes, gone)
			f.kill(gone)
			f.agree(rest, rest...)
			back := f.start(c.id, gone.host)
			all := append([]*node{back}, rest...)
			if c.gone == 2 {
				all = append(rest, back)
			}
			f.agree(all, all...)
		})
	}
}

// If two nodes advertise one address, both report it, whichever joins the other, and neither accepts the other as a
// member.
func TestTwins(t *testing.T) {
	const address = "10.0.2.15:7946"
	for _, encrypted := range []bool{false, true} {
		bubble.Test(t, func(t *testing.T) {
			f := newFleet(t)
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
				twins := n.Twins()
				if len(twins) != 1 || string(twins[0].ID) != other || twins[0].Address != address {
					t.Errorf("Twins = %v, want %s at %s", twins, other, address)
				}
				if got := names(n.Members()); len(got) != 1 {
					t.Errorf("members are %v, want one", got)
				}
			}
			f.kill(b)
			time.Sleep(time.Minute)
			if twins := a.Twins(); len(twins) != 0 {
				t.Errorf("a minute after its death %v is a twin", twins)
			}
		})
	}
}

// If a node with another name takes over the address of a dead one, it does not count as a twin, even before the others have
// noticed the death.
func TestPlaceTaken(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFleet(t)
		nodes := f.many(3)
		f.kill(nodes[2])
		heir := f.start("heir", nodes[2].host)
		f.join(heir, nodes[0])
		for range 60 {
			if twins := heir.Twins(); len(twins) != 0 {
				t.Fatalf("Twins = %v, want none", twins)
			}
			time.Sleep(time.Second)
		}
		all := slices.Concat([]*node{heir}, nodes[:2])
		f.agree(all, all...)
	})
}
