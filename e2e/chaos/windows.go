package chaos

import (
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/e2e/oracle"
)

// The judge treats a quota for a day or longer as a quota that is never refilled. If a run crosses the end of the
// quota's window, the judge allows one more burst there, and takes no refusal for wrong because of the new tokens.

// isLongWindow reports whether l is a quota for a day, a week, a month or a year.
func isLongWindow(l bucket.Limit) bool {
	return l.Window == bucket.Day || l.Window == bucket.Week || l.Window == bucket.Month || l.Window == bucket.Year
}

// isSliding reports whether l is a sliding window.
func (l Limit) isSliding() bool { return l.parsed.Window == bucket.Sliding }

// mayOweAfter reports whether a bucket of l may still lack tokens after it was idle for d.
func (l Limit) mayOweAfter(d time.Duration) bool {
	if l.isSliding() {
		return d < oracle.ReturnsWithin(l.parsed)
	}
	return gained(l.parsed, d) <= l.parsed.Burst
}

// clockSkew is the largest difference between the nodes' wall clock and the clock of a run.
const clockSkew = time.Second

// renewals returns the additional tokens of the windows of l that begin during the run.
func (h *History) renewals(l Limit) (all []oracle.Slack) {
	if !isLongWindow(l.written) {
		return nil
	}
	began := time.Duration(h.Began.UnixNano())
	last := began + h.Took + clockSkew
	endOf, err := oracle.WindowEnds(l.written, began, last)
	if err != nil {
		return nil // Plan.Check has validated the limit
	}
	for end := endOf(began); end <= last; end = endOf(end) {
		all = append(all, oracle.Slack{From: end - began - clockSkew, To: end - began + clockSkew, Tokens: l.parsed.Burst})
	}
	return all
}
