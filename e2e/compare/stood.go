package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"runtime/trace"
	"slices"
	"strings"
	"time"

	exptrace "golang.org/x/exp/trace"
)

// stood is a record of garbage collection pauses, in microseconds, as the runtime reports them. The Left fields have the
// same pauses minus the time in which a lookout found some processor unavailable. A thread on such a processor stops late,
// whatever the process does.
type stood struct {
	Pauses   int     `json:"pauses"`
	P999     float64 `json:"p999_us"`
	Most     float64 `json:"most_us"`
	Over     int     `json:"over_1ms"`
	Left50   float64 `json:"left_p50_us"`
	Left99   float64 `json:"left_p99_us"`
	Left999  float64 `json:"left_p999_us"`
	LeftMost float64 `json:"left_most_us"`
	LeftOver int     `json:"left_over_1ms"`
	Withheld float64 `json:"withheld"` // share of the time in which some processor was not available

	pauses, left []int64
	held, took   time.Duration
}

// during records the pauses of this process while f runs.
func (s *stood) during(ctx context.Context, f func() error) error {
	l, err := watchOut(ctx)
	if err != nil {
		return err
	}
	began := time.Now()
	var traced bytes.Buffer
	if err = trace.Start(&traced); err == nil {
		err = f()
		trace.Stop()
	}
	s.took += time.Since(began)
	late, also := l.stop()
	if err := errors.Join(err, also); err != nil {
		return err
	}
	pauses, err := pausesIn(&traced)
	if err != nil {
		return err
	}
	for _, p := range pauses {
		s.pauses = append(s.pauses, p.To-p.From)
		s.left = append(s.left, p.To-p.From-p.within(late))
	}
	for _, p := range late {
		s.held += time.Duration(p.To - p.From)
	}
	return nil
}

// sum computes the exported fields from the recorded pauses.
func (s *stood) sum() {
	slices.Sort(s.pauses)
	slices.Sort(s.left)
	s.Pauses, s.Withheld = len(s.pauses), s.held.Seconds()/s.took.Seconds()
	s.P999, s.Most, s.Over = micros(quantileOf(s.pauses, 0.999)), micros(quantileOf(s.pauses, 1)), countLonger(s.pauses, time.Millisecond)
	s.Left50, s.Left99, s.Left999 = micros(quantileOf(s.left, 0.5)), micros(quantileOf(s.left, 0.99)), micros(quantileOf(s.left, 0.999))
	s.LeftMost, s.LeftOver = micros(quantileOf(s.left, 1)), countLonger(s.left, time.Millisecond)
}

// quantileOf returns the quantile q of sorted, or 0 if it is empty.
func quantileOf(sorted []int64, q float64) int64 {
	if len(sorted) == 0 {
		return 0
	}
	return sorted[min(int(q*float64(len(sorted))), len(sorted)-1)]
}

// countLonger returns how many of the sorted values exceed the given duration.
func countLonger(sorted []int64, most time.Duration) int {
	at, _ := slices.BinarySearch(sorted, int64(most)+1)
	return len(sorted) - at
}

// pausesIn returns the pauses for garbage collections in the output of runtime/trace.
func pausesIn(traced io.Reader) (pauses []span, err error) {
	r, err := exptrace.NewReader(traced)
	if err != nil {
		return nil, err
	}
	began, ahead := exptrace.Time(-1), int64(0)
	for {
		e, err := r.ReadEvent()
		if errors.Is(err, io.EOF) {
			return pauses, nil
		}
		if err != nil {
			return nil, err
		}
		switch k := e.Kind(); {
		case k == exptrace.EventSync && e.Sync().ClockSnapshot != nil:
			at := e.Sync().ClockSnapshot
			ahead = int64(at.Mono) - int64(at.Trace) // difference from the machine's clock
		case k == exptrace.EventRangeBegin && isPause(e):
			began = e.Time()
		case k == exptrace.EventRangeEnd && isPause(e) && began >= 0:
			pauses = append(pauses, span{int64(began) + ahead, int64(e.Time()) + ahead})
			began = -1
		}
	}
}

// isPause reports whether e belongs to a pause for a garbage collection.
func isPause(e exptrace.Event) bool { return strings.HasPrefix(e.Range().Name, "stop-the-world (GC") }
