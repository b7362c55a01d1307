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
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/internal/admit/override"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/policy/strict"
)

// This file validates changes before they are stored. A selector is the key parts that choose a
// change's callers, such as identity.org=acme. An amount is a limit's value, such as "100/m".

// Maximum sizes of the fields of a Change.
const (
	maxReason   = 500 // bytes
	maxID       = 100 // bytes
	maxValue    = 256 // bytes of a selector name or value, after hashing
	maxSelector = 9   // parts
)

// A step is a validated Change.
type step struct {
	action        Action
	limit         string // its current name
	entry         override.Entry
	before, after string      // for the audit record, as far as known
	warnings      []string    // dropped if the step is a no-op
	keys          []string    // of the buckets to reset
	isDisplaced   bool        // the next step for these callers sets a temporary override, as in an export
	adjustment    *adjustment // nil unless the action is Adjust
	block         *block      // nil unless the action is Block
}

func (s *step) record() ledger.Record {
	return ledger.Record{
		Action: string(s.action), Limit: s.limit, For: callersText(s.entry.Selector), Why: s.entry.Why, Before: s.before, After: s.after,
	}
}

// A planner turns changes into steps. It may query other members, so it runs before the ledger (the
// replicated settings) is locked.
type planner struct {
	service *Service
	rules   []rule
	view    ledger.View
	now     time.Time
	quotas  map[string]bool // the limits for which an earlier change sets a quota
	isBulk  bool            // there are several changes
	resets  int
}

func (s *Service) prepare(ctx context.Context, now time.Time, who string, changes []Change) ([]step, error) {
	if err := s.checkLoaded(); err != nil {
		return nil, err
	}
	if len(changes) == 0 || len(changes) > MaxChanges {
		return nil, fmt.Errorf("%w: %d changes, expected 1 to %d", ErrRequest, len(changes), MaxChanges)
	}
	p := planner{
		service: s, rules: s.rules(), view: s.config.Node.Ledger().View(), now: now, quotas: map[string]bool{}, isBulk: len(changes) > 1,
	}
	steps := make([]step, len(changes))
	for i := range changes {
		c := &changes[i]
		steps[i] = step{action: c.Action, limit: c.Limit, entry: override.Entry{Limit: c.Limit, ID: c.ID, Who: who, Why: c.Why}}
		if err := p.plan(ctx, c, &steps[i]); err != nil {
			return nil, withChangeNumber(err, i, len(changes))
		}
	}
	return steps, nil
}

func badRequestf(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrRequest, fmt.Errorf(format, args...))
}

// checkFields rejects fields that are too long or do not fit c's action.
func (c *Change) checkFields() error {
	adds := c.Action == Set || c.Action == Grant || c.Action == Adjust
	switch {
	case !adds && c.Action != Reset && c.Action != Remove && c.Action != Block:
		return badRequestf("the action is %q, expected set, grant, adjust, block, reset or remove", strict.Clip(string(c.Action)))
	case adds && c.Amount == "":
		return badRequestf("%s requires an amount", c.Action)
	case c.Action == Block && c.Amount != "":
		return badRequestf("block does not accept an amount")
	case !adds && c.Action != Block && (c.Amount != "" || c.Until != ""):
		return badRequestf("%s does not accept an amount or an expiry", c.Action)
	case c.Action == Grant && c.ID == "":
		return badRequestf("a grant requires an id, such as a ticket number, so that a retried grant counts once")
	case c.ID != "" && (c.Action == Set || c.Action == Reset || c.Action == Block):
		return badRequestf("%s does not accept an id: only grants and adjustments have one", c.Action)
	case len(c.ID) > maxID || !utf8.ValidString(c.ID) || strings.ContainsFunc(c.ID, unicode.IsControl):
		return badRequestf("the id is %q, expected one line of at most %d bytes", strict.Clip(c.ID), maxID)
	case len(c.Why) > maxReason || !utf8.ValidString(c.Why):
		return badRequestf("the reason is %d bytes, expected at most %d bytes of valid UTF-8", len(c.Why), maxReason)
	case len(c.Limit) > maxValue:
		return badRequestf("the limit name is %d bytes, expected at most %d", len(c.Limit), maxValue)
	case len(c.For) > maxSelector:
		return badRequestf("the change selects %d key parts, expected at most %d", len(c.For), maxSelector)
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
	if s.entry.Until, err = parseUntil(p.now, c.Until); err != nil {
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
		p.warnUnknownGroups(ctx, c, r, s)
		p.warnSubstitutes(ctx, c, r, s)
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

// selectorOf converts values to key parts of r, sorted by name. Errors wrap ErrRequest.
func selectorOf(r rule, values map[string]string) ([]keyparts.Part, error) {
	if names := r.partNames(); len(values) == 0 && len(names) > 0 {
		return nil, badRequestf("the change selects no callers; specify a key part or a tier, such as %s=VALUE", names[0])
	}
	var all []keyparts.Part
	for _, name := range slices.Sorted(maps.Keys(values)) {
		part, err := selectingPart(r, name, values[name])
		switch {
		case err != nil:
			return nil, badRequestf("%w", err)
		case values[name] == "":
			return nil, badRequestf("%s requires a value", strict.Clip(name))
		case len(part.Name) > maxValue || len(part.Value) > maxValue || !utf8.ValidString(part.Value):
			return nil, badRequestf("%s is %d bytes, expected at most %d bytes of valid UTF-8",
				strict.Clip(name), len(part.Value), maxValue)
		case valueOf(all, part.Name) != "":
			return nil, badRequestf("%s is specified twice", part.Name)
		}
		all = append(all, part)
	}
	slices.SortFunc(all, func(a, b keyparts.Part) int { return strings.Compare(a.Name, b.Name) })
	if err := (selection{r, all}).checkID(); err != nil {
		return nil, badRequestf("%w", err)
	}
	return all, nil
}

// selectingPart is rule.partOf, but also accepts a tier for any limit of the policy.
func selectingPart(r rule, name, value string) (keyparts.Part, error) {
	switch {
	case !isPolicyRule(r) || name != "tier" && name != keyparts.Tier:
		return r.partOf(name, value)
	case slices.Contains(r.partNames(), keyparts.Tier):
		return r.partOf(keyparts.Tier, value)
	}
	return keyparts.Part{Name: keyparts.Tier, Value: value}, nil
}

func callersText(selector []keyparts.Part) string {
	return cmp.Or(keyparts.Join(selector), "all callers")
}

// checkTier rejects a tier selector if tiers share buckets, since a bucket cannot have two limits.
func checkTier(r rule, s *step) error {
	names := r.partNames()
	if valueOf(s.entry.Selector, keyparts.Tier) == "" || slices.Contains(names, keyparts.Tier) || slices.Contains(names, idPart) {
		return nil
	}
	return badRequestf("all tiers share the buckets of %s; select a key part, or set deny or unlimited for the tier", r.name())
}

// lacksPeriod matches a number with at most a currency.
var lacksPeriod = regexp.MustCompile(`(?i)^(?:[\d\s.,_$]|usd|dollars?)+$`)

// parseOverride parses the amount that replaces current. "5000 per day" is a rate, but the console
// shows a quota in the same words, so only a slash turns a quota or window into a rate.
func parseOverride(u policy.Unit, text string, current bucket.Limit) (bucket.Limit, error) {
	amount, err := u.ParseAmount(text)
	if err == nil && amount.Tokens > 0 && current.Tokens == 0 && current.Burst > 0 && !strings.Contains(text, "/") {
		err = fmt.Errorf("it would replace %q by a rate; if that is intended, write %q", current, amount)
	}
	return amount, err
}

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
			err = errors.New(`expected a whole number above 0, such as 2500, which keeps the period, or a limit such as "quota 2500 per month"`)
		}
		return badRequestf("%q is not a valid amount for %s, which counts %s: %w", strict.Clip(c.Amount), r.name(), r.unit(), err)
	}
	if s.entry.Amount.Queue > 0 && !isPolicyRule(r) {
		return badRequestf("%q has a queue, but Envoy cannot queue requests; use an amount without a queue", strict.Clip(c.Amount))
	}
	if err := r.checkAmount(s.entry.Amount); err != nil {
		return badRequestf("%q is not a valid amount for %s: %w", strict.Clip(c.Amount), r.name(), err)
	}
	warnDroppedBan(r, amounts, s)
	if s.entry.Amount.Burst > 0 {
		s.entry.IsMoney = r.unit() == policy.USD
		err = checkTier(r, s)
	}
	p.quotas[c.Limit] = p.quotas[c.Limit] || override.IsQuota(s.entry.Amount)
	s.before, s.after = amountsText(r.unit(), amounts), entryText(&s.entry)
	if i := slices.IndexFunc(amounts, func(a tierAmount) bool { return changesPeriod(a.amount, s.entry.Amount) }); i >= 0 && !p.isBulk {
		s.warnings = append(s.warnings, fmt.Sprintf("spend under %s is kept, but spend under this override may be counted separately; "+
			"use an amount with the same period to count both together", amountText(r.unit(), amounts[i].amount)))
	}
	return err
}

// changesPeriod reports whether from is a fixed-period quota and to admits requests but counts them
// differently.
func changesPeriod(from, to bucket.Limit) bool {
	if !override.IsQuota(from) || from.Window == bucket.Sliding || to.Window == bucket.DenyAll {
		return false
	}
	from.Burst, from.Ban = to.Burst, to.Ban
	return from != to || to.Burst == 0
}

// planRemove allows removing an entry even if the rules have since changed. lookupErr is the error
// from resolving its limit or selector.
func (p *planner) planRemove(c *Change, s *step, lookupErr error) error {
	s.after = "removed"
	literal := s.entry
	literal.Selector = nil
	for _, name := range slices.Sorted(maps.Keys(c.For)) {
		literal.Selector = append(literal.Selector, keyparts.Part{Name: name, Value: c.For[name]})
	}
	for _, key := range []string{literal.Key(), fallbackOf(literal).Key()} {
		if e, ok := p.view.Get(key); ok && (lookupErr != nil || e.InForce(p.now.UnixNano())) {
			s.entry, lookupErr = literal, nil
			break
		}
	}
	return lookupErr
}
