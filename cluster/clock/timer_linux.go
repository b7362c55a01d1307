package clock

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// A kernelTimer is a timerfd. Unlike a runtime timer, it wakes no thread when it is set, nor at
// the time for which it was set before it was stopped.
type kernelTimer struct {
	fd    int
	file  *os.File // owns fd, and registers it with the network poller
	count [8]byte  // buffer of Wait
}

func newKernelTimer() (Timer, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return nil, err
	}
	file := os.NewFile(uintptr(fd), "timerfd")
	// This fails if the poller has rejected the file. Reads would then return instead of blocking.
	if err := file.SetReadDeadline(time.Time{}); err != nil {
		_ = file.Close()
		return nil, err
	}
	return &kernelTimer{fd: fd, file: file}, nil
}

func (t *kernelTimer) Set(delay time.Duration) {
	var spec unix.ItimerSpec // zero stops the timer
	if delay != never {
		spec.Value = unix.NsecToTimespec(int64(max(delay, 1)))
	}
	_ = unix.TimerfdSettime(t.fd, 0, &spec, nil) // fails only for invalid arguments
}

func (t *kernelTimer) Wait() bool {
	_, err := t.file.Read(t.count[:])
	return err == nil
}

func (t *kernelTimer) Close() { _ = t.file.Close() }
