package shed

import (
	"runtime"
	"runtime/metrics"
	"testing"
)

func TestReleaseMemory(t *testing.T) {
	useCPUs(t, 1) // each CPU caches up to 512 KB of free pages
	func() {
		garbage := make([]byte, 32<<20)
		for i := range garbage {
			garbage[i] = 1
		}
	}()
	runtime.GC() // garbage, also that of other tests, counts toward maxReleaseHeap
	releaseMemory()
	free := []metrics.Sample{{Name: "/memory/classes/heap/free:bytes"}}
	metrics.Read(free)
	if free[0].Value.Uint64() > 8<<20 {
		t.Errorf("the heap keeps %d free bytes, want at most 8 MB", free[0].Value.Uint64())
	}
}

// Run may have ended before the first request after an idle period.
func TestWakeDoesNotBlock(t *testing.T) {
	g := NewGate(Config{})
	for range 3 {
		g.idle.Store(true)
		if !g.addCall(0, Check) {
			t.Fatal("a request is rejected")
		}
	}
}
