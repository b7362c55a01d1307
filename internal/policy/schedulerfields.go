package policy

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/policy/strict"
)

// This file parses schedulers, which queue requests for a set of limits. The setting "spare" is the
// capacity that low-priority requests must leave unused. On a limit, "learn" follows the provider's
// rate limit headers, and "counts" is how the provider counts a call's tokens.

const (
	maxTierWeight = 1000
	maxSpare      = 90 // percent
)

var errScheduledBan = errors.New("a scheduler's limit cannot have a ban, because its requests wait instead of being rejected; " +
	"remove ban, or use it on one of the route's own limits")

// schedulersField must be read after limits and before routes.
func (a *builder) schedulersField() field {
	return field{
		name: "schedulers", usage: "schedulers by name; each orders the requests that wait for its limits",
		placeholder: "NAME", checkName: checkName,
		entry: func(name value) ([]field, func(position)) {
			s := &Scheduler{Name: name.text}
			a.policy.Schedulers = append(a.policy.Schedulers, s)
			setEntry(&a.schedulers, s.Name, s)
			return a.schedulerFields(s)
		},
	}
}

func (a *builder) schedulerFields(s *Scheduler) ([]field, func(position)) {
	var limits []value
	table := []field{
		{
			name: "limits", usage: "rate, window and concurrency limits that requests wait for; all must have the same key (default: only the upstreams' limits)",
			schema:  nameSchema(),
			setList: func(vs []value) []error { limits = vs; return nil },
			canon:   func() string { return fmt.Sprintf("%q", valueTexts(limits)) },
		},
		listField("tenant", "request attributes that identify a tenant, as in a limit's key (default: first come, first served)",
			valueSpec{kind: "part", maxItems: maxParts}, &s.tenant, "", parsePart),
		{
			name: "tiers", usage: "per-tier weight; default covers all other tiers, which otherwise have weight 1",
			placeholder: "TIER", checkName: checkLabel, schema: integerSchema(1, maxTierWeight), put: s.setWeight,
			canon: func() string { return fmt.Sprintf("%#v", s.weights) },
		},
		scalarField("low", "CEL condition that selects low-priority requests, which are served only while no others wait",
			valueSpec{kind: "condition"}, &s.low, "", a.conditionParser("scheduler", s.Name)),
		scalarField("spare", "percentage of each limit that low-priority requests leave unused",
			valueSpec{kind: "percent"}, &s.Spare, "0%", parseSpare),
	}
	return table, func(at position) {
		for _, name := range limits {
			l, err := a.findLimit(name.text)
			if err == nil {
				err = s.addLimit(l)
			}
			a.reportValue(field{}, name, []string{"schedulers", s.Name, "limits"}, err)
		}
		if len(limits) == 0 {
			a.needLimits = append(a.needLimits, value{s.Name, at})
		}
		if err := s.checkFields(); err != nil {
			a.addErrorf(at, "schedulers.%s: %w", s.Name, err)
		}
	}
}

func (s *Scheduler) setWeight(tier string, v value) error {
	weight, err := strict.Whole(1, maxTierWeight)(v.text)
	setEntry(&s.weights, tier, weight)
	return err
}

// parseSpare parses a percentage, and returns it as a fraction.
func parseSpare(s string) (float64, error) {
	digits, isPercent := strings.CutSuffix(s, "%")
	if percent, err := strconv.ParseFloat(strings.TrimSpace(digits), 64); isPercent && err == nil && percent >= 0 && percent <= maxSpare {
		return percent / 100, nil
	}
	return 0, fmt.Errorf("expected a percentage from 0%% to %d%%, such as 12.5%%", maxSpare)
}

func (s *Scheduler) addLimit(l *Limit) error {
	switch {
	case l.scheduler == s:
		return errors.New("duplicate limit; list it only once")
	case l.scheduler != nil:
		return fmt.Errorf("the limit already belongs to scheduler %s, and two schedulers would compete for it; use one scheduler on all its routes",
			l.scheduler.Name)
	}
	l.scheduler = s
	if err := l.checkSchedulable(); err != nil {
		return err
	}
	parts := slices.DeleteFunc(slices.Clone(l.parts), func(p part) bool { return p.attr == partConstant })
	slices.SortFunc(parts, func(a, b part) int { return strings.Compare(a.String(), b.String()) })
	if len(s.Limits) > 0 && !slices.Equal(parts, s.parts) {
		return fmt.Errorf("the limit has key %s, but limit %s has key %s; a scheduler keeps one queue per key, so use the same key, or move the limit to the route's limits",
			parts, s.Limits[0].Name, s.parts)
	}
	for _, other := range s.Limits {
		if !l.isPerUpstream && l.learnsLike(other) { // see also checkLearning
			return fmt.Errorf("limit %s also learns %s, but the provider reports only one amount; keep learn on the limit with the provider's period",
				other.Name, l.Learn)
		}
	}
	s.Limits, s.parts = append(s.Limits, l), parts
	return nil
}

func (l *Limit) learnsLike(other *Limit) bool {
	return l.Learn != "" && l.Learn == other.Learn && l.when.String() == other.when.String()
}

// amounts returns l's amounts, except unlimited and deny.
func (l *Limit) amounts() []bucket.Limit {
	return slices.DeleteFunc(append(slices.Collect(maps.Values(l.tiers)), l.single), func(b bucket.Limit) bool { return b.Burst == 0 })
}

func (l *Limit) checkSchedulable() error {
	const move = "; move it to the route's limits"
	switch {
	case l.Unit == USD || l.Unit == Bytes:
		return fmt.Errorf("the limit counts %s, expected requests, llm_tokens or concurrency"+move, l.Unit)
	case !l.Count.IsZero():
		return errors.New("the limit has count, but a scheduler charges every request that it admits" + move)
	case l.Shadow:
		return errors.New("a shadow limit never makes a request wait" + move)
	case slices.Contains(l.parts, part{attr: effectiveTier}):
		return errors.New("the limit has a separate bucket per tier; set weights in the scheduler's tiers instead, or add identity.tier to the key for one queue per tier")
	case slices.ContainsFunc(l.amounts(), hasBan):
		return errScheduledBan
	case l.hasQueue():
		return errors.New("the limit has its own queue; remove it, because the scheduler queues the requests")
	case slices.ContainsFunc(l.amounts(), isQuota):
		return errors.New("the limit is a quota, which does not refill in time for a waiting request; use a rate such as 1000/h, or move it to the route's limits")
	}
	return nil
}

func (l *Limit) hasQueue() bool {
	return !l.Shadow && slices.ContainsFunc(l.amounts(), func(b bucket.Limit) bool { return b.Queue > 0 })
}

// isQuota reports whether b refills by the calendar, or never.
func isQuota(b bucket.Limit) bool {
	return b.Tokens == 0 && b.Window != bucket.Fixed && b.Window != bucket.Sliding && b.Window != bucket.Concurrency
}

func (s *Scheduler) checkFields() error {
	switch {
	case len(s.tenant) > maxParts:
		return fmt.Errorf("tenant has %d parts, expected at most %d", len(s.tenant), maxParts)
	case len(s.weights) > 0 && len(s.tenant) == 0:
		return errors.New("has tiers, but weights apply only between tenants; add tenant, such as tenant: identity.id")
	case s.Spare > 0 && s.low == nil:
		return errors.New("has spare, which applies only to low-priority requests; add low, or remove spare")
	}
	return nil
}

func (s *Scheduler) usesAttribute(what attribute) bool {
	return slices.Contains(s.tenant, part{attr: what}) || s.low.usesAttribute(attributeNames()[what])
}

func (a *builder) schedulerField(r *Route) field {
	return omitFromHashIf(scalarField("scheduler", "scheduler that queues the route's requests; its limits also apply",
		nameSchema(), new(string), "",
		func(name string) (string, error) {
			if r.Scheduler = a.schedulers[name]; r.Scheduler != nil {
				return name, nil
			}
			var names []string
			a.misses++
			if a.misses <= maxErrors { // further errors are not reported
				names = slices.Sorted(maps.Keys(a.schedulers))
			}
			return "", fmt.Errorf("not defined in schedulers%s", strict.DidYouMean(name, names, "%s"))
		}), "")
}

func (r *Route) addScheduledLimits() error {
	s := r.Scheduler
	for _, l := range s.Limits {
		if l.isPerUpstream && r.UpstreamsOf(l) == 0 {
			continue
		}
		if err := r.Kind.checkLimit(l); err != nil {
			return fmt.Errorf("limit %s: %w", l.Name, err)
		}
		if !slices.Contains(r.Limits, l) {
			r.Limits = append(r.Limits, l)
		}
	}
	switch queued := slices.IndexFunc(r.Limits, (*Limit).hasQueue); {
	case queued >= 0:
		return fmt.Errorf("limit %s has a queue, but a request waits only in the scheduler; remove queue from the limit",
			r.Limits[queued].Name)
	case r.Kind != MCP && (s.usesAttribute(mcpTool) || s.usesAttribute(mcpMethod)):
		return errors.New("its tenant or low uses mcp.tool or mcp.method, which requires a route of kind mcp")
	case s.low.usesAttribute(bodyVariable) || slices.ContainsFunc(s.tenant, func(p part) bool { return p.attr == partBody }):
		return errors.New("its tenant or low uses a body field, which only limits can read; use a header or the identity")
	case r.Queue.Requests == 0:
		return errors.New("queue.requests is 0, so no request can wait; raise it")
	}
	return r.checkLearning()
}

func (a *builder) checkSchedulers() {
	for _, r := range a.policy.Routes { // also invalid ones, to avoid follow-on errors
		if r.Scheduler != nil {
			a.addUpstreamLimits(r)
		}
	}
	a.checkAccountNames()
	for _, r := range a.routes {
		if r.Scheduler == nil {
			continue
		}
		if err := r.addScheduledLimits(); err != nil {
			a.addErrorf(a.routePos[r], "routes.%s cannot use scheduler %s: %w", r.Name, r.Scheduler.Name, err)
		}
	}
	a.checkSchedulersHaveLimits()
	for _, name := range a.needScheduler {
		if l := a.limits[name.text]; l.scheduler == nil {
			a.addErrorf(name.at,
				"limits.%s has learn or counts, which require a scheduler; list the limit in schedulers.NAME.limits, or in an upstream's limits", l.Name)
		}
	}
}

// checkSchedulersHaveLimits requires something to wait for on every route with a scheduler.
func (a *builder) checkSchedulersHaveLimits() {
	if len(a.errs) > 0 { // they may be why limits are missing
		return
	}
	const text = "schedulers.%s requires limits: list the limits that its requests wait for, there or on the upstreams of %s"
	for _, name := range a.needLimits {
		s := a.schedulers[name.text]
		lacks := func(r *Route) bool { return r.Scheduler == s && !slices.ContainsFunc(r.Limits, r.Schedules) }
		if i := slices.IndexFunc(a.routes, lacks); i >= 0 {
			a.addErrorf(name.at, text, s.Name, "route "+a.routes[i].Name)
		} else if len(s.Limits) == 0 {
			a.addErrorf(name.at, text, s.Name, "a route that uses it")
		}
	}
}

// learnField has no default.
func (l *Limit) learnField() field {
	f := enumField("learn", "provider limit that a scheduler follows, from rate limit headers and 429s",
		&l.Learn, "requests", "tokens", "input-tokens", "output-tokens")
	l.Learn, f.defaultText = "", ""
	return omitFromHashIf(f, "")
}

func (l *Limit) checkProviderFields() error {
	unit := LLMTokens
	if l.Learn == "requests" {
		unit = Requests
	}
	switch {
	case l.Counts != CountsUsed && l.Unit != LLMTokens:
		return fmt.Errorf("counts: %s requires unit: llm_tokens, but the unit is %s", l.Counts, l.Unit)
	case l.Learn != "" && l.Unit != unit:
		return fmt.Errorf("learn: %s requires unit: %s, but the unit is %s", l.Learn, unit, l.Unit)
	}
	return nil
}
