package rls

import (
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/internal/admit/override"
	"github.com/noriahq/noria/internal/policy/descriptors"
)

// applyOverrides applies the runtime overrides and grants (additions to a quota) to a descriptor
// that matched a rule. v is a snapshot of the ledger, the replicated settings.
func (it *item) applyOverrides(v ledger.View, entries []descriptors.Entry) (isUnlimited bool) {
	r := it.rule
	overrides := override.Of(v, r.ID())
	if overrides.IsEmpty() {
		return r.Unlimited
	}
	configured := r.Bucket
	if configured == (bucket.Limit{}) && !r.Unlimited {
		configured.Window = bucket.DenyAll
	}
	var parts [4]keyparts.Part
	b := override.Bucket{Parts: r.AppendParts(parts[:0], entries), Configured: configured}
	switch amount := overrides.Amount(time.Now().UnixNano(), b); {
	case amount == configured:
		return r.Unlimited
	case amount == bucket.Limit{}:
		it.lifted = true
	case amount.Window == bucket.DenyAll:
		it.bucket, it.limit = bucket.Limit{}, descriptors.Limit{Unit: max(r.Unit, descriptors.Second), Units: r.Units}
	default:
		it.bucket, it.limit = amount, limitOf(amount)
	}
	return it.lifted
}

// limitOf returns l in Envoy's terms. The result has no unit if l is never refilled, or if no unit
// expresses its period.
func limitOf(l bucket.Limit) descriptors.Limit {
	requests, period, _ := l.Supply()
	switch {
	case period == 0:
		return descriptors.Limit{Requests: clampUint32(l.Burst)}
	case l.Window >= bucket.Hour && l.Window <= bucket.Year:
		return descriptors.Limit{Requests: clampUint32(requests), Unit: descriptors.Hour + descriptors.Unit(l.Window-bucket.Hour)}
	case l.Tokens > 0 && time.Second%period == 0:
		requests, period = requests*int64(time.Second/period), time.Second
	}
	for u := descriptors.Year; u > descriptors.NoUnit; u-- {
		if period%u.Length() == 0 {
			return descriptors.Limit{Requests: clampUint32(requests), Unit: u, Units: clampUint32(int64(period / u.Length()))}
		}
	}
	return descriptors.Limit{Requests: clampUint32(requests)}
}
