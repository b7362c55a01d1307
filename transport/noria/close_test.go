package noria_test

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"

	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/noria"
)

func TestNoTokensAreRegrantedAfterClose(t *testing.T) {
	testtier.Realtime(t)
	for name, end := range map[string]func(f *noria.Fleet, stop func()){
		"closed twice": func(f *noria.Fleet, _ func()) {
			_ = f.Close() // the second Close returns its error too
		},
		"closed twice concurrently": func(f *noria.Fleet, _ func()) {
			var both sync.WaitGroup
			for range 2 {
				both.Go(func() { _ = f.Close() })
			}
			both.Wait()
		},
		"closed when its context has ended": func(_ *noria.Fleet, stop func()) { stop() },
	} {
		t.Run(name, func(t *testing.T) {
			ctx, stop := context.WithCancel(context.WithoutCancel(t.Context()))
			defer stop()
			f, err := noria.Start(ctx, noria.Config{Listen: "127.0.0.1:0", Logger: slog.New(slog.DiscardHandler)})
			if err != nil {
				t.Fatal(err)
			}
			l := noria.Unnamed(f, "quota 2")
			if got := countAllowed(t, l, "spent", 3); got != 2 {
				t.Errorf("allows %d requests, want 2", got)
			}
			end(f, stop)
			if err := f.Close(); err != nil && !errors.Is(err, context.DeadlineExceeded) { // a busy machine may be too slow
				t.Errorf("Close: %v", err)
			}
			if spent, fresh := countAllowed(t, l, "spent", 2), countAllowed(t, l, "fresh", 2); spent+fresh > 0 {
				t.Errorf("after Close it allows %d requests of a spent key and %d of a new one, want none", spent, fresh)
			}
		})
	}
}

func TestCloseDoesNotRefillLocalBuckets(t *testing.T) {
	testtier.Realtime(t)
	f := localOnlyFleet(t)
	l := noria.Unnamed(f, "2/d")
	if got := countAllowed(t, l, "k", 1); got != 1 {
		t.Error("the first request is denied")
	}
	if err := f.Close(); err != nil {
		t.Errorf("Close: %v", err)
	}
	if got := countAllowed(t, l, "k", 3); got != 1 {
		t.Errorf("allows %d requests after Close, want the last one of 2", got)
	}
}

func TestSpendSurvivesConcurrentClose(t *testing.T) {
	testtier.Realtime(t)
	last := start(t, noria.Config{Name: "a"})
	leaving := []*noria.Fleet{
		start(t, noria.Config{Name: "b", Join: []string{last.Addr()}}), start(t, noria.Config{Name: "c", Join: []string{last.Addr()}}),
	}
	keys := []string{"1", "2", "3", "4", "5", "6", "7", "8", "9", "10", "11", "12"}
	for i, key := range keys {
		if d := takeFromHolder(t, leaving[i%2], "quota 1", key); !d.Allowed {
			t.Errorf("first request for %s: %+v", key, d)
		}
	}
	var both sync.WaitGroup
	for _, f := range leaving {
		both.Go(func() {
			if err := f.Close(); err != nil && !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("Close: %v", err)
			}
		})
	}
	both.Wait()
	for _, key := range keys {
		if d := takeFromHolder(t, last, "quota 1", key); d.Allowed {
			t.Errorf("second request for %s, after two nodes have left: %+v", key, d)
		}
	}
}
