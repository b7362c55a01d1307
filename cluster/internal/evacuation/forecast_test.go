package evacuation

import (
	"testing"
	"time"
)

func TestForecastNeedsSteadyProgress(t *testing.T) {
	const earlier, remaining, maxGap = 7000, 1000, 2 * time.Second
	for name, tt := range map[string]struct {
		handedOff []uint64 // after each second
		timeLeft  time.Duration
		want      bool
	}{
		"on pace":      {[]uint64{0, 100, 300, 500}, 6 * time.Second, true},
		"too slow":     {[]uint64{0, 100, 300, 500}, 4 * time.Second, false},
		"a late start": {[]uint64{0, 0, 0, 0, 100, 300}, 6 * time.Second, true},
		"a short gap":  {[]uint64{0, 100, 300, 300}, time.Minute, true},
		"stalled":      {[]uint64{0, 100, 300, 300, 300, 300}, time.Minute, false},
		"one reply":    {[]uint64{0, 500}, time.Minute, false},
		"not begun":    {[]uint64{0, 0, 0}, time.Minute, false},
	} {
		var f forecast
		got := false
		for i, count := range tt.handedOff {
			now := time.Unix(int64(i+1), 0)
			got = f.endsBy(sample{now, earlier + count}, remaining, now.Add(tt.timeLeft), maxGap)
		}
		if got != tt.want {
			t.Errorf("%s: endsBy = %t, want %t", name, got, tt.want)
		}
	}
}
