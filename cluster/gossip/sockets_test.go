package gossip_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

func startOnSocket(t *testing.T, id ring.Member, options ...func(*gossip.Config)) *gossip.Gossip {
	t.Helper()
	config := gossip.Config{
		ID: id, Bind: "127.0.0.1:0", PeerAddr: "127.0.0.1:7947", Logger: slog.New(slog.DiscardHandler),
	}
	for _, option := range options {
		option(&config)
	}
	g, err := gossip.New(config)
	if err != nil {
		t.Fatal(err)
	}
	if err := g.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { g.Close() })
	go g.Run(t.Context())
	return g
}

func waitForSet(t *testing.T, g *gossip.Gossip, want ...string) {
	t.Helper()
	late := time.NewTimer(20 * time.Second)
	defer late.Stop()
	for {
		select {
		case set := <-g.Updates():
			if slices.Equal(names(set), want) {
				return
			}
		case <-late.C:
			t.Fatalf("not published after 20s: %v, known are %+v", want, g.View())
		}
	}
}

func TestJoinAndLeaveOverSockets(t *testing.T) {
	testtier.Realtime(t)
	a, b := startOnSocket(t, "a"), startOnSocket(t, "b")
	_, port, _ := net.SplitHostPort(a.Addr())
	if n, err := b.Join(t.Context(), []string{"localhost:" + port, b.Addr()}); n != 1 || err != nil {
		t.Fatalf("Join = %d, %v, want 1, nil", n, err)
	}
	waitForSet(t, a, "a", "b")
	waitForSet(t, b, "a", "b")
	other := startOnSocket(t, "other", func(c *gossip.Config) { c.Label = "other" })
	if _, err := other.Join(t.Context(), []string{a.Addr()}); !errors.Is(err, gossip.ErrMismatch) {
		t.Errorf("Join of another cluster: %v, want ErrMismatch", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	if err := b.Leave(ctx); err != nil {
		t.Errorf("Leave: %v", err)
	}
	waitForSet(t, a, "a")
	if _, err := a.Join(t.Context(), []string{b.Addr()}); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("Join by one that left: %v, want %v", err, syscall.ECONNREFUSED)
	}
	l, err := net.Listen("tcp", b.Addr())
	if err != nil {
		t.Fatalf("the port is not free: %v", err)
	}
	l.Close()
}

func TestJoinSelfIsNoOp(t *testing.T) {
	testtier.Realtime(t)
	a := startOnSocket(t, "a", func(c *gossip.Config) { c.Bind, c.Advertise = ":0", "127.0.0.2:0" })
	_, port, _ := net.SplitHostPort(a.Addr())
	if n, err := a.Join(t.Context(), []string{a.Addr(), "127.0.0.1:" + port}); n != 0 || err != nil {
		t.Errorf("Join itself = %d, %v, want 0, nil", n, err)
	}
	if _, err := a.Join(t.Context(), []string{"127.0.0.1:" + port, "127.0.0.1:1"}); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("Join itself and nobody: %v, want %v", err, syscall.ECONNREFUSED)
	}
}

// Start returns an error if the address is in use. Others see the advertised address.
func TestBind(t *testing.T) {
	testtier.Realtime(t)
	a := startOnSocket(t, "a", func(c *gossip.Config) { c.Advertise, c.PeerAddr = "127.0.0.2:0", "[::]:7947" })
	_, port, _ := net.SplitHostPort(a.Addr())
	if got, want := a.Addr(), "127.0.0.2:"+port; got != want || port == "0" {
		t.Errorf("Addr = %q, want %q", got, want)
	}
	waitForSet(t, a, "a")
	if got, want := a.Members()[0].Peer, "127.0.0.2:7947"; got != want {
		t.Errorf("peer address for others is %q, want %q", got, want)
	}
	g, err := gossip.New(gossip.Config{ID: "b", Bind: "127.0.0.1:" + port, PeerAddr: "127.0.0.1:7947"})
	if err != nil {
		t.Fatal(err)
	}
	if err := g.Start(); !errors.Is(err, syscall.EADDRINUSE) {
		t.Errorf("Start at an address in use: %v, want %v", err, syscall.EADDRINUSE)
	}
}
