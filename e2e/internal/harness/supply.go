package harness

import (
	"cmp"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/chaos/oracle"
)

// Supply returns the whole tokens that an initially full bucket offers in [0, until]: its burst
// plus the refill while it is not full. A limiter that denies n tokens should have admitted more
// than the supply minus n.
//
// Tokens count as taken at the response, which keeps the bucket full for longest. l must satisfy
// oracle.Worst's requirements.
func Supply(l bucket.Limit, admissions []oracle.Admission, until time.Duration) int64 {
	per := int64(1) // a quota has no period
	if l.Tokens > 0 {
		per = max(1, int64(l.Per))
	}
	full := l.Burst * per
	level, supply := full, full
	var now time.Duration
	gain := func(to time.Duration) {
		gained := min(l.Tokens*int64(to-now), full-level)
		level, supply, now = level+gained, supply+gained, to
	}
	for _, a := range slices.SortedFunc(slices.Values(admissions), func(a, b oracle.Admission) int {
		return cmp.Compare(a.Returned, b.Returned)
	}) {
		if a.Returned > until {
			break
		}
		gain(a.Returned)
		level -= a.Cost * per
	}
	gain(max(now, until))
	return supply / per
}
