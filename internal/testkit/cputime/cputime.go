// Package cputime reads the CPU time of this process, for benchmarks.
package cputime

import "time"

// Used returns the user and system CPU time of this process so far.
func Used() time.Duration { return used() }
