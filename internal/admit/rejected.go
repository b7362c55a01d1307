package admit

import (
	"net/http"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/policy"
)

// A request that is rejected for its credentials or its body has still cost CPU time, so the
// route's address limits count it. Each cause has separate buckets, which keeps a stale API key or
// a broken client from locking out valid requests at its address.

// A rejectionCause is the key suffix of such buckets.
type rejectionCause string

const (
	failedCredentials rejectionCause = "3?401"
	invalidBody       rejectionCause = "3?400"
)

// addAddressLimits adds the limits that count a rejected request to the verdict.
func (q *Request) addAddressLimits(cause rejectionCause) {
	q.matchEarly()
	q.keys = q.matched.Keys(q.keys[:0])
	for i, key := range q.keys {
		if q.countsByAddress(i, cause) {
			q.Verdict.Limits = append(q.Verdict.Limits, q.verdictLimit(i, key+string(cause)))
		}
	}
}

// countsByAddress reports whether a rejected request is charged to the i-th matched limit. Only
// addresses distinguish such senders. A configured deny is skipped, because it would hide that
// credentials help. A blocking override counts, or guesses would be unbounded.
func (q *Request) countsByAddress(i int, cause rejectionCause) bool {
	l, denies := q.matched.Limit(i), q.matched.Bucket(i).Window == bucket.DenyAll
	if cause == failedCredentials && !l.Count.IsZero() && !l.Count.Has(http.StatusUnauthorized) && !denies {
		return false
	}
	return l.Unit == policy.Requests && (!denies || q.matched.IsOverridden(i)) && slices.Contains(l.KeyParts(), "client.ip")
}
