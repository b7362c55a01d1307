// Package degraded has the rules by which all ports report decisions that no holder made.
package degraded

import (
	"context"
	"time"

	"github.com/noriahq/noria/bucket"
)

// WasSkipped reports whether no bucket was asked for d, because another limit of the same request denied it. Such a decision
// is allowed, and has neither a node nor a level.
func WasSkipped(d *bucket.Decision) bool {
	return d.Allowed && !d.Degraded && d.Node == "" && d.Remaining == 0 && d.ResetAfter == 0
}

// Remaining returns the tokens to report as left after d, the decision on r. It is for protocols that cannot leave the number
// out. A degraded decision does not describe the bucket, so only the tokens that r itself took count as used.
func Remaining(r *bucket.Request, d *bucket.Decision) int64 {
	switch {
	case !d.Degraded:
		return d.Remaining
	case d.Allowed:
		return max(r.Limit.Burst-r.Cost, 0)
	}
	return r.Limit.Burst
}

// Precedes reports whether d explains the answer to a request better than other does. Both are decisions on limits of that
// request. A denial precedes an admission, a ban precedes other denials, and a bucket's decision precedes a degraded one. Of two admissions, the one with fewer
// tokens left comes first.
func Precedes(d, other *bucket.Decision) bool {
	switch {
	case d.Allowed != other.Allowed:
		return other.Allowed
	case d.Undecided != other.Undecided:
		return other.Undecided
	case d.Degraded != other.Degraded:
		return other.Degraded
	case d.Banned != other.Banned:
		return d.Banned
	}
	return d.Allowed && d.Remaining < other.Remaining
}

// DenyForever turns d, the answer to a request that took nothing, into the denial of a cost that exceeds the limit's burst. That
// denial is certain, even if no holder answered.
func DenyForever(d *bucket.Decision) {
	d.Allowed, d.Undecided, d.RetryAfter = false, false, bucket.Never
}

// sideWait is the timeout of WithSideWait.
const sideWait = 500 * time.Millisecond

// WithSideWait returns the context for checks that cannot refuse a request, such as those of shadow limits. They must not make
// the request wait until a silent holder is replaced.
func WithSideWait(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, sideWait)
}
