package callers

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/policy/strict"
)

// The bounds of a Usage and its query.
const (
	maxBuckets    = 50 // of one limit that have the same part
	maxRows       = 500
	maxRejections = 20
	maxQuery      = 8 << 10 // bytes of a name; it may be the value of a header
)

// Usage returns a caller's limits, usage and recent rejections. It is read-only. An unknown name
// yields only a note. Errors wrap ErrRequest or cluster.ErrNotReady, or are ctx's.
func (s *Service) Usage(ctx context.Context, q UsageQuery) (Usage, error) {
	if err := s.checkLoaded(); err != nil {
		return Usage{}, err
	}
	all := s.rules()
	scope, err := q.scope(all)
	if err != nil {
		return Usage{}, err
	}
	n := usageSearch{clusterQuery: s.newClusterQuery(), query: q, scope: scope}
	if err := n.findSubjects(ctx); err != nil {
		return Usage{}, err
	}
	h, err := n.search(ctx)
	if err != nil {
		return Usage{}, err
	}
	u := Usage{Name: q.label(), Limits: []LimitUsage{}, Refusals: recentRejections(h.rejections, scope)}
	overrides, err := s.Overrides(Filter{Name: cmp.Or(q.Name, q.For[firstKey(q.For)]), Most: maxBuckets})
	if err != nil {
		return Usage{}, err
	}
	rows, isKnown := n.completeRows(h.rows, u.Refusals, overrides.Overrides)
	if !isKnown {
		if u.Limits, err = n.unknownLimits(ctx); err != nil {
			return Usage{}, err
		}
	}
	if ended := s.inactiveKeys(cmp.Or(q.For[idPart], q.Name)); ended != "" {
		n.notef("this caller has no valid API key, so requests with its keys get 401: %s", ended)
	} else if len(u.Limits) > 0 {
		n.notef("no record of %q is available; it may have used these limits, or the name is misspelled",
			strict.Clip(u.Name))
	} else if !isKnown {
		n.notef("%q is unknown: no API key, bucket, override or rejection matches it, and no member has seen this caller; "+
			"check the spelling, or specify a tier to see a new caller's limits", strict.Clip(u.Name))
	}
	if !isKnown {
		u.Notes = n.notes
		return u, nil
	}
	if len(n.subjects) > 0 {
		first := n.subjects[0]
		u.Tier, u.TierFrom, u.Org = first.tier, first.tierFrom, first.attrs[orgPart]
		u.Orgs = orgsOf(n.subjects)
	} else if q.Tier != "" {
		u.Tier, u.TierFrom = q.Tier, "given"
	}
	if u.Limits, err = n.measure(ctx, n.arrange(rows, h.truncated, all), u.Tier); err != nil {
		return Usage{}, err
	}
	u.Notes = n.notes
	return u, nil
}

// inactiveKeys describes the caller's API keys if none is valid, or returns "".
func (s *Service) inactiveKeys(id string) string {
	if _, isValid := s.config.Rules.Current().Callers.CallerByID(id); id == "" || isValid {
		return ""
	}
	page, _ := s.Keys(KeyFilter{ID: id, Most: 5}) // after an error the page is empty
	words := make([]string, len(page.Keys))
	for i, k := range page.Keys {
		words[i] = k.Name + " is " + k.State
	}
	return strings.Join(words, ", ")
}

func firstKey(m map[string]string) string { return cmp.Or(slices.Sorted(maps.Keys(m))...) }

func (q *UsageQuery) label() string {
	var parts []keyparts.Part
	for _, name := range slices.Sorted(maps.Keys(q.For)) {
		parts = append(parts, keyparts.Part{Name: name, Value: q.For[name]})
	}
	return cmp.Or(q.Name, keyparts.Join(parts))
}

// scope returns a selection of q.For for each matching rule. Errors wrap ErrRequest.
func (q *UsageQuery) scope(rules []rule) ([]selection, error) {
	switch size := len(q.label()) + len(q.Tier); {
	case q.label() == "":
		return nil, fmt.Errorf("%w: no caller specified, expected a name or a key part such as identity.id=ann", ErrRequest)
	case size > maxQuery:
		return nil, fmt.Errorf("%w: the name is %d bytes, expected at most %d", ErrRequest, size, maxQuery)
	case len(rules) == 0:
		return nil, fmt.Errorf("%w: this node has no limits; use a node that has the policy", ErrRequest)
	case q.Limit != "":
		r, err := ruleNamed(rules, q.Limit)
		if err != nil {
			return nil, err
		}
		rules = []rule{r}
	}
	var (
		scope []selection
		first error
	)
	for _, r := range rules {
		s, err := selectionOf(r, q.For)
		first = cmp.Or(first, err)
		if err == nil {
			scope = append(scope, s)
		}
	}
	if len(scope) == 0 {
		return nil, fmt.Errorf("%w: no limit has such a bucket: %w", ErrRequest, first)
	}
	return scope, nil
}

func selectionOf(r rule, values map[string]string) (selection, error) {
	s := selection{rule: r}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		p, err := r.partOf(name, values[name])
		if err != nil {
			return selection{}, err
		}
		s.parts = append(s.parts, p)
	}
	return s, s.checkID()
}

func (s selection) with(p keyparts.Part) selection {
	if !slices.Contains(s.parts, p) {
		s.parts = append([]keyparts.Part{p}, s.parts...)
	}
	return s
}

// hasNoLimit reports whether the gateway, not a policy limit, caused r.
func hasNoLimit(r *telemetry.Refusal) bool { return r.Key == "" || keyparts.IsReserved(r.Key) }

// recentRejections returns the newest rejections that are in scope or have no limit.
func recentRejections(all []telemetry.Refusal, scope []selection) []Refusal {
	slices.SortStableFunc(all, func(a, b telemetry.Refusal) int { return b.At.Compare(a.At) })
	rejections := []Refusal{}
	for _, r := range all {
		if hasNoLimit(&r) && len(rejections) < maxRejections {
			rejections = append(rejections, Refusal{
				At: r.At, Node: string(r.Node), Caller: r.Who.ID, Unit: policy.Requests.String(),
				Parts: []keyparts.Part{}, Count: r.Count, Reason: r.Reason,
			})
			continue
		}
		i := slices.IndexFunc(scope, func(s selection) bool { return s.rule.name() == r.Limit })
		if i < 0 || len(rejections) == maxRejections {
			continue
		}
		unit := scope[i].rule.unit()
		if keyparts.IsMoney(r.Key) != (unit == policy.USD) { // the limit had another unit then
			continue
		}
		if parts, _ := scope[i].rule.split(r.Key); scope[i].has(scope[i].rule, parts) {
			rejections = append(rejections, Refusal{
				At: r.At, Node: string(r.Node), Caller: r.Who.ID, Limit: r.Limit, Unit: unit.String(),
				Parts: append([]keyparts.Part{}, parts...),
				Count: r.Count, Needed: r.Needed, Left: r.Left, Reason: r.Reason,
			})
		}
	}
	return rejections
}

// arrange sorts rows by rule, truncates them to maxRows, and notes omissions.
func (v *clusterQuery) arrange(rows []row, truncated map[string]int, rules []rule) []row {
	order := map[string]int{}
	for i, r := range rules {
		order[r.name()] = i
	}
	slices.SortStableFunc(rows, func(a, b row) int { return cmp.Compare(order[a.rule.name()], order[b.rule.name()]) })
	for _, name := range slices.Sorted(maps.Keys(truncated)) {
		v.notef("%d buckets of %s match, and only the emptiest are shown; add key parts to see others", truncated[name], name)
	}
	if len(rows) > maxRows {
		v.notef("only the first %d of %d buckets are shown; specify a limit to see others", maxRows, len(rows))
	}
	return rows[:min(len(rows), maxRows)]
}

// OwnUsage is self-service Usage for c at the address from, as in policy.Attributes.ClientIP. It
// returns the enforced limits of the caller, its organization and address, and its rejections. It
// reveals nothing about other callers, members or admins. Each call scans the cluster, so
// rate-limit it.
func (s *Service) OwnUsage(ctx context.Context, c *policy.Caller, from netip.Addr) (Usage, error) {
	if err := s.checkLoaded(); err != nil {
		return Usage{}, err
	}
	v, rules, me := s.newClusterQuery(), s.rules(), newSubject(c, "given")
	if from.IsValid() {
		me.attrs[addressPart] = from.String()
	}
	var scope, ifUsed []selection
	var own [][]selection
	for _, r := range rules {
		if !isPolicyRule(r) || r.isShadow() || r.excludes(me.known) {
			continue
		}
		v.addSubject(me, r)
		scope = append(scope, selection{rule: r})
		switch alternatives := me.selections(r); {
		case len(alternatives) == 0: // the key depends on the request, but has the ID if that lacked a part
			if id, ok := me.substitute(r); ok && isID(id) {
				ifUsed = append(ifUsed, selection{r, []keyparts.Part{id}})
			}
		case !slices.ContainsFunc(alternatives, selection.isShared):
			own = append(own, alternatives)
		}
	}
	h, err := v.scan(ctx, append(slices.Concat(own...), ifUsed...), cluster.Lookup{MaxKeys: maxBuckets, RefusedTo: []telemetry.Who{me.who}})
	if err != nil {
		return Usage{}, err
	}
	for _, alternatives := range own {
		h.rows = withUnused(h.rows, alternatives...)
	}
	u := Usage{Name: c.ID, Tier: c.Tier, Org: c.Org, Refusals: recentRejections(h.rejections, scope)}
	if u.Limits, err = v.measure(ctx, v.arrange(h.rows, h.truncated, rules), c.Tier); err != nil {
		return Usage{}, err
	}
	for i := range u.Limits {
		u.Limits[i].Override, u.Limits[i].Grants = nil, nil
	}
	for i := range u.Refusals {
		u.Refusals[i].Node = ""
	}
	if len(v.notes) > 0 {
		u.Notes = []string{"the response may be missing buckets or rejections"}
	}
	return u, nil
}
