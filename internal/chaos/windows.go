package chaos

import (
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/chaos/oracle"
)

// The checker models a quota of a day or longer as never refilling. If it resets during a run, one
// more burst is allowed but not required.

func isLongWindow(l bucket.Limit) bool {
	return l.Window == bucket.Day || l.Window == bucket.Week || l.Window == bucket.Month || l.Window == bucket.Year
}

func (l Limit) isSliding() bool { return l.parsed.Window == bucket.Sliding }

// mayLackTokensAfter reports whether a bucket may not be full after idling for d.
func (l Limit) mayLackTokensAfter(d time.Duration) bool {
	if l.isSliding() {
		return d < oracle.ReturnsWithin(l.parsed)
	}
	return refill(l.parsed, d) <= l.parsed.Burst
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
