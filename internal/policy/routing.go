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
	// Reading is that of the route that serves the request: the most specific Loose route that lists
	// its method, or else Exact. Its Route may be nil. A method override never selects that route.
	Reading

	// Others are the remaining readings, for Attributes.Others. Most requests have none.
	Others []Reading

	// Exact is the route that the request would have if all routes were Strict, or nil.
	Exact *Route

	// IsUnrouted is set if the request has neither Exact nor a Loose route that accepts its method.
	// A server must not forward it.
	IsUnrouted bool

	// DependsOnMethod is set if a method override in the request could change the guards. A server
	// that can read a form must then look for one: see MayHaveForm.
	DependsOnMethod bool

	// IsOverridden is set if DependsOnMethod is, and the request names another method.
	IsOverridden bool

	// HasConflictingOverrides is set if a Loose route matches the path, and the headers and query name
	// several other methods. A server must reject the request.
	HasConflictingOverrides bool
}

// Match returns the route that serves a request, or nil. It is Route with the extra inputs that
// Loose routes need: path escapes, the query and the presence of a body. The request may also have
// to satisfy the limits of other routes: see Routing.
func (p *Policy) Match(host, method string, u *url.URL, hasBody bool) *Route {
	return p.Routing(host, method, u, nil, hasBody).Route
}

// Routing returns the readings of a request. header is as in Attributes, and may be nil. formMethods
// are from FormMethods.
func (p *Policy) Routing(host, method string, u *url.URL, header map[string][]string, hasBody bool, formMethods ...string) Routing {
	q := looseRequest{host: normalizeHost(host), method: strings.ToUpper(method), query: u.RawQuery, hasBody: hasBody}
	if len(formMethods) == 0 && p.table.hasOneReading(q, u.Path, header) {
		r := p.table.findClean(q.host, q.method, u.Path)
		return Routing{Route: r, Path: u.Path, Exact: r, IsUnrouted: r == nil}
	}
	return p.allReadings(q, u, header, formMethods)
}

func (p *Policy) allReadings(q looseRequest, u *url.URL, header map[string][]string, formMethods []string) Routing {
	q.exact = p.table.find(q.host, q.method, u.Path)
	q.sentTo = q.exact
	exact := Reading{Route: q.exact, Path: u.Path}
	g := Routing{Reading: exact, Exact: q.exact, IsUnrouted: q.exact == nil}
	candidates := p.table.appendCandidates(make([]candidate, 0, 4), q.host, u) // on the stack
	matched := make([]Reading, 0, 4)                                           // likewise
	for _, c := range candidates {
		if c.Route == q.exact && !c.Loose || !p.table.matches(c, q) {
			continue
		}
		matched = append(matched, c.readingOf(u, ""))
		if c.mayServe(q) && (g.Route == nil || g.Route == c.Route || !g.Route.precedes(c, q)) {
			g.Reading = matched[len(matched)-1]
		}
		g.IsUnrouted = g.IsUnrouted && (!c.Loose || !c.hasMethod(q.method))
	}
	if len(matched) > 0 {
		for _, r := range append(matched, exact) {
			g.Others = g.othersWith(r)
		}
	}
	g.DependsOnMethod = dependsOnMethod(candidates, q)
	if g.DependsOnMethod {
		p.table.addOverrides(&g, q, u, candidates, methodOverrides(header, u.RawQuery), formMethods)
	}
	return g
}

// dependsOnMethod reports whether another method could add the guards of a candidate to q.
func dependsOnMethod(candidates []candidate, q looseRequest) bool {
	mayMatch, depends := false, q.exact != nil && len(q.exact.Methods) > 0
	for _, c := range candidates {
		mayMatch = mayMatch || !c.Strict
		// A Strict route adds no guards, but may hide another's from the request's own method.
		depends = depends || c.dependsOnMethod && (!c.Strict || len(c.Methods) > 0 && c.hasMethod(q.method))
	}
	return mayMatch && depends
}

// Overrides returns the other methods that a request's headers and raw query name, whatever its routes.
func (p *Policy) Overrides(method string, header map[string][]string, query string) []string {
	return p.table.distinctMethods(slices.DeleteFunc(methodOverrides(header, query), func(other string) bool { return strings.EqualFold(other, method) }))
}

// mayServe reports whether c may take q from its exact route. A request with a method that c does not
// list is an ordinary one for that route, which keeps it if it can enforce c's guards.
func (c candidate) mayServe(q looseRequest) bool {
	return c.Loose && (c.hasMethod(q.method) || q.exact == nil || !q.exact.Enforces(c.Route))
}

// addOverrides adds the readings for the methods that q's head (its headers and query) and form name.
func (t *routeTable) addOverrides(g *Routing, q looseRequest, u *url.URL, candidates []candidate, head, form []string) {
	isOwn := func(method string) bool { return method == q.method }
	head = slices.DeleteFunc(head, isOwn)
	g.HasConflictingOverrides = len(head) > 1 && slices.ContainsFunc(candidates, func(c candidate) bool { return c.Loose })
	for _, method := range t.distinctMethods(slices.DeleteFunc(append(head, form...), isOwn)) {
		g.IsOverridden = true
		q.method, q.exact = method, t.find(q.host, method, u.Path)
		for _, c := range candidates {
			switch {
			case !t.matches(c, q):
			case c.dependsOnMethod:
				g.Others = g.othersWith(c.readingOf(u, method))
			default: // it may have this reading already
				g.Others = g.othersWith(c.readingOf(u, ""))
			}
		}
	}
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
			if q := other.apply(*a); !q.missesHandler() && !yield(q) {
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

// missesHandler reports whether q has matched its route only for a body field, which it turns out to lack.
func (q *request) missesHandler() bool {
	return !q.route.Loose && !q.isAsSent && !q.route.hasMethod(q.Method) && !q.route.hasKeyField(q.Body)
}
