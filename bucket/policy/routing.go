package policy

import (
	"iter"
	"net/url"
	"slices"
	"strings"
)

// A Reading is one way in which an application may understand a request.
type Reading struct {
	Route  *Route
	Method string // a method override in upper case, or "" for the request's own method
	Path   string // what Route's limits see

	// IsRespelled is set if Path comes from Route.Respell. Otherwise it is the request's path.
	IsRespelled bool
}

// A Routing has all readings of a request. The request must satisfy the guards of each: those of its
// exact route, and those of every route that it matches loosely.
type Routing struct {
	// Reading is that of the route that serves the request: the most specific loose match, or else
	// Exact. Its Route is nil if there is neither. A method override never selects that route.
	Reading

	// Others are the remaining readings, for Attributes.Others. Most requests have none.
	Others []Reading

	// Exact is the route that the request would have if no route were Loose, or nil.
	Exact *Route

	// IsUnrouted is set if the request has neither Exact nor a loose match that accepts its method.
	// A server must not forward it.
	IsUnrouted bool

	// HasConflictingOverrides is set if a loose route matches the path, and the request overrides its
	// method in several ways. The readings are then incomplete, and a server must reject the request.
	HasConflictingOverrides bool
}

// Match returns the route that serves a request, or nil. It is Route with the extra inputs that
// Loose routes need: path escapes, the query and the presence of a body. The request may also have
// to satisfy the limits of other routes: see Routing.
func (p *Policy) Match(host, method string, u *url.URL, hasBody bool) *Route {
	return p.Routing(host, method, u, nil, hasBody).Route
}

// Routing returns the readings of a request. header is as in Attributes, and may be nil.
func (p *Policy) Routing(host, method string, u *url.URL, header map[string][]string, hasBody bool) Routing {
	q := looseRequest{host: host, method: strings.ToUpper(method), query: u.RawQuery, hasBody: hasBody}
	q.exact = p.table.find(host, q.method, u.Path)
	g := Routing{Reading: Reading{Route: q.exact, Path: u.Path}, Exact: q.exact, IsUnrouted: q.exact == nil}
	candidates := p.table.appendCandidates(make([]candidate, 0, 4), u) // on the stack
	if len(candidates) == 0 {
		return g
	}
	exact, matched := g.Reading, make([]Reading, 0, 4) // on the stack
	for _, c := range candidates {
		if !p.table.matches(c, q) {
			continue
		}
		matched = append(matched, c.readingOf(u, ""))
		if g.Route == nil || g.Route == c.Route || !g.Route.precedes(c, q) {
			g.Reading = matched[len(matched)-1]
		}
		g.IsUnrouted = g.IsUnrouted && !c.hasMethod(q.method)
	}
	for _, r := range append(matched, exact) {
		g.Others = g.othersWith(r)
	}
	overrides := slices.DeleteFunc(methodOverrides(header, u.RawQuery), func(m string) bool { return m == q.method })
	if g.HasConflictingOverrides = len(overrides) > 1; len(overrides) == 1 {
		q.method, q.exact = overrides[0], p.table.find(host, overrides[0], u.Path)
		for _, c := range candidates {
			if p.table.matches(c, q) {
				g.Others = g.othersWith(c.readingOf(u, q.method))
			}
		}
	}
	return g
}

func (c candidate) readingOf(u *url.URL, method string) Reading {
	path, _ := c.Respell(u)
	return Reading{Route: c.Route, Method: method, Path: path, IsRespelled: true}
}

// othersWith appends r to g.Others, unless it has no route, or its limits would see the same as in another reading.
func (g Routing) othersWith(r Reading) []Reading {
	isSame := func(other Reading) bool {
		return r.Route == other.Route && r.Method == other.Method && cleanPath(r.Path) == cleanPath(other.Path)
	}
	if r.Route == nil || isSame(g.Reading) || slices.ContainsFunc(g.Others, isSame) {
		return g.Others
	}
	return append(g.Others, r)
}

// All yields the readings that have a route, beginning with the one that serves the request.
func (g Routing) All() iter.Seq[Reading] {
	return func(yield func(Reading) bool) {
		if g.Route != nil && !yield(g.Reading) {
			return
		}
		for _, r := range g.Others {
			if !yield(r) {
				return
			}
		}
	}
}

// requests yields what the limits of r see of a request that r serves, and then the same for each of a.Others.
func (r *Route) requests(a *Attributes) iter.Seq[request] {
	return func(yield func(request) bool) {
		if !yield(request{Attributes: a, route: r}) {
			return
		}
		for _, other := range a.Others {
			if !yield(other.apply(*a)) {
				return
			}
		}
	}
}

// apply returns the request with the attributes a as r reads it.
func (r Reading) apply(a Attributes) request {
	a.Path = r.Path
	if r.Method != "" {
		a.Method = r.Method
	}
	if r.Route.Kind != MCP {
		a.Message = nil
	}
	if a.Body != nil && a.Body.isAbsent {
		a.Body = r.Route.absentBody(&a)
	}
	return request{Attributes: &a, route: r.Route, isAsSent: !r.IsRespelled}
}
