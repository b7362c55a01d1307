package api

import (
	"fmt"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A Denial describes to a caller why a request was denied.
type Denial struct {
	// Main is the index of the first limit that denied. A denial by a bucket comes before one that is degraded.
	Main int

	// Lost reports whether the limit's holder did not answer, and nothing else decided in its place. That is so if the
	// decision is Undecided, or if the limit's rule is to deny in that case. The caller may be within its limit.
	Lost bool

	// Detail gives the reason, for people.
	Detail string

	// After is the time until the request may be allowed: the longest wait of the limits that denied. It is bucket.Never if
	// waiting does not help, and between 1s and 1m if Lost is set.
	After time.Duration
}

// Deny explains the denial of a request. The slice met lists the limits of the request, at least one of which denied it. The
// function rule returns the on_lost rule and the request's cost for met[i]. If a limit's denial is degraded, Deny changes its
// name in met to degraded-NAME.
func Deny(met []Applied, rule func(i int) (onLost bucket.OnLost, cost int64)) Denial {
	d := Denial{Main: mainApplied(met), After: longestRetry(met)}
	a := &met[d.Main]
	limit := a.Limit.String()
	switch onLost, cost := rule(d.Main); {
	case a.Decision.Undecided:
		d.Lost, d.After = true, min(max(d.After, time.Second), time.Minute)
		d.Detail = "the node that holds the limit " + a.Name + " did not answer in time; the request may be within the limit, so try again soon"
	case a.Decision.Degraded && onLost == bucket.Deny && cost <= a.Limit.Burst:
		d.Lost, d.After = true, min(max(d.After, time.Second), time.Minute)
		d.Detail = "the node that holds the limit " + a.Name + " cannot be reached; try again soon"
	case a.Limit.Window == bucket.DenyAll:
		d.Detail = "the limit " + a.Name + " lets nothing through"
	case cost > a.Limit.Burst:
		d.Detail = fmt.Sprintf("the request needs %d, and the limit %s of %s never has more than %d at once", cost, a.Name, limit, a.Limit.Burst)
	case a.Decision.Degraded:
		d.Detail = "the node that holds the limit " + a.Name + " cannot be reached, and this node may not admit the request on its own; try again when Retry-After has passed"
	case a.Decision.RetryAfter == bucket.Never:
		d.Detail = fmt.Sprintf("the limit %s of %s is used up for good: the request needs %d and finds %d left", a.Name, limit, cost, a.Decision.Remaining)
	default:
		d.Detail = fmt.Sprintf("the limit %s of %s is reached: the request needs %d and finds %d left; try again when Retry-After has passed",
			a.Name, limit, cost, a.Decision.Remaining)
	}
	for i := range met {
		if m := &met[i]; !m.Decision.Allowed && m.Decision.Degraded {
			m.Name = "degraded-" + m.Name
		}
	}
	return d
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
