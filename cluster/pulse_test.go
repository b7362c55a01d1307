package cluster

import (
	"testing"
	"time"
)

// A pulse beats about once a second however often the core ticks, and never leaves a longer gap.
func TestPulse(t *testing.T) {
	for _, rest := range []time.Duration{coreTick, 251 * time.Millisecond, 700 * time.Millisecond, time.Second} {
		var p pulse
		began := time.Unix(1000, 0)
		last, beats := began, 0
		for now := began; now.Sub(began) < time.Minute; now = now.Add(rest) {
			beat := p.next()
			p.onTick(now, rest)
			select {
			case <-beat:
				if gap := now.Sub(last); gap > pulseTime+coreTick {
					t.Fatalf("ticks every %v: no beat for %v", rest, gap)
				}
				last, beats = now, beats+1
			default:
			}
		}
		if beats < 58 || beats > 90 {
			t.Errorf("ticks every %v: %d beats in a minute", rest, beats)
		}
	}
}
