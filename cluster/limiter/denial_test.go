package limiter_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/limiter"
)

func TestCostAboveBurstIsDeniedWithoutError(t *testing.T) {
	for _, limit := range []string{"quota 3", "1/s burst 3", "1/s burst 3 queue 5", "window 3 per 1h", "quota 3 per day"} {
		synctest.Test(t, func(t *testing.T) {
			ctx := t.Context()
			for _, l := range start(t, limiter.Config{}, limit) {
				for name, call := range map[string]func() (bucket.Decision, error){
					"AllowN":         func() (bucket.Decision, error) { return l.AllowN(ctx, "k", 4) },
					"AllowN of 2^40": func() (bucket.Decision, error) { return l.AllowN(ctx, "k", 1<<40) },
					"AllowOnce":      func() (bucket.Decision, error) { return l.AllowOnce(ctx, "k", "order", 4) },
					"Wait, ErrTooLate": func() (bucket.Decision, error) {
						d, err := l.Wait(ctx, "k", 4)
						if !errors.Is(err, cluster.ErrTooLate) || !errors.Is(err, bucket.ErrCost) {
							return d, err
						}
						return d, nil
					},
				} {
					if d, err := call(); err != nil || d.Allowed || d.RetryAfter != bucket.Never || d.Remaining != 3 {
						t.Errorf("%s: %s = %+v, %v; want a permanent denial with 3 left", limit, name, d, err)
					}
				}
			}
		})
	}
	synctest.Test(t, func(t *testing.T) {
		l := start(t, limiter.Config{}, "concurrency 3")[1]
		if r, err := l.Reserve(t.Context(), "k", 4); err != nil || r.Decision.Allowed || r.Cancel(t.Context()) != nil {
			t.Errorf("Reserve of 4 of 3 slots = %+v, %v; want a denial", r, err)
		}
		if _, err := l.AllowN(t.Context(), "k", -1); !errors.Is(err, bucket.ErrCost) {
			t.Errorf("AllowN(-1) = %v, want ErrCost", err)
		}
	})
}

func TestEndedContextTakesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		late, cancel := context.WithDeadline(t.Context(), time.Now().Add(-time.Second))
		defer cancel()
		ls := start(t, limiter.Config{}, "quota 3")
		for _, l := range ls {
			for want, ctx := range map[error]context.Context{context.Canceled: canceled, context.DeadlineExceeded: late} {
				for name, call := range map[string]func() error{
					"Allow":     func() error { _, err := l.Allow(ctx, "k"); return err },
					"AllowN":    func() error { _, err := l.AllowN(ctx, "k", 9); return err },
					"AllowOnce": func() error { _, err := l.AllowOnce(ctx, "k", "id", 1); return err },
					"Wait":      func() error { _, err := l.Wait(ctx, "k", 1); return err },
					"Reserve":   func() error { _, err := l.Reserve(ctx, "k", 1); return err },
					"Peek":      func() error { _, err := l.Peek(ctx, "k"); return err },
				} {
					if err := call(); !errors.Is(err, want) {
						t.Errorf("%s = %v, want %v", name, err, want)
					}
				}
			}
		}
		if d, err := ls[0].Peek(t.Context(), "k"); err != nil || d.Remaining != 3 {
			t.Errorf("Peek = %+v, %v; want 3 left", d, err)
		}
	})
}

func TestPeekReportsTimeToNextToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ls := start(t, limiter.Config{}, "3/s")
		if d, err := ls[0].Peek(t.Context(), "k"); err != nil || d.RetryAfter != 0 {
			t.Errorf("Peek of a full bucket = %+v, %v; want no RetryAfter", d, err)
		}
		if _, err := ls[0].AllowN(t.Context(), "k", 3); err != nil {
			t.Fatal(err)
		}
		for _, l := range ls {
			d, err := l.Peek(t.Context(), "k")
			if err != nil || !d.Allowed || d.Remaining != 0 || d.RetryAfter <= 0 || d.RetryAfter > time.Second/3+2 {
				t.Fatalf("Peek = %+v, %v; want to come back in a third of a second", d, err)
			}
			time.Sleep(d.RetryAfter)
			if d, err := l.Allow(t.Context(), "k"); err != nil || !d.Allowed {
				t.Errorf("Allow when Peek said = %+v, %v", d, err)
			}
		}
	})
}
