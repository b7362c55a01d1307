package noria_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/noria"
)

func TestServiceSurvivesNodePanic(t *testing.T) {
	testtier.Realtime(t)
	a, log := start(t, noria.Config{Name: "a"}), new(logBuffer)
	c := noria.Config{Name: "b", Listen: "127.0.0.1:0", Join: []string{a.Addr()}, Logger: slog.New(slog.NewTextHandler(log, nil))}
	c.Node.Trace = func(context.Context, cluster.Hop) func(protocol.ResponseStatus, error) { panic("planted") }
	b, err := noria.Start(context.WithoutCancel(t.Context()), c)
	if err != nil {
		t.Fatal(err)
	}
	if err := b.Err(); err != nil {
		t.Errorf("Err = %v while the node runs", err)
	}
	request := func(i int) bucket.Request {
		return bucket.Request{Key: fmt.Sprint(i), Limit: bucket.Limit{Burst: 10}, Cost: 1}
	}
	for i := range 100 { // a holds some of these keys
		if _, err := b.Check(t.Context(), request(i)); err != nil {
			t.Fatalf("Check: %v, want a decision of this process", err)
		}
	}
	<-b.Done()
	if _, err := b.Node().Check(t.Context(), request(0)); !errors.Is(err, cluster.ErrPanicked) {
		t.Errorf("the node's Check: %v, want ErrPanicked", err)
	}
	if err, closed := b.Err(), b.Close(); !errors.Is(err, cluster.ErrPanicked) || !errors.Is(closed, cluster.ErrPanicked) {
		t.Errorf("Err = %v and Close = %v, want ErrPanicked", err, closed)
	}
	if err := b.Err(); !errors.Is(err, noria.ErrStopped) {
		t.Errorf("Err = %v, want ErrStopped", err)
	}
	if got := log.String(); !strings.Contains(got, "planted") || !strings.Contains(got, "ended_test.go") {
		t.Errorf("the log lacks the panic or its stack:\n%s", got)
	}
	for i := range 20 {
		if d := takeFromHolder(t, a, "quota 10", fmt.Sprint("later", i)); d.Node != "a" || !d.Allowed {
			t.Errorf("after the panic: %+v, want it allowed by a", d)
		}
	}
}

func TestDoneWithoutNode(t *testing.T) {
	testtier.Realtime(t)
	f, _ := noria.Start(t.Context(), noria.Config{Listen: "no port"})
	<-f.Done()
	for _, want := range []error{cluster.ErrNotReady, noria.ErrStopped, noria.ErrConfig} {
		if !errors.Is(f.Err(), want) {
			t.Errorf("Err = %v, want %v", f.Err(), want)
		}
	}
}

// freeAddr returns a gossip address that was free a moment ago.
func freeAddr(t *testing.T) string {
	t.Helper()
	f := start(t, noria.Config{})
	defer f.Close()
	return f.Addr()
}

func TestRejectionAfterStartStopsNode(t *testing.T) {
	testtier.Realtime(t)
	seed := freeAddr(t)
	f, err := noria.Start(t.Context(), noria.Config{
		Listen: "127.0.0.1:0", Join: []string{seed}, StartWait: 200 * time.Millisecond, Logger: slog.New(slog.DiscardHandler),
	})
	t.Cleanup(func() { _ = f.Close() })
	if !errors.Is(err, noria.ErrNoSeed) || errors.Is(err, noria.ErrStopped) {
		t.Fatalf("Start = %v, want ErrNoSeed without ErrStopped", err)
	}
	start(t, noria.Config{Name: "b", Listen: seed, Label: "other"})
	<-f.Done()
	if err := f.Err(); !errors.Is(err, noria.ErrStopped) || !errors.Is(err, cluster.ErrMismatch) {
		t.Errorf("Err = %v, want ErrStopped and ErrMismatch", err)
	}
}
