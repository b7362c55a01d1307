package ideal

import "time"

// A Window is a bucket that is refilled at once when a window ends. It stores the tokens that were taken in the last
// window that had requests.
type Window struct {
	Burst int64
	Opens func(time.Time) (start, end time.Time) // returns the window around a wall time

	Start, End time.Time
	Taken      int64
}

// An Answer has the values of a Decision in package limit.
type Answer struct {
	Allowed                bool
	Remaining              int64
	RetryAfter, ResetAfter time.Duration
}

// Take decides on a request for cost tokens at the given wall time. If it allows the request, it takes the tokens.
func (w *Window) Take(wall time.Time, cost int64) Answer {
	start, end := w.Opens(wall)
	taken := int64(0)
	if w.Taken > 0 && !w.Start.Before(start) {
		start, end, taken = w.Start, w.End, w.Taken
	}
	a := Answer{Allowed: cost == 0 || taken+cost <= w.Burst}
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
