package loadgen

import (
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/clock"
)

// The schedule is exact, even if the rate does not divide a second, and after a long time.
func TestSchedule(t *testing.T) {
	const maxRate = 10_000_000
	for _, c := range []struct {
		ticket int64
		rate   int
		want   time.Duration
	}{
		{0, 3, 0},
		{1, 3, 333_333_333},
		{3, 3, time.Second},
		{maxRate * 86400, maxRate, 24 * time.Hour},
		{maxRate - 1, maxRate, time.Second - 100},
	} {
		if got := Even(c.rate)(c.ticket); got != c.want {
			t.Errorf("schedule(%d, %d) is %v, want %v", c.ticket, c.rate, got, c.want)
		}
	}
}

// A tally counts many kinds of errors separately, up to a limit. Merging keeps the limit, and JSON keeps the results.
func TestErrorKinds(t *testing.T) {
	all := Tally{Latency: NewHistogram(1, time.Second, 2)}
	for worker := range 2 {
		own := Tally{Latency: NewHistogram(1, time.Second, 2)}
		for i := range 50 {
			own.Count(Outcome{Err: "e" + strconv.Itoa(50*worker+i)})
			own.Latency.Record(time.Hour)
		}
		if len(own.Errors) != maxKinds+1 {
			t.Errorf("%d kinds, want %d", len(own.Errors), maxKinds+1)
		}
		var sent Tally
		text, err := json.Marshal(&own)
		if err = errors.Join(err, json.Unmarshal(text, &sent)); err != nil {
			t.Fatal(err)
		}
		all.Merge(&sent)
	}
	sum := int64(0)
	for _, n := range all.Errors {
		sum += n
	}
	if len(all.Errors) > maxKinds+1 || len(all.Errors) < maxKinds || sum != 100 || all.Failure != "e0" || all.Latency.TotalCount() != 100 {
		t.Errorf("%d kinds of %d errors, the first %q, and %d latencies; want %d and other, of 100, e0, and 100",
			len(all.Errors), sum, all.Failure, all.Latency.TotalCount(), maxKinds)
	}
}

// A late pacer still yields every request, with its original due time.
func TestStride(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := Pacer{Began: time.Now(), For: time.Second, Schedule: Even(10), First: 1, Stride: 3}
		var dues, starts []int64
		for p.Next(t.Context()) {
			dues, starts = append(dues, p.Due.Sub(p.Began).Milliseconds()), append(starts, time.Since(p.Began).Milliseconds())
			clock.Pause(t.Context(), 500*time.Millisecond)
		}
		if !slices.Equal(dues, []int64{100, 400, 700}) || !slices.Equal(starts, []int64{100, 600, 1100}) {
			t.Errorf("requests were due at %v ms and began at %v", dues, starts)
		}
	})
}

// After Lap, the next request of a closed loop begins where the last one ended. Without Lap it begins in Next.
func TestLap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := Pacer{Began: time.Now(), For: time.Hour, Requests: 4}
		var took []time.Duration
		for p.Next(t.Context()) {
			clock.Pause(t.Context(), 1)
			if p.Number != 1 {
				took = append(took, p.Lap())
			}
			clock.Pause(t.Context(), 10)
		}
		if want := []time.Duration{1, 1, 11}; !slices.Equal(took, want) {
			t.Errorf("laps are %v, want %v", took, want)
		}
	})
}
