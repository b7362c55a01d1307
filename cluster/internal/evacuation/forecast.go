package evacuation

import (
	"sync"
	"time"
)

// A forecast extrapolates when a handoff will end. The zero value has seen nothing.
type forecast struct {
	mu          sync.Mutex
	hasBaseline bool   // guarded by mu
	first, last sample // the first and the latest progress; guarded by mu
}

// A sample is how many partitions a node had handed off by some time.
type sample struct {
	at    time.Time
	count uint64
}

// endsBy records s, and reports whether the remaining partitions will be handed off by deadline. A
// handoff that has made no progress for maxGap has no forecast.
func (f *forecast) endsBy(s sample, remaining int, deadline time.Time, maxGap time.Duration) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case !f.hasBaseline:
		f.hasBaseline, f.last.count = true, s.count
	case s.count <= f.last.count:
	case f.first.at.IsZero():
		f.first, f.last = s, s
	default:
		f.last = s
	}
	if f.first.at.IsZero() || f.last.count == f.first.count || s.at.Sub(f.last.at) > maxGap {
		return false
	}
	each := f.last.at.Sub(f.first.at) / time.Duration(f.last.count-f.first.count)
	return s.at.Add(each * time.Duration(remaining)).Before(deadline)
}
