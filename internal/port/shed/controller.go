package shed

import (
	"context"
	"runtime"
	"time"
)

// Control loop parameters.
const (
	tick = 25 * time.Millisecond

	// gracePeriod ignores brief latency spikes, as from garbage collection or other processes.
	gracePeriod = 4 * tick

	// minBatch is the minimum checks admitted per CPU and tick. The batch grows while latency is
	// low, to keep CPUs busy. Otherwise it shrinks, but not below the best recent throughput, since
	// other processes may be the cause. That throughput decays each tick.
	minBatch  = 64.0
	growth    = 1.25
	shrinkage = 0.9
	decay     = 0.995

	// maxTicks caps catching up after Run itself was scheduled late.
	maxTicks = 4.0

	// memoryFull is the utilization above which checks are queued regardless of latency.
	memoryFull = 0.9

	// idleAfter is the time without requests after which Run sleeps.
	idleAfter = time.Second

	// releaseAfter is the idle time before memory is returned to the OS.
	releaseAfter = 30 * time.Second

	// releaseEvery repeats that just ahead of Go's two-minute forced collection, replacing it.
	releaseEvery = 100 * time.Second

	// recoveryLogDelay debounces logging the end of an overload.
	recoveryLogDelay = 5 * time.Second
)

// Run adjusts g to the load until ctx ends, and returns nil. When idle, it periodically returns
// unused memory to the OS.
func (g *Gate) Run(ctx context.Context) error {
	if g == nil {
		<-ctx.Done()
		return nil
	}
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	w := controller{gate: g, last: time.Now()}
	for {
		select {
		case <-ctx.Done():
			g.overloaded.Store(false)
			g.queue.release(g.queue.len(), time.Time{})
			return nil
		case <-g.wake:
			w.last, w.idleFor = time.Now(), 0
			ticker.Reset(tick)
		case <-ticker.C:
			if g.idle.Load() {
				releaseMemory()
				ticker.Reset(releaseEvery)
				continue
			}
			w.adjust(time.Now())
			if w.idleFor >= idleAfter {
				ticker.Reset(releaseAfter)
				g.idle.Store(true)
				if g.calls.Load() > 0 && g.idle.Swap(false) { // a request raced with setting g.idle
					w.idleFor = 0
					ticker.Reset(tick)
				}
			}
		}
	}
}

// A controller decides how many queued requests to admit.
type controller struct {
	gate        *Gate
	last        time.Time
	pressureFor time.Duration
	batch       float64       // checks admitted per tick
	best        float64       // recent peak of completions per tick
	logged      bool          // the overload was logged
	quietFor    time.Duration // since the overload ended
	idleFor     time.Duration // without requests or a logged overload
}

func (w *controller) adjust(now time.Time) {
	g, passed := w.gate, now.Sub(w.last)
	w.last = now
	hasPressure := g.config.Delay > 0 && g.config.Waits() > g.config.Delay || g.config.Memory() > memoryFull
	if hasPressure {
		w.pressureFor += passed
	} else {
		w.pressureFor = 0
	}
	over, ticks, least := g.overloaded.Load(), min(float64(passed)/float64(tick), maxTicks), minBatch*float64(runtime.GOMAXPROCS(0))
	if over {
		w.best = max(w.best*decay, float64(g.done.Swap(0))/max(ticks, 1))
	}
	switch {
	case !over && w.pressureFor >= gracePeriod:
		w.batch, w.best = least, 0
		g.done.Store(0)
		g.overloaded.Store(true)
	case over && hasPressure:
		w.batch = max(least, w.batch*shrinkage, w.best)
	case over:
		w.batch = min(w.batch*growth, float64(g.config.MaxCalls))
	}
	if over {
		g.queue.release(int(w.batch*ticks)+1, now.Add(-maxQueueDelays*g.config.queueDelay()))
		if !hasPressure && g.queue.len() == 0 {
			g.overloaded.Store(false)
		}
	}
	w.logChange(over, passed)
	w.idleFor += passed
	if over || w.logged || g.calls.Load() > 0 {
		w.idleFor = 0
	}
}

func (w *controller) logChange(over bool, passed time.Duration) {
	switch {
	case over:
		w.quietFor = 0
		if !w.logged {
			w.logged = true
			w.gate.config.Log.Warn("overloaded; shedding load")
		}
	case w.logged:
		w.quietFor += passed
		if w.quietFor >= recoveryLogDelay {
			w.logged = false
			w.gate.config.Log.Info("overload ended")
		}
	}
}
