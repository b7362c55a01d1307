// Package noriatest starts fleets for the tests of code that uses package noria. It cannot kill a node or cut the network:
// cluster/clustertest does that.
//
// This package is for applications.
//
// The nodes are those of noria.Start, on a network in memory. They open no port, and work both in a bubble of testing/synctest,
// where they follow its clock, and outside of one.
//
// Nodes keep gossiping while a test sleeps. A simulated day costs some seconds of processor time with one node, and more than a
// minute with three. So sleep until shortly before the moment of interest, such as midnight, and start the fleet then.
package noriatest

import (
	"context"
	"log/slog"
	"net"
	"strconv"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/transport/noria"
	"github.com/noriahq/noria/transport/noria/internal/simulated"
)

const (
	// partitions is small, because an idle node spends time on each partition.
	partitions = 64

	// peerWait is long, so that a busy machine causes no degraded answers outside of a bubble.
	peerWait = 5 * time.Second
)

// Start returns a fleet of one node. See StartN.
func Start(t testing.TB) *noria.Fleet {
	t.Helper()
	return StartN(t, 1)[0]
}

// StartN returns n nodes that share their limits, as n instances of a service do. Their names are node-1, node-2 and so on. They
// share nothing with the nodes of another call.
//
// StartN blocks until the nodes are ready, which takes some tenths of a second for each, also by the clock of a bubble. It fails
// the test if n is less than 1 or a node does not start. The nodes log their warnings to t, and are closed when the test ends.
// The test may close one earlier. In a bubble, t must be the bubble's.
func StartN(t testing.TB, n int) []*noria.Fleet {
	t.Helper()
	if n < 1 {
		t.Fatalf("noriatest: %d nodes, expected 1 or more", n)
	}
	if simulated.Clock() {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // a bubble must not end before the last probes of memberlist
	}
	network := clustertest.NewNet(1)
	fleets := make([]*noria.Fleet, n)
	for i := range fleets {
		c := configOn(t, network)
		c.Name = "node-" + strconv.Itoa(i+1)
		if i > 0 {
			c.Join = []string{fleets[0].Addr()}
		}
		fleets[i] = start(t, c)
	}
	return fleets
}

// configOn returns the configuration of a node on a new host of network.
func configOn(t testing.TB, network *clustertest.Net) noria.Config {
	t.Helper()
	host := network.Host()
	c := noria.Config{
		Listen: net.JoinHostPort(host, "7946"),
		Logger: slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})),
	}
	c.Node.Ring.Partitions, c.Node.PeerWait = partitions, peerWait
	c.Peers.Dialer = func(ctx context.Context, addr string) (net.Conn, error) { return network.Dial(ctx, host, addr) }
	var err error
	if c.Node.GossipTransport, err = network.Transport(c.Listen); err != nil {
		t.Fatal(err)
	}
	if c.Peers.Listener, err = network.Listen(net.JoinHostPort(host, "7947")); err != nil {
		t.Fatal(err)
	}
	return c
}

// start starts a node, and closes it when the test ends.
func start(t testing.TB, c noria.Config) *noria.Fleet {
	t.Helper()
	fleet, err := noria.Start(context.Background(), c) // t.Context would make all nodes leave at once
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := fleet.Close(); err != nil {
			t.Errorf("close %s: %v", c.Name, err)
		}
	})
	return fleet
}
