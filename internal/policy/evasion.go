package policy

import (
	"cmp"
	"maps"
	"net/url"
	"slices"
	"strings"
)

// Noria cannot apply a route's guards to another host or to a rewritten path, whose requests may be
// ordinary ones. So a policy that leads those to the same handler without the guards is an error.

// checkEvasion reports at most one way to evade each route.
func (a *builder) checkEvasion() {
	p := a.policy
	var tree byPath
	if slices.ContainsFunc(p.Routes, func(r *Route) bool { return len(r.Hosts) > 0 }) {
		for _, r := range p.Routes {
			node := tree.subtree(r.shape())
			node.routes = append(node.routes, r)
		}
	}
	rewrites, isListed := map[string][]destination{}, map[destination]bool{}
	for _, r := range p.Routes {
		for _, d := range r.destinations {
			if !isListed[d] {
				rewrites[d.server], isListed[d] = append(rewrites[d.server], d), true
			}
		}
	}
	var others []*Route
	for _, r := range p.Routes {
		if r.Strict {
			continue
		}
		others = tree.appendOverlapping(others[:0], r.shape())
		if !slices.ContainsFunc(others, func(o *Route) bool { return a.reportOtherHost(r, o) }) {
			a.checkRewrittenLogin(r, rewrites)
		}
	}
}

// reportOtherHost reports whether a request for r reaches its application through o, without a guard, if it has another Host.
func (a *builder) reportOtherHost(r, o *Route) bool {
	if slices.Equal(r.Hosts, o.Hosts) || !r.sharesHost(o) || !r.sharesApplication(o) {
		return false
	}
	guard := a.policy.evadedByHost(r, o)
	if guard == "" {
		return false
	}
	a.addErrorf(a.routePos[r], "route %s lets requests for route %s with another Host reach the same upstream without %s; "+
		"give both routes the same hosts, or that guard; if the application tells the hosts apart, "+
		"give them different hosts, or set loose: false on route %[2]s", o.Name, r.Name, guard)
	return true
}

// sharesHost reports whether some host matches both routes. Otherwise their author has declared separate sites.
func (r *Route) sharesHost(other *Route) bool {
	return len(r.Hosts) == 0 || len(other.Hosts) == 0 ||
		slices.ContainsFunc(r.Hosts, func(host string) bool { return other.hostRank(host) > 0 }) ||
		slices.ContainsFunc(other.Hosts, func(host string) bool { return r.hostRank(host) > 0 })
}

// evadedByHost tries sample requests of r with the hosts of o. It names a guard that one then lacks, or returns "".
func (p *Policy) evadedByHost(r, o *Route) string {
	u, hosts := &url.URL{Path: commonPath(r, o)}, append(sampleHosts(r), sampleHosts(o)...)
	for _, method := range append(sampleMethods(r), sampleMethods(o)...) {
		isOwn := func(host string) bool { return p.table.find(host, method, u.Path) == r }
		if !slices.ContainsFunc(hosts, isOwn) {
			continue
		}
		for _, host := range slices.DeleteFunc(slices.Clone(hosts), isOwn) {
			for _, sent := range []string{method, "POST"} { // the second has a method override
				if g := p.Routing(host, sent, u, nil, false, method); g.Exact == o {
					if guard := r.missingGuard(g, sent, method); guard != "" {
						return guard
					}
				}
			}
		}
	}
	return ""
}

// missingGuard names a guard that r has for method, and that a request with the routing g and the
// method sent does not meet. It returns "" if there is none.
func (r *Route) missingGuard(g Routing, sent, method string) string {
	readings := slices.Collect(g.All())
	if r.DenyAnonymous && !g.deniesAnonymous() {
		return "credentials"
	}
	for _, l := range r.Limits {
		applies := func(method string) bool { return !l.Excludes(map[string]any{"method": method}) }
		if !l.Shadow && applies(method) && !slices.ContainsFunc(readings, func(one Reading) bool {
			return slices.Contains(one.Route.Limits, l) && applies(cmp.Or(one.Method, sent))
		}) {
			return "limit " + l.Name
		}
	}
	return ""
}

// checkRewrittenLogin rejects a limit on passwords if another route leads to the same path at r's
// upstream without it, because one of the two rewrites paths. rewrites has the distinct destinations by server.
func (a *builder) checkRewrittenLogin(r *Route, rewrites map[string][]destination) {
	i := slices.IndexFunc(r.Limits, func(l *Limit) bool {
		return !l.Shadow && (!l.Count.IsZero() || slices.ContainsFunc(l.amounts(), hasBan))
	})
	if i < 0 {
		return
	}
	for _, own := range r.destinations {
		handler := own.added + strings.TrimSuffix(strings.TrimPrefix(r.Path, own.removed), "/")
		for _, other := range rewrites[own.server] {
			rest, ok := strings.CutPrefix(handler+"/", other.added+"/")
			if !ok || other == own {
				continue
			}
			for _, host := range sampleHosts(r) {
				o := a.policy.table.find(host, sampleMethods(r)[0], other.removed+"/"+rest)
				if o != nil && slices.Contains(o.destinations, other) && r.sharesVirtualHost(o) && !slices.Contains(o.Limits, r.Limits[i]) {
					a.addErrorf(a.routePos[r], "clients can bypass limit %s on route %s through route %s, which sends another path to the same place; "+
						"add a route with that limit for that path, or set loose: false on route %[2]s", r.Limits[i].Name, r.Name, o.Name)
					return
				}
			}
		}
	}
}

// appendOverlapping appends the routes that have a path in common with shape, broader ones first.
func (p *byPath) appendOverlapping(dst []*Route, shape string) []*Route {
	if p == nil {
		return dst
	}
	dst = append(dst, p.routes...)
	segment, rest := cutSegment(shape)
	names := []string{segment}
	if segment == "" || segment == anySegment {
		names = slices.Sorted(maps.Keys(p.literal))
	}
	for _, name := range names {
		dst = p.literal[name].appendOverlapping(dst, rest)
	}
	return p.param.appendOverlapping(dst, rest)
}

// commonPath returns a path that both routes match. Their paths must overlap.
func commonPath(r, o *Route) string {
	var path string
	for a, b := r.shape(), o.shape(); ; {
		var own, theirs string
		own, a = cutSegment(a)
		theirs, b = cutSegment(b)
		if own+theirs == "" {
			return cmp.Or(path, "/")
		}
		path += "/" + cmp.Or(strings.TrimPrefix(own, anySegment), strings.TrimPrefix(theirs, anySegment), "1")
	}
}

// sampleHosts returns a host for each of r's Hosts. Without any, it returns one that no route lists.
func sampleHosts(r *Route) []string {
	if len(r.Hosts) == 0 {
		return []string{""}
	}
	return slices.Clone(r.Hosts) // a wildcard matches its own text
}

// sampleMethods returns the methods of r. Without any, it includes those of its conditions, and one that no route lists.
func sampleMethods(r *Route) []string {
	if len(r.Methods) == 0 {
		return append([]string{"GET", "POST", ""}, r.conditionMethods()...)
	}
	return append(slices.Clone(r.Methods), "HEAD")
}
