package peer_test

import (
	"context"
	"fmt"
	"net"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/peer"
)

// A ticket here is a key with a quota of 1, so selling it twice proves that it had two holders. In
// a step-down, an unreachable holder gives up its partitions but remains a member.

// A firewall resets and refuses the peer connections from and to node c, while it is on.
type firewall struct {
	mu    sync.Mutex
	isOn  bool       // guarded by mu
	conns []net.Conn // guarded by mu
}

func (f *firewall) set(isOn bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.isOn = isOn
	for _, c := range f.conns {
		c.Close()
	}
	f.conns = nil
}

func (f *firewall) start(t *testing.T) *clustertest.Cluster {
	const hostOfC = "10.0.0.3"
	return clustertest.StartWith(t, clustertest.Setup{Transport: func(n *clustertest.Net, host string) protocol.Transport {
		listener, err := n.Listen(host + ":7947")
		if err != nil {
			t.Fatal(err)
		}
		tr, err := peer.New(peer.Config{Listener: listener, Dialer: func(ctx context.Context, addr string) (net.Conn, error) {
			isGuarded := host == hostOfC || addr == hostOfC+":7947"
			f.mu.Lock()
			refuses := isGuarded && f.isOn
			f.mu.Unlock()
			if refuses {
				return nil, syscall.ECONNREFUSED
			}
			conn, err := n.Dial(ctx, host, addr)
			if err == nil && isGuarded {
				f.mu.Lock()
				defer f.mu.Unlock()
				f.conns = append(f.conns, conn)
			}
			return conn, err
		}})
		if err != nil {
			t.Fatal(err)
		}
		return tr
	}}, "a", "b", "c")
}

// sellTickets requests each of 30 tickets at node a, and then at node c. It returns how many were sold once, and twice.
func sellTickets(t *testing.T, c *clustertest.Cluster, prefix string) (once, twice int) {
	for i := range 30 {
		r := []bucket.Request{
			{Key: fmt.Sprint(prefix, i), Limit: parseLimit(t, "quota 1"), Cost: 1, Durability: bucket.Sync, OnLost: bucket.Deny},
		}
		switch atA, atC := decide(t, c.Node("a"), r).Allowed, decide(t, c.Node("c"), r).Allowed; {
		case atA && atC:
			twice++
		case atA || atC:
			once++
		}
	}
	return once, twice
}

// A member that responds to gossip keeps its vote while its peer port refuses connections, also if
// it stalls briefly. The others take over its keys only by a step-down.
func TestConnectionRefusedIsNotCrash(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		var f firewall
		c := f.start(t)
		time.Sleep(time.Second)
		f.set(true)
		time.Sleep(2 * time.Second)
		c.Cut("c")
		time.Sleep(500 * time.Millisecond)
		for _, name := range c.Names() {
			if got := c.Node(name).Status().Members; len(got) != 3 {
				t.Errorf("%s has the members %v, want all three", name, got)
			}
		}
		c.Heal()
		if _, twice := sellTickets(t, c, "during"); twice > 0 {
			t.Errorf("behind the firewall %d tickets are sold twice, expected none", twice)
		}
		if once, twice := sellTickets(t, c, "stepped down"); once != 30 {
			t.Errorf("after c's step-down %d tickets are sold once and %d twice, expected all once", once, twice)
		}
		f.set(false)
		time.Sleep(5 * time.Second)
		if once, twice := sellTickets(t, c, "after"); once != 30 {
			t.Errorf("afterwards %d tickets are sold once and %d twice, want all once", once, twice)
		}
	})
}

// A firewall that also blocks gossip looks like a crash. Within 5 s of its removal each key has one
// holder again, whether or not gossip has noticed the outage.
func TestRecoveryFromFalseCrashDetection(t *testing.T) {
	testtier.Slow(t)
	for _, outage := range []time.Duration{800 * time.Millisecond, 1500 * time.Millisecond, 10 * time.Second} {
		t.Run(outage.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var f firewall
				c := f.start(t)
				time.Sleep(time.Second)
				f.set(true)
				c.Cut("c")
				time.Sleep(outage)
				if got := c.Node("a").Status().Members; len(got) != 2 {
					t.Fatalf("a has the members %v, want c to count as exited", got)
				}
				f.set(false)
				c.Heal()
				time.Sleep(5 * time.Second)
				if once, twice := sellTickets(t, c, "after"); once != 30 {
					t.Errorf("%d tickets are sold once and %d twice, want all once", once, twice)
				}
				c.Settle()
			})
		})
	}
}
