package problem

import (
	"context"
	"time"

	"github.com/noriahq/noria/bucket"
)

// This file has the rules by which all ports report decisions that no holder made.

// PerProcess is the OnLost rule noria.PerProcess. Only a noria.Fleet implements it, and its node never sees it.
const PerProcess = bucket.Allow + 1

// WasSkipped reports whether d's bucket was not checked, because another limit denied the request.
func WasSkipped(d *bucket.Decision) bool {
	return d.Allowed && !d.Degraded && d.Node == "" && d.Remaining == 0 && d.ResetAfter == 0
}

// Remaining returns the tokens left, for protocols that cannot omit the number. A degraded decision
// does not describe the bucket, so only r's own cost counts as used.
func Remaining(r *bucket.Request, d *bucket.Decision) int64 {
	switch {
	case !d.Degraded:
		return d.Remaining
	case d.Allowed:
		return max(r.Limit.Burst-r.Cost, 0)
	}
	return r.Limit.Burst
}

// Precedes reports whether d explains a request's outcome better than other. Denials come first,
// then non-degraded decisions, then bans, then admissions with fewer tokens left. Among degraded
// denials, timed-out (Undecided) ones come last.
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

// DenyForever turns a zero-cost decision into the denial of a cost above the burst, which is
// certain even without a holder.
func DenyForever(d *bucket.Decision) {
	d.Allowed, d.Undecided, d.RetryAfter = false, false, bucket.Never
}

const shadowTimeout = 500 * time.Millisecond

// WithShadowTimeout bounds checks that cannot reject a request, so that they do not wait for a failover.
func WithShadowTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithValue(ctx, shadowKey{}, true), shadowTimeout)
}

type shadowKey struct{}

// IsShadow reports whether ctx comes from WithShadowTimeout, so that a denial rejects no request.
func IsShadow(ctx context.Context) bool { return ctx.Value(shadowKey{}) != nil }
