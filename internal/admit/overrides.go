package admit

import (
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/internal/admit/override"
	"github.com/noriahq/noria/internal/policy"
)

// A limit's amount is its rate or quota. At run time, an override replaces the amount for some
// keys, and a grant adds tokens to a quota. Both are stored in the ledger, the cluster's replicated
// settings.

// overrides are the overrides and grants of a policy's limits in one view of the ledger. They
// implement policy.Overrides.
type overrides struct {
	view    ledger.View
	byLimit map[*policy.Limit]override.Set // without the empty ones
}

// currentOverrides returns nil if there are none. The result is cached until the ledger changes.
func (v *Version) currentOverrides() policy.Overrides {
	view, o := v.ledger.View(), v.overrides.Load()
	if o == nil || o.view != view {
		o = &overrides{view, map[*policy.Limit]override.Set{}}
		for _, l := range v.Policy.Limits {
			if set := override.Of(view, l.StoredName()); !set.IsEmpty() {
				o.byLimit[l] = set
			}
		}
		v.overrides.Store(o)
	}
	if len(o.byLimit) == 0 {
		return nil
	}
	return o
}

// AmountOf returns the amount that a request of c would find now at key, a key of l, with overrides
// and grants. The zero Limit means unlimited. c is nil for a caller without identity.
func (v *Version) AmountOf(l *policy.Limit, key string, c *policy.Caller) bucket.Limit {
	tier := v.Policy.Identities.AnonymousTier
	if c != nil && (!c.Anonymous || c.Tier != "") {
		tier = c.Tier
	}
	amount, _ := l.AmountFor(tier)
	if o := v.currentOverrides(); o != nil && o.Has(l) {
		return o.Amount(l, key, tier, amount)
	}
	return amount
}

// Has implements policy.Overrides.
func (o *overrides) Has(l *policy.Limit) bool { return !o.byLimit[l].IsEmpty() }

// Amount implements policy.Overrides.
func (o *overrides) Amount(l *policy.Limit, key, tier string, configured bucket.Limit) bucket.Limit {
	parts, _ := l.AppendParts(make([]keyparts.Part, 0, 10), key) // the key is one of l
	_, from := l.AmountFor(tier)
	return o.byLimit[l].Amount(time.Now().UnixNano(), override.Bucket{
		Parts:      append(parts, keyparts.Part{Name: keyparts.Tier, Value: tier}), // a tier in the key comes first
		Configured: configured, IsOfTier: from != "", IsMoney: l.Unit == policy.USD,
		Takes: func(a bucket.Limit) bool { return l.CheckAmount(a) == nil },
	})
}
