package shed

import (
	"math"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// A latencyMeter measures scheduler latency. It is not safe for concurrent use.
type latencyMeter struct {
	sample [1]metrics.Sample
	before []uint64  // histogram at the last reading
	recent []float64 // exponentially decayed counts
	last   time.Time
}

// halfLife smooths the signal, since some ticks see only fresh goroutines that never waited.
const halfLife = 100 * time.Millisecond

func newLatencyMeter() *latencyMeter {
	w := &latencyMeter{last: time.Now()}
	w.sample[0].Name = "/sched/latencies:seconds"
	w.p90()
	clear(w.recent)
	return w
}

// p90 returns 0 without samples.
func (w *latencyMeter) p90() time.Duration {
	metrics.Read(w.sample[:])
	if w.sample[0].Value.Kind() != metrics.KindFloat64Histogram {
		return 0 // unsupported by this Go version
	}
	h := w.sample[0].Value.Float64Histogram()
	if len(w.before) != len(h.Counts) {
		w.before, w.recent = make([]uint64, len(h.Counts)), make([]float64, len(h.Counts))
	}
	now := time.Now()
	left := math.Exp2(-float64(now.Sub(w.last)) / float64(halfLife))
	w.last = now
	total := 0.0
	for i, n := range h.Counts {
		w.recent[i] = w.recent[i]*left + float64(n-w.before[i])
		w.before[i] = n
		total += w.recent[i]
	}
	if total < 1 {
		return 0
	}
	longer := 0.0
	for i := len(w.recent) - 1; i > 0; i-- {
		longer += w.recent[i]
		if longer > total/10 {
			return histogramSeconds(h.Buckets[i])
		}
	}
	return 0
}

// histogramSeconds handles the first bucket's bound of minus infinity.
func histogramSeconds(s float64) time.Duration {
	if math.IsInf(s, 0) || s < 0 {
		return 0
	}
	return time.Duration(s * float64(time.Second))
}

// A memoryMeter is not safe for concurrent use.
type memoryMeter struct {
	limit  int64 // bytes
	sample [2]metrics.Sample
}

func newMemoryMeter() *memoryMeter {
	m := &memoryMeter{limit: debug.SetMemoryLimit(-1)}
	m.sample[0].Name = "/gc/heap/live:bytes" // only live objects: Go lets garbage grow up to the limit
	m.sample[1].Name = "/memory/classes/heap/stacks:bytes"
	return m
}

// used returns the utilization, or 0 without a limit.
func (m *memoryMeter) used() float64 {
	if m.limit == math.MaxInt64 {
		return 0
	}
	metrics.Read(m.sample[:])
	return float64(m.sample[0].Value.Uint64()+m.sample[1].Value.Uint64()) / float64(m.limit)
}

// maxReleaseHeap skips larger heaps, which are slow to release and have little to spare.
const maxReleaseHeap = 64 << 20

// releaseMemory frees the headroom that Go retains, which is most of a small process's memory.
func releaseMemory() {
	heap := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
	metrics.Read(heap)
	if heap[0].Value.Kind() == metrics.KindUint64 && heap[0].Value.Uint64() <= maxReleaseHeap {
		debug.FreeOSMemory()
	}
}
