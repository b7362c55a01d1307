//go:build !race

package cost

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// The measurements are from README.md.
func TestMemoryMatchesMeasurements(t *testing.T) {
	for keys, measured := range map[float64]float64{1e6: 128e6, 1e7: 880e6} {
		if err := Near(fmt.Sprintf("memory with %.0f keys", keys), measured, exampleCluster(3, 0, keys).holderMemory()); err != nil {
			t.Error(err)
		}
	}
}

func TestMemoryBetweenCollections(t *testing.T) {
	testtier.Slow(t)
	const keys = 600_000
	defer debug.SetGCPercent(debug.SetGCPercent(100))
	s, err := store.New(store.Config{Partitions: Ring})
	if err != nil {
		t.Fatal(err)
	}
	for p := range Ring {
		s.Hold(p)
	}
	debug.FreeOSMemory()
	empty := peakMemory()
	for i := range keys {
		r := bucket.Request{Key: fmt.Sprintf("user:%011d", i), Limit: bucket.Limit{Tokens: 1, Per: time.Hour, Burst: 10}, Cost: 1}
		if _, err := s.Take(0, i%Ring, &r); err != nil {
			t.Fatal(err)
		}
	}
	got, want := peakMemory()-empty, exampleCluster(1, 0, keys).holderMemory()-exampleCluster(1, 0, 0).holderMemory()
	runtime.KeepAlive(s)
	t.Logf("%d keys take %.0f bytes, the model says %.0f", keys, got, want)
	if err := Near("memory of the keys", got, want); err != nil {
		t.Error(err)
	}
}

// peakMemory returns the peak resident memory over two GC cycles.
func peakMemory() (peak float64) {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	for last := m.NumGC + 2; m.NumGC < last; runtime.ReadMemStats(&m) {
		garbage := make([]byte, 128<<10) // too large for the stack
		runtime.KeepAlive(garbage)
		peak = max(peak, float64(m.Sys-m.HeapReleased))
	}
	return peak
}
