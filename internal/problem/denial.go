package problem

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A Denial describes to a caller why a request was denied.
type Denial struct {
	// Main is the index of the first denying limit. Degraded denials rank last.
	Main int

	// Lost reports that the holder did not respond and either the check timed out (Undecided) or
	// the limit fails closed (on_lost: deny). The caller may be within its limit.
	Lost bool

	// Detail is the human-readable reason. It may include the wait ("Retry in 3s"), so do not group by it.
	Detail string

	// After is the longest wait of the denying limits. It is bucket.Never if waiting does not help,
	// and 1s to 1m if Lost is set.
	After time.Duration
}

// Deny explains why a request was denied. At least one of limits must be a denial. rule returns
// the on_lost rule and cost for limits[i]. Deny renames degraded denials in limits to
// degraded-NAME.
func Deny(limits []Applied, rule func(i int) (onLost bucket.OnLost, cost int64)) Denial {
	d := Denial{Main: mainApplied(limits), After: longestRetry(limits)}
	a := &limits[d.Main]
	kind, name, amount := "Rate limit", cmp.Or(a.Name, "default"), a.Limit.String()
	if a.Limit.Window == bucket.Concurrency {
		kind, amount = "Concurrency limit", strconv.FormatInt(a.Limit.Burst, 10)
	}
	hint := RetryHint(d.After)
	switch onLost, cost := rule(d.Main); {
	case a.Decision.Shed:
		d.Lost = true
		d.Detail = fmt.Sprintf("%s %q could not be checked: the cluster is overloaded. Nothing was charged", kind, name)
	case a.Decision.Undecided: // the check timed out
		d.Lost = true
		d.Detail = fmt.Sprintf("%s %q could not be checked: the node that owns it did not respond in time. The request may be within the limit",
			kind, name)
	case IsUnknown(&a.Decision, &a.Limit, onLost, cost):
		d.Lost = true
		d.Detail = fmt.Sprintf("%s %q could not be checked: the node that owns it is unreachable", kind, name)
	case a.Limit.Window == bucket.DenyAll:
		d.Detail, hint = fmt.Sprintf("%s %q blocks all requests", kind, name), ""
	case cost > a.Limit.Burst:
		d.Detail, hint = fmt.Sprintf("%s %q (%s) can never admit this request: requested %d, maximum %d",
			kind, name, amount, cost, a.Limit.Burst), ""
	case a.Decision.Banned:
		d.Detail = fmt.Sprintf("Temporarily banned by rate limit %q (%s)", name, amount)
	case a.Decision.Degraded && onLost != PerProcess:
		d.Detail = fmt.Sprintf("%s %q is degraded: the node that owns it is unreachable, and this node cannot admit the request on its own",
			kind, name)
	case a.Decision.RetryAfter == bucket.Never:
		d.Detail = fmt.Sprintf("%s %q (%s) exceeded: requested %d, remaining %d. This limit does not refill",
			kind, name, amount, cost, a.Decision.Remaining)
	default:
		d.Detail = fmt.Sprintf("%s %q (%s) exceeded: requested %d, remaining %d", kind, name, amount, cost, a.Decision.Remaining)
	}
	if d.Lost {
		if d.After > time.Minute {
			hint = "" // WriteHeaders reports the full wait and After is capped, so no hint would match both
		}
		d.After = min(max(d.After, time.Second), time.Minute)
	}
	d.Detail += hint
	for i := range limits {
		if m := &limits[i]; !m.Decision.Allowed && m.Decision.Degraded {
			m.Name = "degraded-" + m.Name
		}
	}
	return d
}

// IsUnknown reports whether d rejects a request that no bucket has decided, so that it may be
// within l. HTTP reports that as 503.
func IsUnknown(d *bucket.Decision, l *bucket.Limit, onLost bucket.OnLost, cost int64) bool {
	if d.Allowed || !d.Degraded {
		return false
	}
	hasLocalBucket := onLost == PerProcess || onLost != bucket.Deny && !l.KeepsHistory() && !bucket.IsQuota(l)
	return d.Undecided || !hasLocalBucket && !d.Banned && cost <= l.Burst
}

// Milliseconds returns d in milliseconds, rounded up, or -1 for bucket.Never.
func Milliseconds(d time.Duration) int64 {
	if d == bucket.Never {
		return -1
	}
	ms := int64(d / time.Millisecond)
	if d%time.Millisecond > 0 {
		ms++
	}
	return ms
}
