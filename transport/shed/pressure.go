package shed

import (
	"context"
	"runtime"
	"time"
)

// Parameters of the control loop during an overload.
const (
	tick = 25 * time.Millisecond

	// The constant patience is how long the waits must stay too high before anything is held back. A garbage
	// collection, or a peak of another process on the machine, is over by then.
	patience = 4 * tick

	// minBatch is the minimum number of checks per processor that are admitted in a tick. While waits are short the
	// batch grows by the factor growth, so that no processor is idle for long. Otherwise it shrinks by the factor
	// shrinkage, but not below the best recent throughput, because the long waits may be caused by other processes. The
	// best throughput decays by the factor decay in each tick.
	minBatch  = 64.0
	growth    = 1.25
	shrinkage = 0.9
	decay     = 0.995

	// maxTicks is the number of ticks that one tick may stand for. The goroutine of Run waits for a processor too, so
	// ticks may be late.
	maxTicks = 4.0

	// memoryFull is a fraction of the available memory. If more is in use, checks are held back even if the waits are
	// short.
	memoryFull = 0.9

	// restAfter is how long no request must be under way before Run goes idle until the next one.
	restAfter = time.Second

	// releaseAfter is how long Run is idle before it returns unused memory to the system.
	releaseAfter = 30 * time.Second

	// releaseEvery is the interval at which an idle Run returns memory after the first time. Go collects the garbage of
	// an idle process every two minutes. Run does so earlier, so that there is still only one collection.
	releaseEvery = 100 * time.Second

	// The constant quiet is how long nothing must be held back before the end of an overload is logged.
	quiet = 5 * time.Second
)

// Run adjusts g to the load until ctx ends. It returns nil. While there are no requests it only returns unused memory to
// the system, after releaseAfter and then every releaseEvery.
func (g *Gate) Run(ctx context.Context) error {
	if g == nil {
		<-ctx.Done()
		return nil
	}
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	w := regulator{gate: g, last: time.Now()}
	for {
		select {
		case <-ctx.Done():
			g.over.Store(false)
			g.held.release(g.held.len(), time.Time{})
			return nil
		case <-g.wake:
			w.last, w.unused = time.Now(), 0
			ticker.Reset(tick)
		case <-ticker.C:
			if g.rests.Load() {
				releaseMemory()
				ticker.Reset(releaseEvery)
				continue
			}
			w.adjust(time.Now())
			if w.unused >= restAfter {
				ticker.Reset(releaseAfter)
				g.rests.Store(true)
				if g.calls.Load() > 0 && g.rests.Swap(false) { // the request began before g.rests was set
					w.unused = 0
					ticker.Reset(tick)
				}
			}
		}
	}
}

// A regulator decides how many of a gate's held requests are admitted.
type regulator struct {
	gate     *Gate
	last     time.Time
	long     time.Duration // how long waits have been too long
	batch    float64       // number of checks that are admitted in a tick
	best     float64       // recent maximum of checks completed in a tick
	logged   bool          // the overload was logged
	quietFor time.Duration // time since a request was last held back
	unused   time.Duration // time since a request was last under way, or an overload was logged
}

// adjust evaluates the signals at the time now and admits held requests.
func (w *regulator) adjust(now time.Time) {
	g, passed := w.gate, now.Sub(w.last)
	w.last = now
	long := g.config.Delay > 0 && g.config.Waits() > g.config.Delay || g.config.Memory() > memoryFull
	if long {
		w.long += passed
	} else {
		w.long = 0
	}
	over, ticks, least := g.over.Load(), min(float64(passed)/float64(tick), maxTicks), minBatch*float64(runtime.GOMAXPROCS(0))
	if over {
		w.best = max(w.best*decay, float64(g.done.Swap(0))/max(ticks, 1))
	}
	switch {
	case !over && w.long >= patience:
		w.batch, w.best = least, 0
		g.done.Store(0)
		g.over.Store(true)
	case over && long:
		w.batch = max(least, w.batch*shrinkage, w.best)
	case over:
		w.batch = min(w.batch*growth, float64(g.config.MaxCalls))
	}
	if over {
		g.held.release(int(w.batch*ticks)+1, now.Add(-holds*g.config.step()))
		if !long && g.held.len() == 0 {
			g.over.Store(false)
		}
	}
	w.logChange(over, passed)
	w.unused += passed
	if over || w.logged || g.calls.Load() > 0 {
		w.unused = 0
	}
}

// logChange logs the beginning and the end of an overload.
func (w *regulator) logChange(over bool, passed time.Duration) {
	switch {
	case over:
		w.quietFor = 0
		if !w.logged {
			w.logged = true
			w.gate.config.Log.Warn("overloaded; shedding load")
		}
	case w.logged:
		w.quietFor += passed
		if w.quietFor >= quiet {
			w.logged = false
			w.gate.config.Log.Info("overload ended")
		}
	}
}
