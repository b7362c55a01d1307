package callers

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admit/override"
	"github.com/noriahq/noria/internal/money"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/policy/strict"
)

// A grant adds to some callers' quota, by default until its current period ends. This file
// validates a grant and computes its expiry before it is stored. An amount is a limit's value, such
// as "quota 1000 per day", and a bucket.Plan is its compiled form.

func (p *planner) planGrant(ctx context.Context, c *Change, r rule, s *step) (err error) {
	e := &s.entry
	if e.Amount, err = parseGrant(r.unit(), c.Amount); err != nil {
		return err
	}
	e.IsMoney = r.unit() == policy.USD
	if _, isRepeated := p.view.Get(e.Key()); isRepeated {
		return nil
	}
	if err := checkTier(r, s); err != nil {
		return err
	}
	amounts := p.amounts(ctx, r, s)
	s.before = amountsText(r.unit(), amounts)
	ends := p.periodEnds(amounts)
	switch {
	case c.Until == "" && p.quotas[c.Limit]:
		return badRequestf("an earlier change sets a quota for %s that may have a different period; give the grant an expiry", r.name())
	case len(ends) > 0:
	case c.Until == "" || !p.isBulk && !hasQuota(r): // an import may have grants whose quota is gone
		return badRequestf("a grant adds to a quota, but %s is %s for %s; set an override with a larger amount instead",
			r.name(), s.before, callersText(e.Selector))
	case !p.quotas[c.Limit]:
		s.warnings = append(s.warnings, fmt.Sprintf("the grant %q adds nothing while %s is %s for these callers", e.ID, r.name(), s.before))
	}
	if c.Until == "" {
		if len(ends) > 1 {
			return badRequestf("the quotas of %s have different periods (%s); give the grant an expiry", r.name(), s.before)
		}
		e.Until = ends[0]
	} else if slices.ContainsFunc(ends, func(end time.Time) bool { return !end.IsZero() && (e.Until.IsZero() || e.Until.After(end)) }) {
		s.warnings = append(s.warnings,
			fmt.Sprintf("the grant %q outlasts the current quota period and adds %s to each period until it expires",
				e.ID, numberText(r.unit(), e.Amount.Burst)))
	}
	for i := range amounts {
		if a := &amounts[i].amount; override.IsQuota(*a) {
			a.Burst = min(a.Burst+e.Amount.Burst, bucket.MaxQuota)
		}
	}
	s.after = amountsText(r.unit(), amounts) + ", by " + entryText(e)
	return nil
}

func parseGrant(u policy.Unit, text string) (bucket.Limit, error) {
	parse, want := bucket.ParseLimit, fmt.Sprintf("a whole number of %s from 1 to %d, such as 20000", u, int64(bucket.MaxQuota))
	if u == policy.USD {
		parse, want = money.ParseLimit, fmt.Sprintf("dollars above 0 and up to %s, such as 20 or 0.25", money.Format(bucket.MaxQuota))
	}
	l, err := parse("quota " + text)
	if err != nil || l != (bucket.Limit{Burst: l.Burst}) {
		return bucket.Limit{}, badRequestf("%q is not a valid grant amount, expected %s", strict.Clip(text), want)
	}
	return l, nil
}

// hasQuota reports whether r is a quota for any tier.
func hasQuota(r rule) bool { return hasAmount(r, override.IsQuota) }

// periodEnds returns the distinct ends of the quotas' current periods, with the zero Time for no
// period. A sliding window's period begins now.
func (p *planner) periodEnds(amounts []tierAmount) (ends []time.Time) {
	for _, a := range amounts {
		if !override.IsQuota(a.amount) {
			continue
		}
		plan, err := bucket.NewPlan(a.amount, p.now)
		if err != nil { // this node lacks the time zone
			continue
		}
		var end time.Time
		if a.amount.Window == bucket.Sliding {
			end = p.now.Add(a.amount.Per).UTC()
		} else if after := new(bucket.Bucket).Take(0, plan, 1).ResetAfter; after != bucket.Never {
			end = p.now.Add(after).UTC()
		}
		if !slices.ContainsFunc(ends, end.Equal) {
			ends = append(ends, end)
		}
	}
	return ends
}
