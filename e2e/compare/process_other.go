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

// sleepUntil returns at t, or at once if t has passed.
func (alarm) sleepUntil(t time.Time) error {
	time.Sleep(time.Until(t))
	return nil
}
