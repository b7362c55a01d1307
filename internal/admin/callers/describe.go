package callers

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/internal/admit/override"
	"github.com/noriahq/noria/internal/money"
	"github.com/noriahq/noria/internal/policy"
)

// A bucket's effective limit is the configured value (its amount) after runtime changes: an
// override replaces it, and grants add to a quota. Both are in the ledger, the replicated settings.

// unlimited is the amount of a limit that does not apply.
const unlimited = "unlimited"

// describe returns the effective limit of r's bucket with the given parts, and its description
// without usage. An empty tier defaults to the one in parts.
func describe(v ledger.View, now time.Time, r rule, parts []keyparts.Part, tier string) (bucket.Limit, LimitUsage) {
	amount, u := describeWithoutText(v, now, r, parts, tier)
	u.Amount = amountText(r.unit(), amount)
	return amount, u
}

// describeWithoutText is describe, but leaves LimitUsage.Amount empty.
func describeWithoutText(v ledger.View, now time.Time, r rule, parts []keyparts.Part, tier string) (bucket.Limit, LimitUsage) {
	tier = cmp.Or(tier, valueOf(parts, keyparts.Tier))
	configured, from := r.amountFor(tier)
	x := override.Of(v, r.storedName()).Explain(now.UnixNano(), override.Bucket{
		Parts:      append(slices.Clone(parts), keyparts.Part{Name: keyparts.Tier, Value: tier}),
		Configured: configured, IsOfTier: from != "", IsMoney: r.unit() == policy.USD,
		Takes: func(l bucket.Limit) bool { return r.checkAmount(l) == nil },
	})
	u := LimitUsage{
		Limit: r.name(), Unit: r.unit().String(), Shadow: r.isShadow(), Parts: append([]keyparts.Part{}, parts...),
		From: "policy", Size: x.Amount.Burst, BansOff: dropsBan(configured, x.Amount),
	}
	switch {
	case x.Override != nil:
		u.From, u.Override = "override", new(overrideOf(r.name(), x.Override))
	case from != "":
		u.From = "tier " + from
	}
	for i := range x.Grants {
		u.Grants = append(u.Grants, overrideOf(r.name(), &x.Grants[i]))
	}
	return x.Amount, u
}

func valueOf(parts []keyparts.Part, name string) string {
	for _, p := range parts {
		if p.Name == name {
			return p.Value
		}
	}
	return ""
}

func amountText(u policy.Unit, l bucket.Limit) string {
	if l == (bucket.Limit{}) {
		return unlimited
	}
	return u.FormatAmount(l)
}

func numberText(u policy.Unit, n int64) string {
	if u == policy.USD {
		return money.Format(n)
	}
	return strconv.FormatInt(n, 10)
}

// unitOf returns the unit for formatting e, regardless of its limit's current unit.
func unitOf(e *override.Entry) policy.Unit {
	if e.IsMoney {
		return policy.USD
	}
	return policy.Requests
}

func overrideOf(limit string, e *override.Entry) Override {
	o := Override{
		Action: Set, Limit: limit, For: map[string]string{}, Amount: amountText(unitOf(e), e.Amount), ID: e.ID,
		Why: e.Why, Who: e.Who, At: e.At,
	}
	if e.IsGrant() {
		o.Action, o.Amount = Grant, numberText(unitOf(e), e.Amount.Burst)
	}
	for _, p := range e.Selector {
		o.For[p.Name] = p.Value
	}
	if !e.Until.IsZero() {
		o.Until = &e.Until
	}
	return o
}
