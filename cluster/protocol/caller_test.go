package protocol

import (
	"context"
	"errors"
	"testing"
	"time"
)

// An overdue context is past its deadline, but its timer has not run.
type overdue struct{ context.Context }

func (overdue) Deadline() (time.Time, bool) { return time.Now().Add(-time.Second), true }

func TestConfirm(t *testing.T) {
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	gone := WithCallerProbe(t.Context(), func(context.Context) error { return ErrCallerGone })
	lateCanceled, cancel := context.WithCancel(t.Context())
	lateCanceled = WithCallerProbe(lateCanceled, func(context.Context) error {
		cancel()
		return nil
	})
	check := func(ctx context.Context, name string, want error) {
		t.Helper()
		if got := ConfirmCaller(ctx); !errors.Is(got, want) {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
	check(OutliveCaller(t.Context()), "waiting", nil)
	check(canceled, "canceled", context.Canceled)
	check(lateCanceled, "canceled during the probe", context.Canceled)
	check(overdue{t.Context()}, "overdue", context.DeadlineExceeded)
	check(gone, "gone", ErrCallerGone)
	check(OutliveCaller(canceled), "outlived", context.Canceled)
	check(WithCallerProbe(OutliveCaller(gone), nil), "detached", nil)
	if OutliveCaller(canceled).Err() != nil {
		t.Error("OutliveCaller passes on the cancellation")
	}
}
