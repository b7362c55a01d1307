package shed

import (
	"runtime/metrics"
	"testing"
)

// A process with a small heap returns its unused memory to the system.
func TestReleaseMemory(t *testing.T) {
	func() {
		garbage := make([]byte, 32<<20)
		for i := range garbage {
			garbage[i] = 1
		}
	}()
	releaseMemory()
	free := []metrics.Sample{{Name: "/memory/classes/heap/free:bytes"}}
	metrics.Read(free)
	if free[0].Value.Uint64() > 8<<20 {
		t.Errorf("the heap keeps %d free bytes, want at most 8 MB", free[0].Value.Uint64())
	}
}

// No request waits for Run, because Run may have ended by the time the first request after an idle period arrives.
func TestNobodyWaitsForRun(t *testing.T) {
	g := NewGate(Config{})
	for range 3 {
		g.rests.Store(true)
		if !g.addCall(0, Check) {
			t.Fatal("a request is refused")
		}
	}
}
