package callers

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/internal/admit/override"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/policy/strict"
)

// This file lists the overrides, grants (additions to a quota) and audit records in the ledger, the
// cluster's replicated settings. An entry's selector is the key parts that choose its callers, such
// as identity.org=acme.

func (f *Filter) pageSize() (int, error) {
	if f.Most < 0 || f.Most > MaxPage {
		return 0, fmt.Errorf("%w: most is %d, expected 1 to %d", ErrRequest, f.Most, MaxPage)
	}
	return cmp.Or(f.Most, MaxPage), nil
}

func (f *Filter) cursorError() error {
	return fmt.Errorf("%w: after is %q, expected the next field of the previous page", ErrRequest, strict.Clip(f.After))
}

// storedName returns the name under which f.Limit's overrides are stored.
func (f *Filter) storedName(rules []rule) string {
	if r, err := ruleNamed(rules, f.Limit); err == nil {
		return r.storedName()
	}
	return f.Limit
}

// forms returns the stored forms of f.Name: itself, its hash, or an address's network.
func (f *Filter) forms(rules []rule) []string {
	all := []string{f.Name}
	for _, r := range rules {
		for _, name := range append(r.partNames(), idPart, addressPart) {
			if p, err := r.partOf(name, f.Name); err == nil && !slices.Contains(all, p.Value) {
				all = append(all, p.Value)
			}
		}
	}
	return all
}

// Overrides returns a page of active overrides and grants, sorted by limit and selector.
func (s *Service) Overrides(f Filter) (Overrides, error) {
	if err := s.checkLoaded(); err != nil {
		return Overrides{}, err
	}
	size, err := f.pageSize()
	if err != nil {
		return Overrides{}, err
	}
	from, err := base64.RawURLEncoding.DecodeString(f.After)
	if err != nil {
		return Overrides{}, f.cursorError()
	}
	v, now, rules, prefix := s.config.Node.Ledger().View(), time.Now().UnixNano(), s.rules(), override.All
	if f.Limit != "" {
		if _, err := ruleNamed(rules, f.Limit); err != nil && override.Of(v, f.Limit).IsEmpty() {
			return Overrides{}, err
		}
		prefix = override.Prefix(f.storedName(rules))
	}
	page, forms, query := Overrides{Overrides: []Override{}}, f.forms(rules), s.newClusterQuery()
	for stored := range v.From(max(prefix, string(from))) {
		if !strings.HasPrefix(stored.Key, prefix) {
			break
		}
		e, ok := override.Decode(stored)
		if !ok || !stored.InForce(now) || isObsolete(v, now, e) ||
			f.Name != "" && !slices.ContainsFunc(e.Selector, func(p keyparts.Part) bool { return slices.Contains(forms, p.Value) }) {
			continue
		}
		if len(page.Overrides) == size {
			page.Next = base64.RawURLEncoding.EncodeToString([]byte(stored.Key))
			break
		}
		o := overrideOf(s.config.Rules.Current().Policy.CurrentName(e.Limit), &e)
		o.Idle = query.ineffectiveReason(rules, &e)
		page.Overrides = append(page.Overrides, o)
	}
	return page, nil
}

// ineffectiveReason explains why e has no effect, or returns "".
func (v *clusterQuery) ineffectiveReason(rules []rule, e *override.Entry) string {
	i := slices.IndexFunc(rules, func(r rule) bool { return r.storedName() == e.Limit })
	if i < 0 {
		return "this node has no limit of that name"
	}
	for _, p := range e.Selector {
		switch current, err := selectingPart(rules[i], p.Name, p.Value); {
		case err != nil:
			return err.Error()
		case current.Value != p.Value && foldCase(current.Value) == foldCase(p.Value):
			return fmt.Sprintf("keys have %q as %q; remove the entry and add it again", p.Value, current.Value)
		}
	}
	if u := rules[i].unit(); e.Amount.Burst > 0 && e.IsMoney != (u == policy.USD) || !e.IsGrant() && !u.Takes(e.Amount) {
		return fmt.Sprintf("the amount is not valid for the unit %s", u)
	}
	if err := rules[i].checkAmount(e.Amount); err != nil && !e.IsGrant() {
		return "the amount is not valid for the limit: " + err.Error()
	}
	return v.whyIDIsIdle(selection{rules[i], e.Selector})
}

// History returns a page of audit records, including API key changes, newest first.
func (s *Service) History(f Filter) (History, error) {
	if err := s.checkLoaded(); err != nil {
		return History{}, err
	}
	size, err := f.pageSize()
	if err != nil {
		return History{}, err
	}
	// The cursor is a timestamp plus an offset within it, so new records do not shift pages.
	var from, skip int64
	hasBegun := f.After == ""
	if _, err := fmt.Sscanf(f.After, "%d.%d", &from, &skip); err != nil && !hasBegun {
		return History{}, f.cursorError()
	}
	page, forms := History{Changes: []ledger.Record{}}, f.forms(s.rules())
	storedName := f.storedName(s.rules())
	var last, sameTime int64
	for r := range s.config.Node.Ledger().View().History() {
		at := r.At.UnixNano()
		sameTime++
		if at != last {
			last, sameTime = at, 0
		}
		switch hasBegun = hasBegun || at == from && sameTime == skip; {
		case !hasBegun:
		case f.Limit != "" && r.Limit != f.Limit && r.Limit != storedName, f.Name != "" && !hasAnyValue(r.For, forms):
		case len(page.Changes) == size:
			page.Next = fmt.Sprintf("%d.%d", at, sameTime)
			return page, nil
		default:
			page.Changes = append(page.Changes, r)
		}
	}
	return page, nil
}

// hasAnyValue reports whether joined, from keyparts.Join, contains one of values.
func hasAnyValue(joined string, values []string) bool {
	return slices.ContainsFunc(values, func(v string) bool {
		return strings.Contains(joined+" ", "="+v+" ") || strings.Contains(joined+" ", "="+strconv.Quote(v)+" ")
	})
}
