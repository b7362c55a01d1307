package core

import (
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
)

// Held tokens are refundable until the holder counts them as spent.
func TestLeaseHold(t *testing.T) {
	const now, late = bucket.Instant(time.Millisecond), bucket.Instant(LeaseFor)
	for name, c := range map[string]struct {
		meanwhile func(l *Lease)
		isPutBack bool
		left      int64
	}{
		"nothing happens":     {func(*Lease) {}, true, 100},
		"no response yet":     {func(l *Lease) { l.Report(now) }, true, 100},
		"more is lent":        {func(l *Lease) { l.OnResponse(now, l.Report(now), 150, LeaseFor) }, true, 150},
		"less is lent":        {func(l *Lease) { l.OnResponse(now, l.Report(now), 80, LeaseFor) }, false, 50},
		"another holder":      {func(l *Lease) { l.OnResponse(now, l.Report(now), 0, LeaseFor) }, false, 0},
		"the lease is over":   {func(l *Lease) { l.OnResponse(late, l.Report(late), 20, LeaseFor) }, false, 20},
		"the lease was ended": {func(l *Lease) { l.End(now) }, false, 0},
	} {
		var l Lease
		l.OnResponse(0, 0, 110, LeaseFor)
		_, kept, _ := l.Hold(now, 10)
		left, h, ok := l.Hold(now, 30)
		kept.Keep()
		if !ok || left != 70 || l.Report(now) != 100 || !l.HasHolds() {
			t.Fatalf("Hold = %d, %v, and the report is %d; want 70, true and 100", left, ok, l.Report(now))
		}
		c.meanwhile(&l)
		if got := h.PutBack(); got != c.isPutBack || l.Left() != c.left || l.HasHolds() {
			t.Errorf("%s: PutBack = %v, with %d tokens left; want %v and %d, and none on hold", name, got, l.Left(), c.isPutBack, c.left)
		}
	}
}

func TestLeaseReturnFailsAfterReport(t *testing.T) {
	var l Lease
	l.OnResponse(0, 0, 100, LeaseFor)
	_, round, _ := l.Spend(1, 10)
	l.Spend(1, 20)
	if !l.Return(10, round) || l.Report(1) != 80 || l.Return(20, round) || l.Left() != 80 {
		t.Errorf("%d tokens are left, want 80: only the return before the report counts", l.Left())
	}
}
