package differential

import (
	"cmp"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/noriahq/noria/e2e/internal/bypass"
)

// A model is a request under a policy. It finds the request's routes, and what their guards decide.
type model struct {
	entry  entryPoint
	routes routes
	named  *route // the route that the proxy names at /v1/auth

	isReleased bool // it has the rules of the last release

	host, method string // as routes match them
	path         string // as it is sent
	header       http.Header
	query        url.Values
	hasBody      bool
	formMethods  []string // the overrides near the beginning of its form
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
		target, _, _ = strings.Cut(target, "#")
	} else {
		m.formMethods = r.FormMethods()
	}
	if u, err := url.ParseRequestURI(target); err == nil {
		m.host, m.path, m.query = cmp.Or(u.Host, r.Host), cmp.Or(u.RawPath, u.EscapedPath()), u.Query()
	}
	m.host, _, _ = strings.Cut(strings.ToLower(m.host), ":")
	m.host = strings.TrimSuffix(m.host, ".")
	return m
}

func (m model) asReleased() model {
	m.isReleased, m.formMethods = true, nil
	return m
}

// guardsSpellings reports whether r's guards also apply to other spellings and method overrides.
func (m model) guardsSpellings(r *route) bool { return r.isLoose() || !r.isStrict() && !m.isReleased }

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

// A routing has the readings of a request.
type routing struct {
	exact      []reading // at most one
	loose      []reading
	overridden []reading // the loose matches of a method override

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
	case slices.ContainsFunc(own.loose, func(r reading) bool { return r.isLoose() && listsOptions(r) }):
		own.exact, own.overridden = append(own.exact, announced.own()...), append(own.overridden, announced.overridden...)
	case !announced.isUnrouted:
		announced.overridden = append(announced.overridden, slices.DeleteFunc(own.all(), func(r reading) bool { return !listsOptions(r) })...)
		return announced
	}
	return own
}

func (m model) routingFor(method string, header http.Header) (g routing) {
	segments := exactSegments(m.path)
	exact := m.routes.exact(m.host, method, segments)
	g.loose = m.looseMatches(method, exact)
	overrides := m.overrides(method, header)
	g.hasConflictingOverrides = len(overrides) > 1 && slices.ContainsFunc(m.routes, m.isOnLoosePath)
	if m.isReleased && len(overrides) > 1 {
		overrides = nil
	}
	overrides = slices.DeleteFunc(append(overrides, m.formMethods...), func(other string) bool { return other == method })
	for _, other := range overrides {
		g.overridden = append(g.overridden, m.looseMatches(other, exact)...)
	}
	if m.named != nil && exact != m.named && (exact == nil || !exact.isLoose() || !exact.isNarrower(m.named)) {
		isReplaced := func(r reading) bool { return !m.survivesProxy(r.route) || r.route == exact && m.isPlainFor(exact) }
		if exact != nil {
			g.loose = append(g.loose, reading{exact, method, segments})
		}
		g.loose, g.overridden = slices.DeleteFunc(g.loose, isReplaced), slices.DeleteFunc(g.overridden, isReplaced)
		exact = m.named
		for _, other := range overrides {
			if !m.isReleased && !exact.isStrict() {
				g.overridden = append(g.overridden, reading{exact, other, segments})
			}
		}
	}
	if exact != nil {
		g.exact = []reading{{exact, method, segments}}
	}
	g.isUnrouted = exact == nil && !slices.ContainsFunc(g.loose, func(r reading) bool { return r.isLoose() && r.methodRank(method) > 0 })
	return g
}

// isPlainFor reports whether the path is spelled so that a proxy's location for r would have matched it.
func (m model) isPlainFor(r *route) bool {
	segments := exactSegments(m.path)
	path, hasSlash := strings.CutSuffix(decode(m.path), "/")
	return m.path == (&url.URL{Path: decode(m.path)}).EscapedPath() && slices.Equal(strings.Split(path, "/")[1:], segments) &&
		(len(segments) > len(r.segments) || path == "" || hasSlash == strings.HasSuffix(r.Path, "/"))
}

// survivesProxy reports whether r is the route that the proxy names, or a narrower one that guards other spellings.
func (m model) survivesProxy(r *route) bool {
	return r == m.named || m.guardsSpellings(r) && r.isNarrower(m.named)
}

func (m model) isOnLoosePath(r *route) bool {
	return r.isLoose() && (m.isReleased || r.hostRank(m.host) > 0) && slices.ContainsFunc(lenientSegments(m.path), func(segments []string) bool {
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

// looseMatches returns the routes whose guards the request meets if it is read with method. sentTo is
// its exact route for its own method, or nil.
func (m model) looseMatches(method string, sentTo *route) (matches []reading) {
	exact := m.routes.exact(m.host, method, exactSegments(m.path))
	for _, segments := range lenientSegments(m.path) {
		for _, r := range m.routes {
			respelled, ok := r.respell(segments)
			listed := method
			if r.methodRank(method) == 0 {
				listed, ok = r.Methods[0], ok && m.hasBody && r.isLoose()
			}
			if ok && m.guardsSpellings(r) && (r.isLoose() || sentTo == nil || r.sharesUpstream(sentTo)) &&
				m.routes.exact(m.host, listed, respelled[:len(r.segments)]) == r &&
				(exact == nil || exact == r || !m.keeps(exact, r, method, segments)) {
				matches = append(matches, reading{r, method, m.seenBy(r, respelled)})
			}
		}
	}
	return matches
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

// seenBy returns the path that the limits of a route see. With loose: true, that is in lower case below
// a literal path, unless the request spells the route's part exactly.
func (m model) seenBy(r *route, respelled []string) []string {
	if sent := exactSegments(m.path); !r.isLoose() && r.hasPath(sent) {
		return sent
	}
	if r.hasParams() || !r.isLoose() {
		return respelled
	}
	if sent := exactSegments(m.path); len(r.segments) > 0 && r.hasPath(sent) {
		return exactSegments(url.PathEscape(strings.ReplaceAll(strings.Join(sent, "/"), `\`, "/")))
	}
	return split(strings.ToLower(strings.Join(respelled, "/")))
}

var ordinaryPath = regexp.MustCompile(`^(/[a-z0-9]+)*/?$`)

// isOrdinary reports whether the request has the valid key, an exact path, and nothing that changes its path or method.
func (m model) isOrdinary() bool {
	return m.path != "" && ordinaryPath.MatchString(m.path) && m.header.Get("X-Api-Key") == bypass.APIKey &&
		len(m.overrides(m.method, m.header))+len(m.formMethods) == 0 && !m.hasPathHeader()
}

// pathHeaders are those that the release has passed on from a trusted proxy.
var pathHeaders = []string{"X-Original-Url", "X-Rewrite-Url"}

func (m model) hasPathHeader() bool {
	return slices.ContainsFunc(pathHeaders, func(name string) bool { return m.header.Get(name) != "" })
}
