package main

import (
	"errors"
	"math"
	"runtime"
	"runtime/metrics"
	"time"
)

// A gcCost has the costs of garbage collections while a limiter with many keys is in use.
type gcCost struct {
	Cycles int     `json:"cycles"`
	Took   samples `json:"cycle_ms"`      // duration of each collection
	Pauses uint64  `json:"pauses"`        // number of times that the process was stopped
	P50    float64 `json:"pause_p50_us"`  // median duration; the next fields are other quantiles
	P99    float64 `json:"pause_p99_us"`  // 99 %
	P999   float64 `json:"pause_p999_us"` // 99.9 %
	Most   float64 `json:"pause_most_us"`
	NS     float64 `json:"ns"`              // duration of a check in the meantime
	Wrong  int64   `json:"wrong,omitempty"` // checks with a wrong answer
}

// pauseMetric is the runtime's histogram of the pauses for garbage collections.
const pauseMetric = "/sched/pauses/total/gc:seconds"

// collectTime is the longest duration of collect. If collections take long, there are fewer of them.
const collectTime = 10 * time.Second

// A gcLoad is the load on a limiter while garbage is collected.
type gcLoad struct {
	limiter
	keys       keySet
	goroutines int
	rest       time.Duration // pause of each goroutine after every step; the collecting goroutine pauses collectRest times as long
}

// collect runs garbage collections while l is running. The argument is the maximum number of collections.
func (l gcLoad) collect(cycles int) (gcCost, error) {
	w := gcWatch{load: l}
	if err := w.turn(cycles, collectTime); err != nil {
		return gcCost{}, err
	}
	return w.cost(), nil
}

// A gcWatch sums up the costs of garbage collections over several turns of a load.
type gcWatch struct {
	load      gcLoad
	sum       gcCost // without the quantiles
	all       *metrics.Float64Histogram
	perSecond samples // checks a second in each turn
}

// turn runs the given number of garbage collections, but stops early when the given duration has passed.
func (w *gcWatch) turn(cycles int, most time.Duration) error {
	before, err := pauses()
	if err != nil {
		return err
	}
	perSecond, wrong := w.load.during(func() {
		for first, last := time.Now(), w.sum.Cycles+cycles; w.sum.Cycles < last && time.Since(first) < most; w.sum.Cycles++ {
			began := time.Now()
			runtime.GC()
			w.sum.Took = append(w.sum.Took, float64(time.Since(began))/float64(time.Millisecond))
			time.Sleep(collectRest * w.load.rest)
		}
	})
	after, err := pauses()
	if err != nil {
		return err
	}
	if w.all == nil {
		w.all = &metrics.Float64Histogram{Counts: make([]uint64, len(after.Counts)), Buckets: after.Buckets}
	}
	for i := range after.Counts {
		w.all.Counts[i] += after.Counts[i] - before.Counts[i]
	}
	w.perSecond, w.sum.Wrong = append(w.perSecond, perSecond), w.sum.Wrong+wrong
	return nil
}

// collectRest is the pause after each collection, as a multiple of gcLoad.rest.
const collectRest = 50

// cost returns the costs of all turns so far.
func (w *gcWatch) cost() gcCost {
	c, none := w.sum, &metrics.Float64Histogram{Counts: make([]uint64, len(w.all.Counts)), Buckets: w.all.Buckets}
	for q, to := range map[float64]*float64{0.5: &c.P50, 0.99: &c.P99, 0.999: &c.P999, 1: &c.Most} {
		c.Pauses, *to = quantile(none, w.all, q)
		*to *= 1e6
	}
	c.NS = float64(time.Second) / max(w.perSecond.median(), 1)
	return c
}

// during runs the load while f runs. It returns the number of checks a second, and the total number of wrong answers.
func (l gcLoad) during(f func()) (perSecond float64, wrong int64) {
	stop, asked := make(chan struct{}), make(chan tour, l.goroutines)
	for i := range l.goroutines {
		go func() {
			t := tour{ask: l.asker(), keys: l.keys, at: i * l.keys.n / l.goroutines, allowed: true}
			for began := time.Now(); ; t.walk() {
				select {
				case <-stop:
					t.took = time.Since(began)
					asked <- t
					return
				default:
					time.Sleep(l.rest)
				}
			}
		}()
	}
	f()
	close(stop)
	for range l.goroutines {
		t := <-asked
		perSecond += float64(t.checks) / t.took.Seconds()
		wrong += t.wrong
	}
	return perSecond, wrong
}

// pauses returns the runtime's histogram of pauses so far.
func pauses() (*metrics.Float64Histogram, error) {
	sample := []metrics.Sample{{Name: pauseMetric}}
	metrics.Read(sample)
	if sample[0].Value.Kind() != metrics.KindFloat64Histogram {
		return nil, errors.New("the runtime does not know " + pauseMetric)
	}
	h := sample[0].Value.Float64Histogram()
	return &metrics.Float64Histogram{Counts: append([]uint64(nil), h.Counts...), Buckets: h.Buckets}, nil
}

// quantile returns how many values were added between two snapshots of a histogram, and the quantile q of these values. The
// quantile is rounded up to the bound of its bucket.
func quantile(before, after *metrics.Float64Histogram, q float64) (n uint64, value float64) {
	for i := range after.Counts {
		n += after.Counts[i] - before.Counts[i]
	}
	at, seen := uint64(math.Ceil(q*float64(n))), uint64(0)
	for i := range after.Counts {
		if seen += after.Counts[i] - before.Counts[i]; seen >= at && n > 0 {
			value = after.Buckets[i+1]
			if math.IsInf(value, 1) {
				value = after.Buckets[i]
			}
			return n, value
		}
	}
	return n, 0
}
