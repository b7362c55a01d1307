package cluster

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyLastingRunQueueDelayWarns(t *testing.T) {
	const ms = time.Millisecond
	type phase struct {
		samples     int
		tick, yield time.Duration
	}
	for _, tt := range []struct {
		name   string
		phases []phase
		want   string // the delay in the warning
	}{
		{"idle", []phase{{30, ms, 0}}, ""},
		{"slightly busy", []phase{{30, 10 * ms, 30 * ms}}, ""},
		{"one long stall", []phase{{30, 0, 0}, {1, time.Minute, time.Minute}}, ""},
		{"slow start", []phase{{5, 0, time.Second}}, ""},
		{"many runnable goroutines", []phase{{6, 5 * ms, 200 * ms}}, "wait 205ms"},
		{"throttled", []phase{{6, 80 * ms, 0}}, "wait 80ms"},
		{"recovered", []phase{{30, 0, time.Second}, {6, 0, 0}}, ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			var p runQueueProbe
			ticks, yields := make(chan struct{}), make(chan time.Duration)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			go func() { _ = p.run(ctx, func() <-chan struct{} { return ticks }, func() { time.Sleep(<-yields) }) }()
			for _, phase := range tt.phases {
				for range phase.samples {
					p.onTick(phase.tick)
					ticks <- struct{}{}
					yields <- phase.yield
					time.Sleep(phase.yield)
					synctest.Wait()
				}
			}
			var s Status
			p.addWarning(&s)
			if got := strings.Join(s.Warnings, ""); (got == "") != (tt.want == "") || !strings.Contains(got, tt.want) {
				t.Errorf("%s: the warning is %q, want %q", tt.name, got, tt.want)
			}
		})
	}
}

// PlantRunQueueDelay makes d the result of all recent samples.
func (n *Node) PlantRunQueueDelay(d time.Duration) {
	for range runQueueSamples {
		n.self.runQueue.add(d)
	}
}
