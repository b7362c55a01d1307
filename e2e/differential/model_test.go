package differential

import (
	"cmp"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/noriahq/noria/e2e/internal/bypass"
)

// A model is a request under a policy. It finds the request's routes, and what their guards decide.
type model struct {
	entry  entryPoint
	routes routes
	named  *route // the route that the proxy names at /v1/auth

	host, method string // as routes match them
	path         string // as it is sent
	header       http.Header
	query        url.Values
	hasBody      bool
	hasFragment  bool // a proxy has passed one on after the path
}

func newModel(entry entryPoint, p bypass.Policy, rs routes, r bypass.Request) model {
	m := model{entry: entry, routes: rs, host: r.Host, method: strings.ToUpper(r.Method), header: http.Header{}}
	for _, line := range r.Headers {
		name, value, _ := strings.Cut(line, ": ")
		m.header.Add(strings.ReplaceAll(name, "_", "-"), value)
	}
	m.hasBody = m.header.Get("Transfer-Encoding") != "" || cmp.Or(m.header.Get("Content-Length"), "0") != "0"
	target := r.Target
	if entry == auth {
		m.named = rs.named(p.RouteAtProxy(r))
		m.hasBody = !slices.Contains([]string{"GET", "HEAD", "OPTIONS"}, m.method) // a subrequest does not tell
		target, _, m.hasFragment = strings.Cut(target, "#")
		m.hasFragment = m.hasFragment && !strings.Contains(target, "?")
	}
	if u, err := url.ParseRequestURI(target); err == nil {
		m.host, m.path, m.query = cmp.Or(u.Host, r.Host), cmp.Or(u.RawPath, u.EscapedPath()), u.Query()
	}
	m.host, _, _ = strings.Cut(strings.ToLower(m.host), ":")
	m.host = strings.TrimSuffix(m.host, ".")
	return m
}

func (m model) withPath(sent string) model { return m.withTarget(m.host, sent) }

// withTarget returns m as an application may read it. The proxy's choice does not cover a target with another route.
func (m model) withTarget(host, sent string) model {
	if m.routes.exact(host, m.method, exactSegments(sent)) != m.routes.exact(m.host, m.method, exactSegments(m.path)) {
		m.named = nil
	}
	m.host, m.path = host, sent
	return m
}

func (m model) announced() string {
	return strings.ToUpper(m.header.Get("Access-Control-Request-Method"))
}

func (m model) isPreflight() bool {
	return m.entry == gateway && m.method == "OPTIONS" && !m.hasBody && m.announced() != ""
}

// A reading is a route, with the method and path that its limits see.
type reading struct {
	*route
	method   string
	segments []string
}

func (r reading) listsMethod() bool { return len(r.Methods) > 0 && r.methodRank(r.method) > 0 }

// A routing has the readings of a request.
type routing struct {
	exact      []reading // at most one
	loose      []reading
	overridden []reading // the loose matches of a method override

	// displaced are the loose matches that lose the request to a route for a more specific host.
	displaced []reading

	isUnrouted, hasConflictingOverrides bool
}

func (g routing) own() []reading { return slices.Concat(g.loose, g.exact) }
func (g routing) all() []reading { return slices.Concat(g.loose, g.exact, g.overridden) }

// routing gives a preflight the routes of the request that it announces, unless its own list OPTIONS.
func (m model) routing() routing {
	listsOptions := func(r reading) bool { return slices.Contains(r.Methods, "OPTIONS") }
	own := m.routingFor(m.method, m.header)
	if !m.isPreflight() || slices.ContainsFunc(own.exact, listsOptions) {
		return own
	}
	announced := m.routingFor(m.announced(), nil)
	switch {
	case slices.ContainsFunc(own.loose, listsOptions):
		own.exact, own.overridden = append(own.exact, announced.own()...), append(own.overridden, announced.overridden...)
	case !announced.isUnrouted:
		return announced
	}
	return own
}

func (m model) routingFor(method string, header http.Header) (g routing) {
	segments := exactSegments(m.path)
	exact := m.routes.exact(m.host, method, segments)
	g.loose, g.displaced = m.looseMatches(method)
	if overrides := m.overrides(method, header); len(overrides) == 1 {
		g.overridden, _ = m.looseMatches(overrides[0])
	} else if len(overrides) > 1 {
		g.hasConflictingOverrides = slices.ContainsFunc(m.routes, m.isOnLoosePath)
	}
	if m.named != nil && (exact == nil || !m.survivesProxy(exact)) {
		isReplaced := func(r reading) bool { return !m.survivesProxy(r.route) }
		exact, g.loose, g.overridden = m.named, slices.DeleteFunc(g.loose, isReplaced), slices.DeleteFunc(g.overridden, isReplaced)
	}
	if exact != nil {
		g.exact = []reading{{exact, method, segments}}
	}
	g.isUnrouted = exact == nil && !slices.ContainsFunc(g.loose, func(r reading) bool { return r.methodRank(method) > 0 })
	return g
}

// servingRoutes returns the most specific loose matches, or else the exact route. Of two with the same
// host and path, neither is more specific unless it lists the method.
func (m model) servingRoutes(g routing) (best routes) {
	if len(g.loose) == 0 {
		return routes{g.exact[0].route}
	}
	compare := func(a, b reading) int {
		return cmp.Or(a.compare(b.route, m.host), cmp.Compare(rank(a.listsMethod()), rank(b.listsMethod())))
	}
	top := slices.MaxFunc(g.loose, compare)
	for _, r := range g.loose {
		if compare(r, top) == 0 {
			best = append(best, r.route)
		}
	}
	return best
}

// survivesProxy reports whether r is the route that the proxy names, or a narrower loose one.
func (m model) survivesProxy(r *route) bool { return r == m.named || r.Loose && r.isNarrower(m.named) }

func (m model) isOnLoosePath(r *route) bool {
	return r.Loose && slices.ContainsFunc(lenientSegments(m.path), func(segments []string) bool {
		_, ok := r.respell(segments)
		return ok
	})
}

// overrides returns the other methods that the request names.
func (m model) overrides(method string, header http.Header) []string {
	values := slices.Concat(header.Values("X-HTTP-Method-Override"), header.Values("X-HTTP-Method"), header.Values("X-Method-Override"))
	for name, list := range m.query {
		if strings.EqualFold(name, "_method") {
			values = append(values, list...)
		}
	}
	methods := strings.Fields(strings.ToUpper(strings.ReplaceAll(strings.Join(values, " "), ",", " ")))
	return slices.Compact(slices.Sorted(slices.Values(slices.DeleteFunc(methods, func(s string) bool { return s == method }))))
}

func (m model) looseMatches(method string) (matches, displaced []reading) {
	exact := m.routes.exact(m.host, method, exactSegments(m.path))
	for _, segments := range lenientSegments(m.path) {
		for _, r := range m.routes {
			respelled, ok := r.respell(segments)
			listed := method
			if r.methodRank(method) == 0 {
				listed, ok = r.Methods[0], ok && m.hasBody
			}
			if !ok || !r.Loose || m.routes.exact(m.host, listed, respelled[:len(r.segments)]) != r {
				continue
			}
			switch match := (reading{r, method, m.seenBy(r, respelled)}); {
			case exact == nil || exact == r || !m.keeps(exact, r, method, segments):
				matches = append(matches, match)
			case exact.hostRank(m.host) > r.hostRank(m.host):
				displaced = append(displaced, match)
			}
		}
	}
	return matches, displaced
}

// keeps reports whether the exact route keeps a request from a loose one, which matches segments.
func (m model) keeps(exact, loose *route, method string, segments []string) bool {
	if exact.hasPath(loose.segments) && loose.hasPath(exact.segments) {
		return len(exact.Methods) > 0
	}
	_, matches := exact.respell(segments)
	if loose.methodRank(method) == 0 && exact.pathRank() > loose.pathRank() {
		return matches // the loose route's host counts only for its own methods
	}
	return matches && exact.compare(loose, m.host) >= 0
}

// seenBy returns the path that the limits of a loose route see. Below a literal path, that is in
// lower case unless the request spells the route's part exactly.
func (m model) seenBy(r *route, respelled []string) []string {
	if r.hasParams() {
		return respelled
	}
	if sent := exactSegments(m.path); len(r.segments) > 0 && r.hasPath(sent) {
		return exactSegments(url.PathEscape(strings.ReplaceAll(strings.Join(sent, "/"), `\`, "/")))
	}
	return split(strings.ToLower(strings.Join(respelled, "/")))
}
