package policy

import (
	"cmp"
	"net/url"
	"slices"
	"strings"
)

// A guard that can never apply as written is an error, because its author relies on it. A policy
// without routes only describes limits, for lookups and overrides, so nothing in it is unused.

// checkGuards needs an otherwise valid policy.
func (a *builder) checkGuards() {
	routes := map[*Limit][]*Route{}
	for _, r := range a.policy.Routes {
		for _, l := range r.Limits {
			routes[l] = append(routes[l], r)
		}
		a.checkLiteralPath(r)
		a.checkUpstreamPaths(r)
		a.checkGatewayFields(r)
		a.checkRouteLimits(r)
		a.checkOwnNames(r)
	}
	a.checkUnused(routes)
	a.checkConditions(routes)
	a.checkProxies()
	a.checkPlaceholders()
	a.checkWeights()
	a.checkModelSpaces()
	a.checkEvasion()
}

// sectionOf returns the dotted path of an owner such as "limit user".
func sectionOf(owner string) string { return strings.Replace(owner, " ", "s.", 1) }

// checkUnused rejects the limits and schedulers that no route can apply. routes are those of each limit.
func (a *builder) checkUnused(routes map[*Limit][]*Route) {
	p := a.policy
	if len(p.Routes) == 0 {
		return
	}
	isUnused := func(s *Scheduler) bool {
		return s != nil && !slices.ContainsFunc(p.Routes, func(r *Route) bool { return r.Scheduler == s })
	}
	for _, s := range p.Schedulers {
		if isUnused(s) {
			a.addErrorIn("schedulers."+s.Name, "no route uses scheduler %s, so it has no effect; set scheduler: %[1]s on a route, or remove it", s.Name)
		}
	}
	for _, l := range p.Limits {
		switch {
		case len(routes[l]) == 0 && !isUnused(l.scheduler):
			a.addErrorIn("limits."+l.Name, "no route lists limit %s, so it never applies; add it to a route's limits, or remove it", l.Name)
		case len(routes[l]) > 0 && l.usesAttribute(partModel) && !slices.ContainsFunc(routes[l], func(r *Route) bool { return r.Kind.isLLM() }):
			a.addErrorIn("limits."+l.Name, "the key or condition of limit %s uses model, which is empty on all routes with that limit; "+
				"set kind: openai or kind: anthropic on route %s", l.Name, routes[l][0].Name)
		}
	}
}

// maxRequestLimits is the number of limits that a cluster can check atomically.
const maxRequestLimits = 1000

func (a *builder) checkRouteLimits(r *Route) {
	always := 0
	for _, l := range r.Limits {
		if l.scheduler != nil && !r.Schedules(l) {
			a.addErrorf(a.routePos[r], "route %s uses limit %s without its scheduler, so its requests would bypass the queue; "+
				"set scheduler: %s on the route", r.Name, l.Name, l.scheduler.Name)
		}
		if l.IsUnconditional() {
			always++
		}
	}
	if always > maxRequestLimits {
		a.addErrorf(a.routePos[r], "route %s has %d limits without a condition, including its scheduler's and upstreams', "+
			"but a request can meet at most %d; split the route", r.Name, always, maxRequestLimits)
	}
}

// checkUpstreamPaths omits the URLs, whose paths may be secrets.
func (a *builder) checkUpstreamPaths(r *Route) {
	for i, u := range r.Upstreams {
		if strings.ContainsFunc(u.RawPath, isBlank) { // Path would also have a space for %20
			a.addErrorf(a.routePos[r], "route %s: the URL of upstream %d contains white space; "+
				"write several upstreams as a list such as [a, b], or a space as %%20", r.Name, i+1)
		}
	}
	// A route for all paths is exempt, because its callers may omit /v1.
	endsInVersion := func(u *url.URL) bool { return strings.HasSuffix(strings.TrimSuffix(u.Path, "/"), "/v1") }
	if strings.HasPrefix(cmp.Or(r.UpstreamPath, r.Path)+"/", "/v1/") && slices.ContainsFunc(r.Upstreams, endsInVersion) {
		a.addErrorf(a.routePos[r], "route %s sends requests to /v1/v1, because the upstream path is prepended to the request path; "+
			"remove /v1 from the upstream", r.Name)
	}
}

// isGatewayOnly reports whether neither /v1/auth nor middleware reads a field of a route.
func isGatewayOnly(field string) bool {
	return !slices.Contains([]string{
		"kind", "hosts", "path", "methods", "loose", "anonymous", "upstreams", "limits", "scheduler", "identity_headers", "rejection", "queue",
	}, field)
}

// recordGatewayFields makes the fields of a route add the gateway-only ones that are set to *set.
func recordGatewayFields(fields []field, set *[]string) []field {
	for i, f := range fields {
		if name := f.name; isGatewayOnly(name) {
			fields[i].onSet = func() { *set = append(*set, name) }
		}
	}
	return fields
}

// checkGatewayFields rejects such fields on a route without upstreams.
func (a *builder) checkGatewayFields(r *Route) {
	set := r.gatewayFields
	if r.Kind != HTTP {
		set = append(set, "kind: "+r.Kind.String())
	}
	if len(r.Upstreams) == 0 && len(set) > 0 {
		a.addErrorf(a.routePos[r], "route %s has %s, which only a gateway applies, but no upstreams; "+
			"add upstreams, or remove that and configure your proxy or service instead", r.Name, strings.Join(set, ", "))
	}
}
