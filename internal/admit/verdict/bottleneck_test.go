package verdict

import (
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/problem"
)

// In any other queue, the request would take a place that it cannot use, and lose its position at the slowest limit.
func TestRequestQueuesAtLimitWithLongestWait(t *testing.T) {
	for _, waits := range [][]time.Duration{{1, 2, 3}, {1, 3, 2}, {3, 1, 2}, {0, 1, 2}, {2, 0, 1}} {
		q := queuedRequest{verdict: &Verdict{}}
		for _, wait := range waits {
			d := bucket.Decision{Allowed: wait == 0, TooLate: wait > 0, RetryAfter: wait}
			q.verdict.Applied = append(q.verdict.Applied, problem.Applied{Decision: d})
		}
		if got, want := q.bottleneck(), slices.Index(waits, slices.Max(waits)); got != want {
			t.Errorf("waits %v: queued at limit %d, want %d", waits, got, want)
		}
	}
}
