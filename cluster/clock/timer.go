package clock

import (
	"math"
	"time"
)

// never is the delay that stops a Timer.
const never time.Duration = math.MaxInt64

// A Timer wakes one goroutine. Calls of Set and Close must not overlap, and Set must not follow Close.
type Timer interface {
	Set(delay time.Duration) // replaces the previous delay
	Wait() bool              // blocks until the timer fires; false after Close
	Close()
}

// NewTimer returns a stopped Timer. It prefers the kernel's, but only for real sockets: a simulated
// network has fake time, which the kernel does not know.
func NewTimer(hasRealSockets bool) Timer {
	if hasRealSockets {
		if t, err := newKernelTimer(); err == nil {
			return t
		}
	}
	return &runtimeTimer{timer: time.NewTimer(never), closed: make(chan struct{})}
}

// A runtimeTimer is a timer of the Go runtime.
type runtimeTimer struct {
	timer  *time.Timer
	closed chan struct{}
}

func (t *runtimeTimer) Set(delay time.Duration) {
	if delay == never {
		t.timer.Stop()
		return
	}
	t.timer.Reset(delay)
}

func (t *runtimeTimer) Wait() bool {
	select {
	case <-t.timer.C:
		return true
	case <-t.closed:
		return false
	}
}

func (t *runtimeTimer) Close() {
	t.timer.Stop()
	close(t.closed)
}
