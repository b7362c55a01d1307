package policy

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/noriahq/noria/bucket"
)

// These checks reduce conditions, routes and tiers to formulas (ORs of ANDs of string comparisons,
// see formula.go), and look for contradictions.

// checkConditions rejects conditions that cannot match as written. routes are those of each limit.
func (a *builder) checkConditions(routes map[*Limit][]*Route) {
	p := a.policy
	for _, l := range p.Limits {
		if l.when == nil {
			continue
		}
		problems := p.deadParts(l.when)
		if len(problems) == 0 {
			problems = p.whyNeverTrue(l.when.formulaOf(l.when.tree.Expr(), false), l, routes[l])
		}
		for _, problem := range problems {
			a.addErrorIn("limits."+l.Name+".when", "the condition of limit %s %s", l.Name, problem)
		}
	}
	for _, s := range p.Schedulers {
		if s.low == nil {
			continue
		}
		for _, problem := range p.deadParts(s.low) {
			a.addErrorIn("schedulers."+s.Name+".low", "the condition of scheduler %s %s", s.Name, problem)
		}
	}
}

// whyNeverTrue describes the problem if f, l's condition, is false for every request on routes.
func (p *Policy) whyNeverTrue(f formula, l *Limit, routes []*Route) []string {
	const off = ", so the limit never applies; change the condition, or remove the limit"
	if f.isNeverTrue() {
		return []string{"is never true" + off}
	}
	// Address limits also count requests with invalid credentials, as anonymous ones.
	meetsAnonymous := l.usesAttribute(clientIP) || slices.ContainsFunc(routes, func(r *Route) bool { return !r.DenyAnonymous })
	if len(routes) > 0 && p.Identities.hasSource() { // see resolveAnonymous for a policy without any
		f = f.and(p.Identities.callerFormula(meetsAnonymous))
	}
	if f.isNeverTrue() {
		return []string{"is false for every caller that its routes admit" + off}
	}
	if f = f.and(l.tierFormula()); f.isNeverTrue() {
		return []string{"is true only for unlimited tiers" + off}
	}
	if l.usesAttribute(mcpTool) && f.and(allOf(compare(mcpMethodName, equals, "tools/call"))).isNeverTrue() {
		return []string{"is false for tools/call, the only method covered by a limit with mcp.tool" + off}
	}
	var names []string
	for _, r := range routes {
		if !f.and(p.routeFormula(r)).isNeverTrue() {
			return nil
		}
		names = append(names, r.Name)
	}
	if len(names) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("is false for all requests on the routes that use the limit (%s)%s", abbreviateList(names), off)}
}

// callerFormula returns a formula that is true for every caller. i must have a source.
func (i *Identities) callerFormula(hasAnonymous bool) (f formula) {
	noID, noOrg := compare("identity.id", equals, ""), compare("identity.org", equals, "")
	if hasAnonymous {
		f = allOf(isAnonymous(), noID, noOrg, compare("identity.tier", equals, i.AnonymousTier))
	}
	known := []comparison{isAnonymous().not(), noID.not()}
	if i.Keys != nil || i.JWT != nil {
		return append(f, known)
	}
	if i.Header.Org == "" {
		known = append(known, noOrg)
	}
	if i.Header.Tier == "" {
		known = append(known, compare("identity.tier", equals, ""))
	}
	return append(f, known)
}

// tierFormula returns a formula that is true for the tiers to which l applies.
func (l *Limit) tierFormula() formula {
	var free []string
	for tier, amount := range l.tiers {
		if amount == (bucket.Limit{}) {
			free = append(free, tier)
		}
	}
	return allOf(compare("identity.tier", equals, free...).not())
}

// routeFormula returns a formula that is true for every request on r.
func (p *Policy) routeFormula(r *Route) formula {
	f := allOf(compare("route", equals, r.Name))
	if len(r.Upstreams) == 0 {
		return f // a sub-request names its route, and may be for any host, path and method
	}
	if len(r.Methods) > 0 && !r.Loose && len(r.keyFields) == 0 { // see takesOtherMethod
		methods := r.Methods
		if r.hasMethod("HEAD") {
			methods = append(slices.Clip(methods), "HEAD")
		}
		f = f.and(allOf(compare("method", equals, methods...)))
	}
	if r.Path != "/" && r.PathParams == nil {
		f = f.and(formula{{compare("path", equals, r.Path)}, {compare("path", startsWith, r.Path+"/")}})
	}
	for i, text := range (&Attributes{Path: r.shape()}).appendSegments(nil) {
		if text != anySegment {
			f = f.and(allOf(comparison{subject: subject{"segment", strconv.Itoa(i + 1)}, test: equals, texts: []string{text}}))
		}
	}
	taken, takenBelow := compare("path", equals).not(), compare("path", startsWith).not()
	for _, o := range p.Routes {
		areLiteral := r.PathParams == nil && o.PathParams == nil
		if areLiteral && len(o.Path) > len(r.Path) && len(o.Methods) == 0 && slices.Equal(o.Hosts, r.Hosts) { // o takes precedence
			taken.texts, takenBelow.texts = append(taken.texts, o.Path), append(takenBelow.texts, o.Path+"/")
		}
	}
	f = f.and(allOf(taken, takenBelow))
	if len(r.Hosts) == 0 {
		return f
	}
	exact, below := compare("host", equals), compare("host", endsWith)
	for _, host := range r.Hosts {
		if domain, ok := strings.CutPrefix(host, "*"); ok {
			below.texts = append(below.texts, domain)
		} else {
			exact.texts = append(exact.texts, host)
		}
	}
	return f.and(formula{{exact}, {below}})
}
