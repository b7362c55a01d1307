package callers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/bucket/policy/strict"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/transport/internal/override"
)

// Maximum sizes of the fields of a Change.
const (
	maxWhy      = 500 // bytes
	maxID       = 100 // bytes
	maxValue    = 256 // bytes of a name or value in a selector, after long values of a policy have become hashes
	maxSelector = 9   // parts
)

// A step is a Change that has been checked against the rules.
type step struct {
	action        Action
	limit         string // its current name
	entry         override.Entry
	before, after string      // for its record, as far as they are known without the entry that it replaces
	warnings      []string    // for the answer, if the step changes something
	keys          []string    // of the buckets to reset
	isDisplaced   bool        // the next step for these callers sets a temporary override, as in an export
	adjustment    *adjustment // nil unless the action is Adjust
	block         *block      // nil unless the action is Block
}

// record returns the audit record of s.
func (s *step) record() ledger.Record {
	return ledger.Record{Action: string(s.action), Limit: s.limit, For: callersText(s.entry.Selector), Why: s.entry.Why, Before: s.before, After: s.after}
}

// A planner turns changes into steps. It may ask other members, so it works before the ledger is locked.
type planner struct {
	service *Service
	rules   []rule
	view    ledger.View
	now     time.Time
	quotas  map[string]bool // the limits for which an earlier change sets a quota
	isBulk  bool            // there are several changes
	resets  int             // the number of resets so far
}

// prepare checks changes, and returns their steps.
func (s *Service) prepare(ctx context.Context, now time.Time, who string, changes []Change) ([]step, error) {
	if err := s.checkLoaded(); err != nil {
		return nil, err
	}
	if len(changes) == 0 || len(changes) > MaxChanges {
		return nil, fmt.Errorf("%w: %d changes, expected 1 to %d", ErrRequest, len(changes), MaxChanges)
	}
	p := planner{service: s, rules: s.rules(), view: s.config.Node.Ledger().View(), now: now, quotas: map[string]bool{}, isBulk: len(changes) > 1}
	steps := make([]step, len(changes))
	for i := range changes {
		c := &changes[i]
		steps[i] = step{action: c.Action, limit: c.Limit, entry: override.Entry{Limit: c.Limit, ID: c.ID, Who: who, Why: c.Why}}
		if err := p.plan(ctx, c, &steps[i]); err != nil {
			return nil, numbered(err, i, len(changes))
		}
	}
	return steps, nil
}

// refuse returns an error that wraps ErrRequest.
func refuse(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrRequest, fmt.Errorf(format, args...))
}

// checkFields returns an error if c has a field that its action does not take, or one that is too long.
func (c *Change) checkFields() error {
	adds := c.Action == Set || c.Action == Grant || c.Action == Adjust
	switch {
	case !adds && c.Action != Reset && c.Action != Remove && c.Action != Block:
		return refuse("the action is %q, expected set, grant, adjust, block, reset or remove", strict.Clip(string(c.Action)))
	case adds && c.Amount == "":
		return refuse("%s requires an amount", c.Action)
	case c.Action == Block && c.Amount != "":
		return refuse("block does not accept an amount")
	case !adds && c.Action != Block && (c.Amount != "" || c.Until != ""):
		return refuse("%s does not accept an amount or an expiry", c.Action)
	case c.Action == Grant && c.ID == "":
		return refuse("a grant requires an id, such as a ticket number, so that a retried grant counts once")
	case c.ID != "" && (c.Action == Set || c.Action == Reset || c.Action == Block):
		return refuse("%s does not accept an id: only grants and adjustments have one", c.Action)
	case len(c.ID) > maxID || !utf8.ValidString(c.ID) || strings.ContainsFunc(c.ID, unicode.IsControl):
		return refuse("the id is %q, expected one line of at most %d bytes", strict.Clip(c.ID), maxID)
	case len(c.Why) > maxWhy || !utf8.ValidString(c.Why):
		return refuse("the reason is %d bytes, expected at most %d bytes of valid UTF-8", len(c.Why), maxWhy)
	case len(c.Limit) > maxValue:
		return refuse("the limit name is %d bytes, expected at most %d", len(c.Limit), maxValue)
	case len(c.For) > maxSelector:
		return refuse("the change selects %d key parts, expected at most %d", len(c.For), maxSelector)
	}
	return nil
}

// plan checks c and completes its step s.
func (p *planner) plan(ctx context.Context, c *Change, s *step) error {
	if err := c.checkFields(); err != nil {
		return err
	}
	r, err := ruleNamed(p.rules, c.Limit)
	if err == nil {
		s.entry.Limit = r.storedName()
		s.entry.Selector, err = selectorOf(r, c.For)
	}
	if c.Action == Remove {
		return p.planRemove(c, s, err)
	}
	if err != nil {
		return err
	}
	if s.entry.Until, err = parseEnd(p.now, c.Until); err != nil {
		return err
	}
	if tier := valueOf(s.entry.Selector, keyparts.Tier); tier != "" {
		if ids := &p.service.config.Rules.Current().Policy.Identities; !ids.NamesTier(tier) {
			s.warnings = append(s.warnings, ids.DoubtTier(tier))
		} else if tier == "default" && !slices.Contains(r.partNames(), keyparts.Tier) {
			s.warnings = append(s.warnings, "this selects only callers in the tier named default, not callers in other tiers")
		}
	}
	if r.isShadow() && (c.Action == Set || c.Action == Block) {
		s.warnings = append(s.warnings, r.name()+" is a shadow limit (dry run), so it rejects nothing")
	}
	if c.Action != Reset {
		p.warnOfStrangers(ctx, c, r, s)
	}
	switch c.Action {
	case Set:
		return p.planSet(ctx, c, r, s)
	case Grant:
		return p.planGrant(ctx, c, r, s)
	case Adjust:
		return p.planAdjust(ctx, c, r, s)
	case Block:
		return p.planBlock(ctx, r, s)
	default:
		return p.planReset(ctx, r, s)
	}
}

// selectorOf returns the parts that the given values select in the keys of r, sorted by name. Errors wrap ErrRequest.
func selectorOf(r rule, values map[string]string) ([]keyparts.Part, error) {
	if names := r.partNames(); len(values) == 0 && len(names) > 0 {
		return nil, refuse("the change selects no callers; specify a key part or a tier, such as %s=VALUE", names[0])
	}
	var all []keyparts.Part
	for _, name := range slices.Sorted(maps.Keys(values)) {
		part, err := selectingPart(r, name, values[name])
		switch {
		case err != nil:
			return nil, refuse("%w", err)
		case values[name] == "":
			return nil, refuse("%s requires a value", strict.Clip(name))
		case len(part.Name) > maxValue || len(part.Value) > maxValue || !utf8.ValidString(part.Value):
			return nil, refuse("%s is %d bytes, expected at most %d bytes of valid UTF-8", strict.Clip(name), len(part.Value), maxValue)
		case valueOf(all, part.Name) != "":
			return nil, refuse("%s is specified twice", part.Name)
		}
		all = append(all, part)
	}
	slices.SortFunc(all, func(a, b keyparts.Part) int { return strings.Compare(a.Name, b.Name) })
	return all, nil
}

// selectingPart is rule.partOf, but also accepts a tier for any limit of the policy.
func selectingPart(r rule, name, value string) (keyparts.Part, error) {
	switch {
	case !isOfPolicy(r) || name != "tier" && name != keyparts.Tier:
		return r.partOf(name, value)
	case slices.Contains(r.partNames(), keyparts.Tier):
		return r.partOf(keyparts.Tier, value)
	}
	return keyparts.Part{Name: keyparts.Tier, Value: value}, nil
}

// callersText describes the callers that selector names.
func callersText(selector []keyparts.Part) string {
	return cmp.Or(keyparts.Join(selector), "all callers")
}

// checkTier returns an error if s selects a tier, and callers of other tiers share the buckets. A bucket cannot have two amounts.
func checkTier(r rule, s *step) error {
	names := r.partNames()
	if valueOf(s.entry.Selector, keyparts.Tier) == "" || slices.Contains(names, keyparts.Tier) || slices.Contains(names, idPart) {
		return nil
	}
	return refuse("all tiers share the buckets of %s; select a key part, or set deny or unlimited for the tier", r.name())
}

// lacksPeriod matches a number with at most a currency.
var lacksPeriod = regexp.MustCompile(`(?i)^(?:[\d\s.,_$]|usd|dollars?)+$`)

// parseOverride parses the amount that replaces current. "5000 per day" is a rate, but the console shows a quota in the same words,
// so only a slash turns a quota or window into a rate.
func parseOverride(u policy.Unit, text string, current bucket.Limit) (bucket.Limit, error) {
	amount, err := u.ParseAmount(text)
	if err == nil && amount.Tokens > 0 && current.Tokens == 0 && current.Burst > 0 && !strings.Contains(text, "/") {
		err = fmt.Errorf("it would replace %q by a rate; if that is intended, write %q", current, amount)
	}
	return amount, err
}

// planSet completes the step of an override.
func (p *planner) planSet(ctx context.Context, c *Change, r rule, s *step) (err error) {
	amounts := p.amounts(ctx, r, s)
	if number, notBare := parseGrant(r.unit(), c.Amount); notBare == nil && r.unit() != policy.Concurrency {
		if s.entry.Amount, err = keepPeriod(r, amounts, number.Burst); err != nil {
			return err
		}
	} else if s.entry.Amount, err = parseOverride(r.unit(), c.Amount, amounts[0].amount); err != nil {
		kind := "quota "
		if amounts[0].amount.Window == bucket.Sliding {
			kind = "sliding "
		}
		if _, withKind := r.unit().ParseAmount(kind + c.Amount); withKind == nil {
			err = fmt.Errorf("did you mean %q?", kind+strings.TrimSpace(c.Amount))
		} else if !strings.ContainsAny(c.Amount, "0123456789") {
			err = errors.New(`expected deny, unlimited, or a limit such as "100/m" or "quota 1000 per day"`)
		} else if lacksPeriod.MatchString(c.Amount) && r.unit() != policy.Concurrency { // the parser's hint for $200 has no period
			err = errors.New(`expected a plain number above 0, such as 2500, which keeps the period, or a limit such as "quota 2500 per month"`)
		}
		return refuse("%q is not a valid amount for %s, which counts %s: %w", strict.Clip(c.Amount), r.name(), r.unit(), err)
	}
	if s.entry.Amount.Queue > 0 && !isOfPolicy(r) {
		return refuse("%q has a queue, but Envoy cannot queue requests; use an amount without a queue", strict.Clip(c.Amount))
	}
	if err := r.checkAmount(s.entry.Amount); err != nil {
		return refuse("%q is not a valid amount for %s: %w", strict.Clip(c.Amount), r.name(), err)
	}
	if s.entry.Amount.KeepsHistory() {
		if _, err := blockerOf(p.service.config.Node); err != nil {
			return err
		}
	}
	warnOfDroppedBan(r, amounts, s)
	if s.entry.Amount.Burst > 0 {
		s.entry.IsMoney = r.unit() == policy.USD
		err = checkTier(r, s)
	}
	p.quotas[c.Limit] = p.quotas[c.Limit] || override.IsQuota(s.entry.Amount)
	s.before, s.after = amountsText(r.unit(), amounts), entryText(&s.entry)
	if i := slices.IndexFunc(amounts, func(a tierAmount) bool { return leavesPeriod(a.amount, s.entry.Amount) }); i >= 0 && !p.isBulk {
		s.warnings = append(s.warnings, fmt.Sprintf("spend under %s is kept, but spend under this override may be counted separately; "+
			"use an amount with the same period to count both together", amountText(r.unit(), amounts[i].amount)))
	}
	return err
}

// leavesPeriod reports whether from is a quota with fixed periods, and the amount that replaces it admits requests and counts them in another way.
func leavesPeriod(from, to bucket.Limit) bool {
	if !override.IsQuota(from) || from.Window == bucket.Sliding || to.Window == bucket.DenyAll {
		return false
	}
	from.Burst, from.Ban = to.Burst, to.Ban
	return from != to || to.Burst == 0
}

// planRemove completes the step of a removal. The argument unknown is the error about its limit or selector. An entry can be
// removed even if the rules have changed since it was made.
func (p *planner) planRemove(c *Change, s *step, unknown error) error {
	s.after = "removed"
	literal := s.entry
	literal.Selector = nil
	for _, name := range slices.Sorted(maps.Keys(c.For)) {
		literal.Selector = append(literal.Selector, keyparts.Part{Name: name, Value: c.For[name]})
	}
	for _, key := range []string{literal.Key(), fallbackOf(literal).Key()} {
		if e, ok := p.view.Get(key); ok && (unknown != nil || e.InForce(p.now.UnixNano())) {
			s.entry, unknown = literal, nil
			break
		}
	}
	return unknown
}
