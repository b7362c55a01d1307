package callers

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/internal/policy"
)

// An amount is the value of a named limit for a tier or caller, such as "100/m". This file finds
// the amounts that a change would replace.

type tierAmount struct {
	tier   string
	amount bucket.Limit
}

// amounts returns the effective limit for each tier that the callers selected by s may have. It
// warns if their ID is unknown.
func (p *planner) amounts(ctx context.Context, r rule, s *step) []tierAmount {
	selector, tiers := s.entry.Selector, r.tiers()
	tier, ok := p.tierOf(ctx, selector)
	if ok || len(tiers) == 0 {
		tiers = []string{tier}
	}
	if id := valueOf(selector, idPart); !ok && id != "" && !p.isBulk && isPolicyRule(r) {
		s.warnings = append(s.warnings,
			fmt.Sprintf("no valid API key has the ID %q, and no member has seen this caller; check the spelling", id))
	}
	all := make([]tierAmount, len(tiers))
	for i, tier := range tiers {
		all[i].tier = tier
		all[i].amount, _ = describe(p.view, p.now, r, selector, tier)
	}
	return all
}

// tierOf returns the selected callers' tier, if known. Bulk changes do not query other members.
func (p *planner) tierOf(ctx context.Context, selector []keyparts.Part) (tier string, ok bool) {
	tier, id := valueOf(selector, keyparts.Tier), valueOf(selector, idPart)
	if tier != "" || id == "" {
		return tier, tier != ""
	}
	v := p.service.newClusterQuery()
	if c, ok := v.version.Callers.CallerByID(id); ok {
		return c.Tier, true
	}
	if !p.isBulk {
		if seen, _ := v.subjectsWithID(ctx, id); len(seen) > 0 { // after an error the tier is not known
			return seen[0].tier, true
		}
	}
	return "", false
}

func amountsText(u policy.Unit, all []tierAmount) string {
	const maxListed = 4
	switch {
	case !slices.ContainsFunc(all, func(a tierAmount) bool { return a.amount != all[0].amount }):
		return amountText(u, all[0].amount)
	case len(all) > maxListed:
		return "the amount of the tier"
	}
	words := make([]string, len(all))
	for i, a := range all {
		words[i] = a.tier + ": " + amountText(u, a.amount)
	}
	return strings.Join(words, "; ")
}

// keepPeriod returns the amount of n per period of the current amounts. Blocked and unlimited
// callers get the configured period. The error wraps ErrRequest.
func keepPeriod(r rule, current []tierAmount, n int64) (bucket.Limit, error) {
	var found []bucket.Limit
	isAmbiguous := false
	for _, a := range current {
		l := a.amount
		if l.Burst == 0 {
			l, _ = r.amountFor(a.tier)
		}
		if l.Burst == 0 {
			continue
		}
		if l.Tokens > 0 {
			isAmbiguous = isAmbiguous || l.Tokens != l.Burst // n could be the rate or the burst
			l.Tokens = n
		}
		l.Burst = n
		found = append(found, l)
	}
	number := numberText(r.unit(), n)
	if isAmbiguous || len(slices.Compact(found)) != 1 {
		return bucket.Limit{}, badRequestf("%s is ambiguous, because %s is %s for these callers; write the full amount, such as %q or %q",
			number, r.name(), amountsText(r.unit(), current), "quota "+number+" per month", number+"/m")
	}
	if err := found[0].Validate(); err != nil {
		return bucket.Limit{}, badRequestf("%w", err)
	}
	return found[0], nil
}
