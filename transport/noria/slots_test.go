package noria_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/limiter"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/noria"
)

// localOnlyFleet returns a Fleet whose Start failed.
func localOnlyFleet(t *testing.T) *noria.Fleet {
	t.Helper()
	f, err := noria.Start(t.Context(), noria.Config{Join: []string{"no port"}})
	if err == nil {
		t.Fatal("Start with a bad address in Join succeeds")
	}
	return f
}

// Slots are cluster-wide, and released on return or panic.
func TestSlots(t *testing.T) {
	testtier.Realtime(t)
	first := start(t, noria.Config{Name: "a"})
	second := start(t, noria.Config{Name: "b", Join: []string{first.Addr()}})
	here, there := first.NamedSlots("exports", "concurrency 1"), second.NamedSlots("exports", "concurrency 1")
	failed := errors.New("the job failed")
	for name, work := range map[string]func(){"returns": func() {}, "panics": func() { panic("oh") }} {
		t.Run(name, func(t *testing.T) {
			func() {
				defer func() { _ = recover() }()
				err := here.Run(t.Context(), "tenant:"+name, func(ctx context.Context) error {
					if err := there.Run(ctx, "tenant:"+name, func(context.Context) error { return nil }); !errors.Is(err, noria.ErrBusy) {
						t.Errorf("a second function at another node: %v, want ErrBusy", err)
					}
					work()
					return failed
				})
				if !errors.Is(err, failed) {
					t.Errorf("Run returns %v, want the error of its function", err)
				}
			}()
			runs := false
			err := there.Run(t.Context(), "tenant:"+name, func(context.Context) error { runs = true; return nil })
			if err != nil || !runs {
				t.Errorf("the next function: %v, runs: %t; want the free slot", err, runs)
			}
		})
	}
}

func TestSlotsAreRenewedBeyondKeep(t *testing.T) {
	testtier.Realtime(t)
	synctest.Test(t, func(t *testing.T) {
		slots, err := localOnlyFleet(t).NewSlots(limiter.Config{Limit: bucket.MustParseLimit("concurrency 1"), Keep: time.Second})
		if err != nil {
			t.Fatal(err)
		}
		for range 2 {
			err = slots.Run(t.Context(), "k", func(ctx context.Context) error {
				for range 10 {
					time.Sleep(900 * time.Millisecond)
					if err := slots.Run(ctx, "k", func(context.Context) error { return nil }); !errors.Is(err, noria.ErrBusy) {
						return fmt.Errorf("a second function: %w, want ErrBusy", err)
					}
				}
				return ctx.Err()
			})
			if err != nil {
				t.Error(err)
			}
		}
	})
}

func TestLostSlotCancelsWork(t *testing.T) {
	testtier.Realtime(t)
	f := start(t, noria.Config{})
	slots, err := f.NewSlots(limiter.Config{Limit: bucket.MustParseLimit("concurrency 1"), Keep: 100 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	err = slots.Run(t.Context(), "k", func(ctx context.Context) error {
		if err := f.Reset(ctx, "k"); err != nil {
			t.Error(err)
		}
		<-ctx.Done()
		return ctx.Err()
	})
	if !errors.Is(err, noria.ErrSlotLost) || !errors.Is(err, context.Canceled) {
		t.Errorf("Run after a Reset: %v, want ErrSlotLost with the function's error", err)
	}
}

func TestWrongLimitKindIsRejected(t *testing.T) {
	testtier.Realtime(t)
	f := localOnlyFleet(t)
	if _, err := f.NewSlots(limiter.Config{Limit: bucket.MustParseLimit("100/s")}); !errors.Is(err, limiter.ErrConfig) ||
		!strings.Contains(err.Error(), `"concurrency 20"`) {
		t.Errorf("NewSlots of a rate: %v", err)
	}
	if _, err := f.NewLimiter(limiter.Config{Limit: bucket.MustParseLimit("concurrency 2")}); !errors.Is(err, limiter.ErrConfig) ||
		!strings.Contains(err.Error(), `Fleet.NamedSlots(name, "concurrency 2").Run`) {
		t.Errorf("NewLimiter of slots: %v", err)
	}
}
