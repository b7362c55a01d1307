package clock

import (
	"runtime"
	"testing"
	"time"
)

// Both kinds of timer fire once for the last delay that was set, and not after they were stopped.
func TestTimer(t *testing.T) {
	for name, hasRealSockets := range map[string]bool{"runtime": false, "kernel": true} {
		t.Run(name, func(t *testing.T) {
			timer := NewTimer(hasRealSockets)
			if _, isRuntime := timer.(*runtimeTimer); isRuntime == (hasRealSockets && runtime.GOOS == "linux") {
				t.Fatalf("NewTimer(%t) returned a %T", hasRealSockets, timer)
			}
			for _, delay := range []time.Duration{-time.Second, 0, 2 * time.Millisecond} {
				timer.Set(time.Hour)
				began := time.Now()
				timer.Set(delay)
				if fired := timer.Wait(); !fired || time.Since(began) < delay {
					t.Errorf("wait = %t after %v, want true after %v", fired, time.Since(began), delay)
				}
			}
			timer.Set(0)
			time.Sleep(time.Millisecond)
			timer.Set(never)
			time.AfterFunc(5*time.Millisecond, timer.Close)
			if timer.Wait() {
				t.Error("a stopped timer fired")
			}
		})
	}
}
