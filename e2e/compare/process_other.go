//go:build unix && !linux

package main

import (
	"time"
)

// cpuTime returns 0: this system does not report other processes' CPU time.
func cpuTime([]int) (time.Duration, error) { return 0, nil }

func withChildren(pids []int) []int { return pids }

// An alarm wakes a goroutine.
type alarm struct{}

func newAlarm() (alarm, error) { return alarm{}, nil }

// Close does nothing.
func (alarm) Close() error { return nil }

func (alarm) sleep(d time.Duration) error {
	time.Sleep(d)
	return nil
}
