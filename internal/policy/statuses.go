package policy

import (
	"errors"
	"fmt"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/httpstatus"
	"github.com/noriahq/noria/internal/policy/strict"
)

func statusField(name, usage string, to *httpstatus.Set) field {
	return omitFromHashIf(field{
		name: name, usage: usage,
		schema: valueSpec{kind: "status", integer: true, minimum: httpstatus.Min, maximum: httpstatus.Max}, needsItems: true,
		setList: func(vs []value) []error {
			errs := make([]error, len(vs))
			for i, v := range vs {
				if _, err := httpstatus.Parse(v.text); err != nil {
					errs[i] = httpstatus.ErrInvalid // the decoder quotes the value
				}
			}
			*to, _ = httpstatus.Parse(valueTexts(vs)...) // reported above
			return errs
		},
		canon: func() string { return to.String() },
	}, "")
}

// hasStatus reports whether n is a response status, or a list that contains one.
func hasStatus(n *strict.Node) bool {
	if n.Kind != strict.Scalar {
		return slices.ContainsFunc(n.Items, func(item *strict.Node) bool { return item.Kind == strict.Scalar && hasStatus(item) })
	}
	_, err := httpstatus.Parse(n.Text)
	return err == nil
}

func (l *Limit) checkStatuses() error {
	switch both := l.Count.Intersect(l.Clear); {
	case l.Count.IsZero() && l.Clear.IsZero():
	case l.Unit == Concurrency:
		return errors.New("count and clear require unit: requests, because every response releases its concurrency slot; remove them")
	case l.Unit != Requests:
		return fmt.Errorf("count and clear require unit: requests, because unit %s is charged by measured usage; remove them", l.Unit)
	case l.Count.IsZero():
		return errors.New("has clear without count; list the statuses that count, such as count: [401, 403]")
	case !both.IsZero():
		return fmt.Errorf("count and clear both include %s, but a response can only do one; list each status in only one of them", both)
	case l.Clear.Has(401) || l.Clear.Has(403):
		return errors.New("has 401 or 403 in clear, so a failed login would reset the count; list failures in count, and successes in clear")
	}
	return nil
}

// CheckAmount returns an error if l cannot have the given amount, for example in an override. The
// zero Limit means unlimited.
func (l *Limit) CheckAmount(amount bucket.Limit) error {
	if amount.Burst == 0 { // unlimited or deny
		return nil
	}
	if err := l.Unit.checkKind(amount); err != nil {
		return err
	}
	if amount.Queue > 0 && !l.Count.IsZero() {
		return errors.New("has a queue, but count uses reservations, which cannot be queued; remove queue or count")
	}
	if amount.HasBan() && l.scheduler != nil {
		return errScheduledBan
	}
	if amount.HasBan() && l.Unit != Requests {
		return fmt.Errorf("has a ban, but unit %s is only estimated on admission, so callers within the limit could be banned; put the ban on a request limit", l.Unit)
	}
	return l.Unit.checkQueue(amount)
}

func hasBan(b bucket.Limit) bool { return b.HasBan() }

// lintLogins warns about counts and bans that attackers can evade.
func (p *Policy) lintLogins() (all []string) {
	for _, l := range p.Limits {
		if !l.Clear.IsZero() && !slices.ContainsFunc(l.parts, part.mayNameAccount) {
			all = append(all, fmt.Sprintf("limit %s has clear, but its key %s does not include the account, so attackers can reset the count by logging in to their own; "+
				"add the account, as in key: [lower(trim(body.username)), client.ip], or remove clear", l.Name, l.parts))
		}
		if len(l.parts) == 0 && slices.ContainsFunc(l.amounts(), hasBan) {
			all = append(all, fmt.Sprintf("limit %s has a ban but no key, so one caller can get everyone banned; add a key, such as client.ip",
				l.Name))
		}
		if i := slices.IndexFunc(l.amounts(), outlastsBan); i >= 0 {
			all = append(all, fmt.Sprintf("limit %s: the window of %q outlasts its ban, so a banned key can stay rejected after the ban ends; "+
				"shorten the window or lengthen the ban", l.Name, l.amounts()[i]))
		}
		if l.OnLost == bucket.Allow && !l.Shadow && slices.ContainsFunc(l.amounts(), hasBan) {
			all = append(all, fmt.Sprintf("limit %s has a ban and on_lost: allow, so banned callers get unlimited attempts while their key's holder is unreachable; "+
				"set on_lost: deny", l.Name))
		}
	}
	for _, r := range p.Routes {
		for _, l := range r.Limits {
			if !l.Clear.IsZero() && len(r.Methods) == 0 && !l.Excludes(map[string]any{"method": "GET"}) {
				all = append(all, fmt.Sprintf("limit %s has clear, so loading any page of route %s resets the count; "+
					"restrict the route to the requests that check the password, with path and methods, such as methods: [POST]", l.Name, r.Name))
			}
		}
	}
	return all
}

// outlastsBan reports whether a window or quota can stay spent for longer than its first ban.
func outlastsBan(b bucket.Limit) bool {
	_, _, longest := b.Supply() // 0 for a quota that is never refilled
	return b.HasBan() && b.Refill(1) == 0 && (longest == 0 || longest > b.Ban.Length(0))
}

// mayNameAccount reports whether p can distinguish the accounts that one client tries.
func (p part) mayNameAccount() bool {
	return !slices.Contains([]attribute{clientIP, partConstant, identityTier, effectiveTier, requestHost, requestMethod, routeName}, p.attr)
}
