package noria_test

import (
	"errors"
	"log/slog"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/noria"
)

// A second Start takes the port of a node that is still joining, but not of one that has become ready.
func TestSecondStartTakesPort(t *testing.T) {
	testtier.Realtime(t)
	seed := freeAddr(t)
	c := noria.Config{
		Name: "a", Listen: freeAddr(t), Join: []string{seed}, StartWait: 300 * time.Millisecond, Logger: slog.New(slog.DiscardHandler),
	}
	try := func(want error) *noria.Fleet {
		t.Helper()
		f, err := noria.Start(t.Context(), c)
		t.Cleanup(func() { _ = f.Close() })
		if !errors.Is(err, want) {
			t.Fatalf("Start = %v, want %v", err, want)
		}
		return f
	}
	first, second := try(cluster.ErrNoSeed), try(cluster.ErrNoSeed)
	select {
	case <-first.Done():
	default:
		t.Error("the first node keeps running")
	}
	if err := first.Err(); !errors.Is(err, noria.ErrStopped) || !errors.Is(err, cluster.ErrNotReady) {
		t.Errorf("the first Fleet's Err = %v, want ErrStopped and ErrNotReady", err)
	}
	if limiter := noria.Unnamed(first, "1/d"); !limiter.Allow(t.Context(), "k") || limiter.Allow(t.Context(), "k") {
		t.Error("the first Fleet does not limit per process")
	}

	start(t, noria.Config{Name: "b", Listen: seed})
	for deadline := time.Now().Add(30 * time.Second); second.Err() != nil; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("the second node does not join: %v", second.Err())
		}
	}
	c.StartWait = time.Minute // on a busy machine, a short wait ends before the node has tried its ports
	try(syscall.EADDRINUSE)
	select {
	case <-second.Done():
		t.Error("a node that was ready has been closed")
	default:
	}
}

// A node on a fallback port would take the seed's port, and the two would then form a cluster.
func TestSecondStartReplacesFallbackNode(t *testing.T) {
	testtier.Realtime(t)
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	c := noria.Config{Join: []string{silent.Addr().String()}, StartWait: 2 * time.Second, Logger: slog.New(slog.DiscardHandler)}
	first, err := noria.Start(t.Context(), c)
	t.Cleanup(func() { _ = first.Close() })
	if !errors.Is(err, cluster.ErrNoSeed) {
		t.Fatalf("Start = %v, want ErrNoSeed", err)
	}
	second, _ := noria.Start(t.Context(), c) // it fails likewise
	defer second.Close()
	if err := first.Err(); !errors.Is(err, noria.ErrStopped) {
		t.Errorf("the first Fleet's Err = %v, want ErrStopped", err)
	}
}
