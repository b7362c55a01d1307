package policy

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"path"
	"slices"
	"strings"

	"cel.dev/cel-go/common/ast"
)

// adviseHead warns about conditions that select GET and never mention HEAD.
func (p *Policy) adviseHead() (all []string) {
	for _, c := range p.conditions() {
		selectsGet, namesHead := false, false
		scope{}.walk(c.tree.Expr(), func(e ast.Expr, s scope) {
			if one, ok := s.asComparison(e); ok && one.variable == "method" {
				selectsGet = selectsGet || one.eval("GET") && !one.eval("HEAD")
				namesHead = namesHead || one.negated != one.eval("HEAD")
			}
		})
		if selectsGet && !namesHead {
			all = append(all, fmt.Sprintf(`the condition of %s tests for GET but not HEAD, which runs the same handler in most applications; `+
				`use method in ["GET", "HEAD"]`, c.owner))
		}
	}
	return all
}

// adviseLoose warns about routes whose requests can reach the same application through another
// route, without one of their limits. For login limits, it also follows rewritten paths.
func (p *Policy) adviseLoose() (all []string) {
	logins := newBypassIndex(p.Routes)
	var tree byPath
	for _, r := range p.Routes {
		node := tree.subtree(r.shape())
		node.routes = append(node.routes, r)
	}
	for _, r := range p.Routes {
		before := len(all)
		for _, l := range r.Limits {
			if l.guardsLogin() {
				all = append(all, logins.adviseBypass(r, l)...)
			}
		}
		for _, o := range tree.appendOverlapping(nil, r.shape()) {
			if len(all) > before { // one is enough
				break
			}
			if advice := p.table.adviseBypass(r, o); advice != "" {
				all = append(all, advice)
			}
		}
	}
	return all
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

// adviseBypass describes how a request for r can go through o without a limit of r, or returns "".
// o may be r, if a condition exempts a POST from the limit.
func (t *routeTable) adviseBypass(r, o *Route) string {
	isMissing := func(l *Limit) bool { return !l.Shadow && !slices.Contains(o.Limits, l) }
	i, needsOverride := slices.IndexFunc(r.Limits, isMissing), false
	if i < 0 {
		i, needsOverride = slices.IndexFunc(r.Limits, (*Limit).exemptsPost), true
	}
	if i < 0 || !r.sharesApplication(o) {
		return ""
	}
	found, ok := t.findBypass(r, o, needsOverride)
	if !ok {
		return ""
	}
	what, fix := fmt.Sprintf("requests for route %s, sent as a POST with a method override,", r.Name), r.looseAdvice()
	switch {
	case found.hasOtherHost:
		what = fmt.Sprintf("requests for route %s with another Host", r.Name)
		fix = "unless the application tells the hosts apart, add the limit to route " + o.Name
		if needsOverride {
			fix = o.looseAdvice()
		} else if !o.outranks(r) {
			fix += ", or to a copy of it for " + r.Path
		}
	case found.spelling != "":
		what = fmt.Sprintf("other spellings of route %s, such as %s,", r.Name, found.spelling)
	case o == r:
		what = fmt.Sprintf("a POST with a method override evade a condition of route %s, and", r.Name)
	}
	return fmt.Sprintf("route %s lets %s reach the same application without limit %s; %s", o.Name, what, r.Limits[i].Name, fix)
}

func (r *Route) looseAdvice() string {
	advice := "set loose: true on route " + r.Name
	if len(r.Methods) > 0 {
		advice += ", and give other methods with a body their own route for " + r.Path + ", or it serves those too"
	}
	return advice
}

// exemptsPost reports whether l is enforced, but not for a POST.
func (l *Limit) exemptsPost() bool {
	return !l.Shadow && l.when != nil && l.when.reads("method") && l.Excludes(map[string]any{"method": "POST"})
}

// A bypass is a variation of a route's request that gets another route. Without either field, it is a method override.
type bypass struct {
	hasOtherHost bool
	spelling     string // a respelled path, or ""
}

// findBypass tries sample requests that r gets, in the variations that applications treat alike, and returns one that o gets.
func (t *routeTable) findBypass(r, o *Route, needsOverride bool) (bypass, bool) {
	path, hosts := commonPath(r, o), append(sampleHosts(r), sampleHosts(o)...)
	spellings := append([]string{path}, r.otherSpellings(path)...)
	for _, method := range append(sampleMethods(r), sampleMethods(o)...) {
		isOwn := func(host string) bool { return t.find(host, method, path) == r }
		sentMethods := []string{method, "POST"}
		if needsOverride {
			sentMethods = sentMethods[1:]
		}
		if needsOverride && method == "POST" || !slices.ContainsFunc(hosts, isOwn) {
			continue
		}
		for _, host := range hosts {
			if isOwn(host) && r.Loose || !isOwn(host) && needsOverride && o.Loose {
				continue
			}
			for _, sent := range sentMethods {
				if i := slices.IndexFunc(spellings, func(s string) bool { return t.find(host, sent, s) == o }); i == 0 {
					return bypass{hasOtherHost: !isOwn(host)}, true
				} else if i > 0 {
					return bypass{hasOtherHost: !isOwn(host), spelling: spellings[i]}, true
				}
			}
		}
	}
	return bypass{}, false
}

// otherSpellings returns a path that r matches, with each of r's literal segments respelled in turn.
func (r *Route) otherSpellings(path string) (all []string) {
	for i, segment := range strings.Split(r.shape(), "/") {
		if segment != "" && segment != anySegment {
			segments := strings.Split(path, "/")
			segments[i] = otherSpelling(segment)
			all = append(all, strings.Join(segments, "/"))
		}
	}
	return all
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

// sampleMethods returns the methods of r. Without any, it includes one that no route lists.
func sampleMethods(r *Route) []string {
	if len(r.Methods) == 0 {
		return []string{"GET", "POST", ""}
	}
	return append(slices.Clone(r.Methods), "HEAD")
}

// sharesApplication reports whether r and other send a path to the same place. Routes without
// upstreams do, as far as the policy shows.
func (r *Route) sharesApplication(other *Route) bool {
	isFixed := func(host string) bool { return host != "" && host != KeepHost }
	if r.UpstreamPath != "" || other.UpstreamPath != "" ||
		isFixed(r.UpstreamHost) && isFixed(other.UpstreamHost) && r.UpstreamHost != other.UpstreamHost {
		return false
	}
	return len(r.Upstreams)+len(other.Upstreams) == 0 || slices.ContainsFunc(r.Upstreams, func(own *url.URL) bool {
		return slices.ContainsFunc(other.Upstreams, func(theirs *url.URL) bool {
			return strings.EqualFold(own.Host, theirs.Host) && path.Join("/", own.Path) == path.Join("/", theirs.Path)
		})
	})
}

func otherSpelling(segment string) string {
	if upper := strings.ToUpper(segment); upper != segment {
		return upper
	}
	return segment + ";x"
}
