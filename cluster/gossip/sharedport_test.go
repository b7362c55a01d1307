package gossip

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// ownPort makes the free port that a node gets its shared one.
const ownPort = 1

// runOnLoopback runs a node with real sockets, on a free port.
func runOnLoopback(t *testing.T, id ring.Member, label string, sharedPort uint16) *Gossip {
	t.Helper()
	g, err := New(Config{
		ID: id, Bind: "127.0.0.1:0", PeerAddr: "127.0.0.1:1", Label: label, SharedPort: sharedPort, Logger: slog.New(slog.DiscardHandler),
	})
	if err == nil {
		err = g.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	if sharedPort == ownPort {
		g.config.SharedPort = portOf(g.Addr())
	}
	go g.Run(context.WithoutCancel(t.Context()))
	t.Cleanup(func() { g.Close() })
	return g
}

func portOf(addr string) uint16 { return netip.MustParseAddrPort(addr).Port() }

func TestSharedPortLeadsToNextProcess(t *testing.T) {
	testtier.Realtime(t)
	old := runOnLoopback(t, "old", "shop", ownPort)
	seed := old.Addr()
	next, remote := runOnLoopback(t, "next", "shop", portOf(seed)), runOnLoopback(t, "remote", "shop", 0)
	old.Close()
	for deadline := time.Now().Add(30 * time.Second); ; time.Sleep(10 * time.Millisecond) {
		id, _, err := remote.Identify(t.Context(), seed, func() {})
		if id == "next" {
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("the seed is %q, %v; want next", id, err)
		}
	}
	next.Close()
	listener, err := net.Listen("tcp", seed)
	if err != nil {
		t.Fatalf("after Close: %v", err)
	}
	listener.Close()
}

// A process that cannot fall back to another port, or is of another cluster, must be able to restart.
func TestSharedPortIsLeftToOwnerThatNeedsIt(t *testing.T) {
	testtier.Realtime(t)
	foreign, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer foreign.Close()
	go func() {
		for conn, err := foreign.Accept(); err == nil; conn, err = foreign.Accept() {
			conn.Close()
		}
	}()
	for name, c := range map[string]struct {
		addr string
		want bool
	}{
		"overlapping process": {runOnLoopback(t, "a", "shop", ownPort).Addr(), false},
		"fixed port":          {runOnLoopback(t, "b", "shop", 0).Addr(), true},
		"other cluster":       {runOnLoopback(t, "c", "search", ownPort).Addr(), true},
		"other program":       {foreign.Addr().String(), true},
	} {
		g := runOnLoopback(t, "next", "shop", 0)
		var owner portOwner
		for owner.nextProbe.IsZero() {
			g.probeOwner(t.Context(), g.transport, c.addr, &owner)
		}
		if owner.needsPort != c.want {
			t.Errorf("%s: needsPort = %t", name, owner.needsPort)
		}
	}
}
