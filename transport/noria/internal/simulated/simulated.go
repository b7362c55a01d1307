// Package simulated detects the clock of a testing/synctest bubble, without linking package testing.
package simulated

import "time"

// Clock reports whether the calling goroutine is in a bubble.
//
// The runtime omits the monotonic reading from time.Now in a bubble. It also does so from the year 2157 on, so Clock then reports
// false. The first is not a documented promise: TestStartRefusesBubble in package noria fails if a release of Go changes it.
func Clock() bool {
	now := time.Now()
	return now == now.Round(0) && now.Year() < 2157 //nolint:staticcheck // only == compares the monotonic readings
}
