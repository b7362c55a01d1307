package shed

import (
	"math"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// A waitMeter measures how long goroutines wait for a processor. It is for one goroutine.
type waitMeter struct {
	sample [1]metrics.Sample
	before []uint64  // counts of the histogram at the last reading
	recent []float64 // counts since then; older ones decay
	last   time.Time
}

// fading is the half-life of a wait's weight. The waits are smoothed because they vary too much between ticks: in some
// ticks all goroutines that run were just started by others, and did not wait.
const fading = 100 * time.Millisecond

func newWaits() *waitMeter {
	w := &waitMeter{last: time.Now()}
	w.sample[0].Name = "/sched/latencies:seconds"
	w.now()
	clear(w.recent)
	return w
}

// now returns the 90th percentile of recent waits, or 0 if there were none.
func (w *waitMeter) now() time.Duration {
	metrics.Read(w.sample[:])
	if w.sample[0].Value.Kind() != metrics.KindFloat64Histogram {
		return 0 // another version of Go
	}
	h := w.sample[0].Value.Float64Histogram()
	if len(w.before) != len(h.Counts) {
		w.before, w.recent = make([]uint64, len(h.Counts)), make([]float64, len(h.Counts))
	}
	now := time.Now()
	left := math.Exp2(-float64(now.Sub(w.last)) / float64(fading))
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

// histogramSeconds converts s. The first bucket of the histogram begins at minus infinity.
func histogramSeconds(s float64) time.Duration {
	if math.IsInf(s, 0) || s < 0 {
		return 0
	}
	return time.Duration(s * float64(time.Second))
}

// A memoryMeter measures how much of the available memory is in use. It is for one goroutine.
type memoryMeter struct {
	most   int64 // bytes
	sample [2]metrics.Sample
}

func newMemory() *memoryMeter {
	m := &memoryMeter{most: debug.SetMemoryLimit(-1)}
	m.sample[0].Name = "/gc/heap/live:bytes" // only live objects: Go lets garbage grow up to the limit
	m.sample[1].Name = "/memory/classes/heap/stacks:bytes"
	return m
}

// used returns the part of the memory that is in use, or 0 if there is no limit.
func (m *memoryMeter) used() float64 {
	if m.most == math.MaxInt64 {
		return 0
	}
	metrics.Read(m.sample[:])
	return float64(m.sample[0].Value.Uint64()+m.sample[1].Value.Uint64()) / float64(m.most)
}

// releaseMost is the size of the heap in bytes beyond which releaseMemory does nothing: it would take long, and the heap
// of a node with many keys has little to spare.
const releaseMost = 64 << 20

// releaseMemory returns to the system the memory that the process does not need. Go retains memory up to the heap size
// at which the next collection starts. For a small heap that is most of the memory of the process.
func releaseMemory() {
	heap := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
	metrics.Read(heap)
	if heap[0].Value.Kind() == metrics.KindUint64 && heap[0].Value.Uint64() <= releaseMost {
		debug.FreeOSMemory()
	}
}
