//go:build unix && !linux

package main

import (
	"time"
)

// processorTimeOf returns 0, because this system does not report the processor time of another process.
func processorTimeOf(int) (time.Duration, error) { return 0, nil }

// An alarm wakes a goroutine.
type alarm struct{}

func newAlarm() (alarm, error) { return alarm{}, nil }

// Close does nothing.
func (alarm) Close() error { return nil }

// sleep returns after d, or at once if d is not positive.
func (alarm) sleep(d time.Duration) error {
	time.Sleep(d)
	return nil
}
