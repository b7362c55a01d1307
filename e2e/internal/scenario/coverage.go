package scenario

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket"
)

// Coverage measures how much the excuses leave unchecked. It maps a description to a share.
type Coverage map[string]struct{ covered, of int }

func (c Coverage) count(what string, isCovered bool) {
	share := c[what]
	share.of++
	if isCovered {
		share.covered++
	}
	c[what] = share
}

// Add counts the checks and the spend of a history. It omits retries, which pile up in outages.
func (c Coverage) Add(h *History) {
	m := newModel(h)
	for _, call := range filter(h.Calls, func(call Call) bool { return !call.IsSettlement && !call.IsRetry }) {
		c.count("checks that may be degraded", m.mayAwaitRefund(nil, &call))
		c.count("checks that may be rejected", m.mayBeRejected(&call))
		c.count("checks that were rejected without a holder", call.isRejectedDegraded())
		for _, e := range m.rejectionExcuses() {
			c.count("checks that may be rejected: "+e.name, e.applies(&call))
		}
	}
	for _, k := range m.keys {
		kind := map[bool]string{true: "sync", false: "async"}[k.Durability == bucket.Sync]
		for _, call := range k.checks {
			c.count("requests that may be overcharged", m.mayCostExtra(k, call, m.mayStayCharged))
			if call.isCharged() && call.cost > 0 {
				call.losses = m.lossesOf(k, call)
				c.count(kind+" charges that may be lost for good", call.mayBeMissing(span{forever, forever}))
			}
		}
	}
}

// String returns a line for each share.
func (c Coverage) String() string {
	var b strings.Builder
	for _, what := range slices.Sorted(maps.Keys(c)) {
		fmt.Fprintf(&b, "%5.1f%% of %d %s\n", 100*float64(c[what].covered)/float64(c[what].of), c[what].of, what)
	}
	return b.String()
}
