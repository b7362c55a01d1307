package callers

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/internal/policy"
)

// A usageSearch runs one UsageQuery. It searches for the name in every key part. The parts where it
// occurs (its roles) decide which unused limits are shown.
//
// A namesake is a token or header caller that shares its ID with an API key's owner.
type usageSearch struct {
	*clusterQuery
	query UsageQuery
	scope []selection // one per matching rule

	subjects []*subject // the callers with that ID
	isGuess  bool       // the ID is known only from the query
}

func (n *usageSearch) findSubjects(ctx context.Context) (err error) {
	q := &n.query
	id, isNamesake := cmp.Or(q.For[idPart], q.For[namesakePart], q.Name), q.For[namesakePart] != ""
	if id == "" {
		return nil
	}
	if n.subjects, err = n.subjectsWithID(ctx, id); err != nil {
		return err
	}
	if isNamesake || q.For[idPart] != "" {
		n.subjects = slices.DeleteFunc(n.subjects, func(s *subject) bool { return s.who.Namesake != isNamesake })
	}
	if n.isGuess = len(n.subjects) == 0; n.isGuess {
		n.subjects = []*subject{newSubject(&policy.Caller{ID: id, Namesake: isNamesake}, "")}
	}
	for _, s := range slices.Backward(n.subjects) { // the first subject's tier counts
		if q.Tier != "" {
			s.tier, s.tierFrom = q.Tier, "given"
		}
		for _, in := range n.scope {
			n.addSubject(s, in.rule)
		}
	}
	return nil
}

// named narrows s by each part that could hold the query's name.
func (n *usageSearch) named(s selection) []selection {
	if n.query.Name == "" {
		return []selection{s}
	}
	var all []selection
	for _, p := range partsWithValue(s.rule, n.query.Name) {
		all = append(all, s.with(p))
	}
	return all
}

// applying returns the buckets of r that each subject is charged to, or nil if the query specifies parts.
func (n *usageSearch) applying(r rule) [][]selection {
	var all [][]selection
	if len(n.query.For) == 0 {
		isSelective := n.query.Tier == "" && slices.ContainsFunc(n.subjects, func(s *subject) bool { return !r.excludes(s.known) })
		for _, s := range n.subjects {
			if !isSelective || !r.excludes(s.known) { // completeRows handles a rule that excludes all subjects
				all = append(all, s.selections(r))
			}
		}
	}
	return all
}

// search returns candidate buckets and rejections.
func (n *usageSearch) search(ctx context.Context) (scanResult, error) {
	var named, applying []selection
	for _, s := range n.scope {
		named, applying = append(named, n.named(s)...), append(applying, slices.Concat(n.applying(s.rule)...)...)
	}
	l := cluster.Lookup{MaxKeys: maxBuckets}
	l.RefusedAt, _ = patternsOf(named)
	for _, s := range n.subjects {
		l.RefusedTo = append(l.RefusedTo, s.who)
	}
	l.RefusedTo = slices.Compact(l.RefusedTo)
	if a, ok := n.address(); ok {
		l.RefusedTo = append(l.RefusedTo, telemetry.Who{Address: a})
	}
	h, err := n.scan(ctx, append(named, applying...), l)
	h.rejections = slices.DeleteFunc(h.rejections, func(r telemetry.Refusal) bool {
		if hasNoLimit(&r) && n.query.Limit != "" {
			return true
		}
		return !slices.Contains(l.RefusedTo, r.Who) && !slices.ContainsFunc(named, func(s selection) bool {
			parts, ok := s.rule.split(r.Key)
			return ok && s.has(s.rule, parts)
		})
	})
	return h, err
}

// address parses the query's name as a masked client address.
func (n *usageSearch) address() (_ netip.Addr, ok bool) {
	a, err := netip.ParseAddr(n.query.Name)
	if a = a.Unmap().WithZone(""); a.Is6() {
		a = netip.PrefixFrom(a, cmp.Or(n.version.Policy.IPv6Bits, 64)).Masked().Addr()
	}
	return a, err == nil
}

// completeRows adds rows for limits that apply but are unused. If a limit's condition excludes the
// caller and the query does not name it, only the caller's own buckets and overrides are kept.
// isKnown is false without evidence that the caller exists.
func (n *usageSearch) completeRows(rows []row, rejections []Refusal, overrides []Override) (_ []row, isKnown bool) {
	overridden := n.overridden(overrides)
	evidence := slices.Clone(overridden)
	for _, r := range rows {
		evidence = append(evidence, r.selection)
	}
	for _, r := range rejections {
		if i := slices.IndexFunc(n.scope, func(s selection) bool { return s.rule.name() == r.Limit }); i >= 0 {
			evidence = append(evidence, selection{n.scope[i].rule, r.Parts})
		}
	}
	roles := n.rolesIn(evidence)
	n.addKeysOrg(roles)
	if !n.resolveSubjects(roles, rejections) && len(roles) == 0 {
		return nil, false
	}
	excluded := n.excludedRules(roles)
	isLeftOut := func(r rule) bool { return excluded[r.name()] && n.query.Limit == "" }
	rows = slices.DeleteFunc(rows, func(r row) bool { return isLeftOut(r.rule) && !n.matchesQuery(r) })
	for _, in := range n.scope {
		if isLeftOut(in.rule) {
			continue
		}
		for _, alternatives := range n.applying(in.rule) {
			rows = withUnused(rows, alternatives...)
		}
		for _, s := range n.named(in) {
			if roles[n.roleOf(s)] && (len(n.query.For) > 0 || !isID(s.parts[0])) && s.idCaveat(n.subjects) == "" {
				rows = withUnused(rows, s)
			}
		}
	}
	for _, s := range overridden {
		rows = withUnused(rows, s)
	}
	n.noteExcluded(rows, excluded)
	n.noteGaps(rows, excluded)
	return rows, true
}

// addKeysOrg adds the role of an organization known only from API keys, because its spend is zero or lost.
func (n *usageSearch) addKeysOrg(roles map[string]bool) {
	org, role := n.query.Name, orgPart
	if org == "" {
		org, role = n.query.For[orgPart], ""
	}
	if org == "" || len(roles) > 0 || len(n.subjects) > 0 && !n.isGuess {
		return
	}
	if _, ok := n.findInKeys(orgPart, org); ok {
		roles[role] = true
	}
}

// overridden returns the selectors of matching overrides.
func (n *usageSearch) overridden(overrides []Override) []selection {
	var all []selection
	for _, o := range overrides {
		i := slices.IndexFunc(n.scope, func(s selection) bool { return s.rule.name() == o.Limit })
		if i < 0 {
			continue
		}
		s, err := selectionOf(n.scope[i].rule, o.For)
		if err == nil && slices.ContainsFunc(n.named(n.scope[i]), func(named selection) bool { return named.has(s.rule, s.parts) }) {
			all = append(all, s)
		}
	}
	return all
}

// roleOf returns the part of s, a result of n.named, that holds the query's name, or "".
func (n *usageSearch) roleOf(s selection) string {
	if n.query.Name == "" {
		return ""
	}
	return strings.TrimSuffix(s.parts[0].Name, hashSuffix)
}

// rolesIn returns the name's roles in buckets. An IP address always has the address role.
func (n *usageSearch) rolesIn(buckets []selection) map[string]bool {
	roles := map[string]bool{}
	for _, in := range n.scope {
		for _, s := range n.named(in) {
			if slices.ContainsFunc(buckets, func(b selection) bool { return s.has(b.rule, b.parts) }) {
				roles[n.roleOf(s)] = true
			}
		}
	}
	if _, ok := n.address(); ok {
		if len(roles) == 0 && n.isGuess {
			n.notef("no bucket or override matches this address; showing the limits that would apply")
		}
		roles[addressPart] = true
	}
	return roles
}

// resolveSubjects reports whether the query names a caller, and adds its role. Otherwise it clears
// the guessed subject's attributes, leaving only shared limits.
func (n *usageSearch) resolveSubjects(roles map[string]bool, rejections []Refusal) bool {
	if len(n.subjects) == 0 {
		if n.query.Tier != "" {
			roles[""] = true
		}
		return false
	}
	first := n.subjects[0]
	wasRejected := slices.ContainsFunc(rejections, func(r Refusal) bool { return r.Caller == first.who.ID })
	if n.isGuess && !roles[idPart] && !roles[""] && !wasRejected && (len(roles) > 0 || n.query.Tier == "") {
		first.attrs = nil
		return false
	}
	if n.isGuess && len(roles) == 0 && !wasRejected {
		n.notef("no member has seen this caller; showing the limits that would apply")
	}
	roles[""], roles[idPartOf(first.who).Name] = true, true
	return true
}

// noteGaps notes limits that are omitted or may show the wrong tier.
func (n *usageSearch) noteGaps(rows []row, excluded map[string]bool) {
	if len(n.subjects) == 0 || n.subjects[0].attrs == nil {
		return
	}
	var hidden []string
	hasTiers := false
	for _, in := range n.scope {
		hasTiers = hasTiers || in.rule.tiers() != nil
		switch caveat := in.idCaveat(n.subjects); {
		case excluded[in.rule.name()], hasRule(rows, in.rule):
		case caveat == "":
			hidden = append(hidden, in.rule.name()+" (by "+strings.Join(slices.DeleteFunc(in.rule.partNames(), isImpersonal), ", ")+")")
		case len(n.scope) == 1:
			n.notef("%s", caveat)
		}
	}
	const maxListed = 10
	if len(hidden) > maxListed {
		hidden = append(hidden[:maxListed], "others")
	}
	if len(hidden) > 0 {
		n.notef("these limits may also apply, but use key parts that are unknown for this caller: %s", strings.Join(hidden, "; "))
	}
	if hasTiers && n.subjects[0].tierFrom == "" {
		n.notef("the caller's tier is unknown, so the amounts may be for another tier; specify the tier to be sure")
	}
	if last := n.subjects[len(n.subjects)-1]; last.who != n.subjects[0].who {
		n.notef("an API key and a token share this ID but are different callers; the token's buckets have the key part %s",
			keyparts.Join([]keyparts.Part{idPartOf(last.who)}))
	}
}
