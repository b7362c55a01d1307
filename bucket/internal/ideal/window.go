package ideal

import "time"

// A Window is a bucket that resets when a window ends. It stores the tokens taken in the last active window.
type Window struct {
	Burst  int64
	Bounds func(time.Time) (start, end time.Time) // returns the window around a wall time

	Start, End time.Time
	Taken      int64
}

// A Decision mirrors bucket.Decision.
type Decision struct {
	Allowed                bool
	Remaining              int64
	RetryAfter, ResetAfter time.Duration
}

// Take takes cost tokens at the given wall time, if available.
func (w *Window) Take(wall time.Time, cost int64) Decision {
	start, end := w.Bounds(wall)
	taken := int64(0)
	if w.Taken > 0 && !w.Start.Before(start) {
		start, end, taken = w.Start, w.End, w.Taken
	}
	a := Decision{Allowed: cost == 0 || taken+cost <= w.Burst}
	if !a.Allowed {
		a.RetryAfter = end.Sub(wall)
	} else if cost > 0 {
		taken += cost
		w.Start, w.End, w.Taken = start, end, taken
	}
	a.Remaining = max(0, w.Burst-taken)
	if taken > 0 {
		a.ResetAfter = end.Sub(wall)
	}
	return a
}
