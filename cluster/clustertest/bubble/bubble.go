// Package bubble runs tests in bubbles of [testing/synctest], where time is simulated, and works around a crash of the
// race detector.
//
// This package is part of Noria's own test tooling.
//
// In a bubble, all timers share one context of the race detector. If the timers of several goroutines are due at once, two
// processors may use that context at the same time. The detector does not support that: it ends the program with "ThreadSanitizer:
// CHECK failed", or reads foreign memory (https://go.dev/issue/78156, in Go 1.25 and 1.26). A cluster in a bubble has hundreds of
// timers. So under the race detector a bubble runs on one processor. This hides no race, because the detector finds races from the
// order that locks and channels impose, not from timing.
package bubble

import (
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
)

// alone is a mutex that the running bubble holds, because the number of processors is a setting of the whole program.
var alone sync.Mutex //nolint:gochecknoglobals // as is the number of processors

// Test is [synctest.Test], but uses one processor while f runs if the program was built with the race detector. It
// blocks until f and the goroutines that f started have ended. Under the race detector it first waits until the bubbles of other
// tests have ended. Parallel tests may call it, but not from within a bubble.
func Test(t *testing.T, f func(*testing.T)) {
	t.Helper()
	if race {
		alone.Lock()
		defer alone.Unlock()
		defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	}
	synctest.Test(t, f)
}
