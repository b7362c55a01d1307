package bucket

import (
	"errors"
	"testing"
	"time"
)

// A request needs both room in the queue and an early enough turn. RetryAfter covers the later of the two.
func TestQueuedRetryAfterIsEarliestAdmission(t *testing.T) {
	l := MustParseLimit("1/s burst 2 queue 3")
	plan, err := NewPlan(l, time.Unix(0, 0))
	if err != nil {
		t.Fatal(err)
	}
	for charged := range int64(10) {
		for maxDelay := time.Duration(0); maxDelay < 10*time.Second; maxDelay += time.Second / 2 {
			takeAfter := func(wait time.Duration) (d Decision) {
				var b Bucket
				b.Charge(0, plan, charged)
				b.TakeRequest(Instant(wait), plan, &Request{Limit: l, Cost: 1, MaxDelay: maxDelay, HasMaxDelay: true}, &d)
				return d
			}
			if d := takeAfter(0); !d.Allowed && (!takeAfter(d.RetryAfter).Allowed || takeAfter(d.RetryAfter-1).Allowed) {
				t.Fatalf("%d charged, MaxDelay %v: RetryAfter %v is not the earliest admission", charged, maxDelay, d.RetryAfter)
			}
		}
	}
}

func TestBlockDurationIsPositiveAndAtMostMaxBan(t *testing.T) {
	r := Request{Key: "k", Limit: MustParseLimit("1/s")}
	for d, want := range map[time.Duration]error{-1: ErrLimit, 0: ErrLimit, 1: nil, MaxBan: nil, MaxBan + 1: ErrLimit} {
		if err := r.CheckBlock(d); !errors.Is(err, want) {
			t.Errorf("CheckBlock(%v) = %v, want %v", d, err, want)
		}
	}
}
