package policy

import (
	"cmp"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/noriahq/noria/internal/policy/bodyfield"
)

// Applications often treat /login, /LOGIN and /login.json alike. A route's guards apply to all such
// variants, so that clients cannot evade them by respelling a request.

// index derives what loose matching needs from r, whose limits and upstreams are complete.
func (t *routeTable) index(r *Route) {
	r.foldedPath, r.destinations = strings.TrimSuffix(foldCase(r.Path), "/"), r.findDestinations()
	r.dependsOnMethod = r.Loose || len(r.Methods) > 0
	for _, method := range slices.Concat(r.Methods, r.conditionMethods()) {
		setEntry(&t.methods, method, true)
	}
	for _, l := range r.Limits {
		r.dependsOnMethod = r.dependsOnMethod || !l.Clear.IsZero() || l.Uses("method")
		for _, p := range l.parts {
			if p.attr == partBody {
				r.keyFields = append(r.keyFields, p.name)
			}
		}
	}
}

// conditionMethods returns the methods that the conditions of r's limits name.
func (r *Route) conditionMethods() (methods []string) {
	for _, l := range r.Limits {
		if l.when != nil {
			methods = append(methods, l.when.methods...)
		}
	}
	return methods
}

// A candidate is a route whose host and path loosely match those of a request.
type candidate struct {
	*Route
	respelled  string      // the route's path, with the request's parameter values
	hasSubpath bool        // the request's path continues below that
	matched    lenientPath // the request's path
}

// appendCandidates appends the candidates for any method, in file order for each lenient path.
func (t *routeTable) appendCandidates(dst []candidate, host string, u *url.URL) []candidate {
	paths := lenientPaths(u)
	for _, path := range slices.Compact(paths[:]) {
		routes := make([]*Route, 0, 8) // on the stack
		for tree := range t.folded.trees(host) {
			routes = tree.appendFolded(routes, path.folded)
		}
		slices.SortFunc(routes, func(a, b *Route) int { return a.index - b.index })
		for _, r := range slices.Compact(routes) {
			if respelled, subpath, ok := r.matchLoosely(path); ok {
				dst = append(dst, candidate{r, respelled, len(subpath) > len("/"), path})
			}
		}
	}
	return dst
}

// A looseRequest has what decides whether a candidate matches.
type looseRequest struct {
	host, method, query string
	hasBody             bool
	exact               *Route // the route that matches exactly with method, or nil
	sentTo              *Route // the exact route without any method override, or nil
}

// matches reports whether c's guards apply to q. Only q's exact route can keep q from c, so making a
// route loose never takes a request from the guards of another.
func (t *routeTable) matches(c candidate, q looseRequest) bool {
	method := q.method
	switch {
	case c.Strict, q.exact != nil && q.exact != c.Route && q.exact.precedes(c, q):
		return false
	case !c.Loose && q.sentTo != nil && !c.sharesApplication(q.sentTo):
		return false
	case c.hasMethod(method):
	case c.takesOtherMethod(q):
		method = c.Methods[0]
	default:
		return false
	}
	return t.find(q.host, method, c.respelled) == c.Route // no other route is more specific
}

// takesOtherMethod reports whether q may reach the handler of c, although c does not list its method.
// By default, that holds only for the handler of a form, such as a login, at the route's own path.
func (c candidate) takesOtherMethod(q looseRequest) bool {
	isForm := len(c.keyFields) > 0 && !c.hasSubpath && (c.hasMethod("POST") || c.hasMethod("PUT") || c.hasMethod("PATCH"))
	return (c.Loose || isForm) && (q.hasBody || c.hasKeyField(&Body{fields: bodyfield.OfQuery(q.query)}))
}

// hasKeyField reports whether b may have a field that a key of r reads.
func (r *Route) hasKeyField(b *Body) bool {
	return slices.ContainsFunc(r.keyFields, func(name string) bool { return !b.lacks(name) })
}

// matchLoosely returns r's path with the request's parameter values, and the subpath, which is ""
// after a format suffix. The subpath is in lower case, unless r has PathParams.
func (r *Route) matchLoosely(path lenientPath) (respelled, subpath string, ok bool) {
	if r.PathParams != nil {
		return r.fillPath(path)
	}
	rest, ok := strings.CutPrefix(path.folded, r.foldedPath)
	if r.isFormatSuffix(rest) {
		rest = ""
	}
	return r.Path, rest, ok && (rest == "" || rest[0] == '/')
}

// isFormatSuffix reports whether the rest of a path after r's is a suffix such as .json. By default
// it must end the path, because /v1.1/users does not lead to the handlers of /v1.
func (r *Route) isFormatSuffix(rest string) bool {
	return strings.HasPrefix(rest, ".") && (r.Loose || !strings.Contains(rest, "/"))
}

// precedes reports whether r, which matches q, keeps q from c: it has a more specific host or path,
// or the same path and lists the method.
func (r *Route) precedes(c candidate, q looseRequest) bool {
	if r.shape() == c.shape() {
		return len(r.Methods) > 0 && r.hasMethod(q.method)
	}
	if _, _, ok := r.matchLoosely(c.matched); !ok {
		return false
	}
	if byHost := cmp.Compare(r.hostRank(q.host), c.hostRank(q.host)); byHost > 0 || byHost < 0 && c.hasMethod(q.method) {
		return byHost > 0
	}
	return r.outranks(c.Route)
}

// hasMethod includes HEAD in GET, because applications run the same handler for both.
func (r *Route) hasMethod(method string) bool {
	return len(r.Methods) == 0 || slices.Contains(r.Methods, method) || method == "HEAD" && slices.Contains(r.Methods, "GET")
}

var pathParameters = regexp.MustCompile(`;[^/]*`)

// A lenientPath is a request's path as lenient servers read it: with slashes for backslashes, and
// without parameters or whitespace around segments.
type lenientPath struct {
	text   string
	folded string // the foldCase of text
}

// lenientPaths returns two paths, because servers strip parameters before or after decoding escapes.
func lenientPaths(u *url.URL) [2]lenientPath {
	if !needsTrimming(u.Path) {
		path := newLenientPath(u.Path)
		return [2]lenientPath{path, path}
	}
	early, _ := url.PathUnescape(pathParameters.ReplaceAllString(u.EscapedPath(), "")) // whole escapes were removed
	return [2]lenientPath{newLenientPath(trimSegments(early)), newLenientPath(trimSegments(u.Path))}
}

func newLenientPath(path string) lenientPath {
	path = cleanPath(path)
	return lenientPath{path, foldCase(path)}
}

// needsTrimming reports whether trimSegments may change path.
func needsTrimming(path string) bool {
	return strings.ContainsFunc(path, func(r rune) bool { return r == ';' || r == '\\' || isBlank(r) })
}

// trimSegments splits path at backslashes too, and removes parameters and surrounding whitespace.
func trimSegments(path string) string {
	segments := strings.Split(strings.ReplaceAll(path, `\`, "/"), "/")
	for i, segment := range segments {
		name, _, _ := strings.Cut(segment, ";")
		segments[i] = strings.TrimFunc(name, isBlank)
	}
	return strings.Join(segments, "/")
}

// foldCase lowercases s, including letters such as ſ whose uppercase form is ASCII.
func foldCase(s string) string {
	return strings.Map(func(r rune) rune { return unicode.ToLower(unicode.ToUpper(r)) }, s)
}

// isBlank reports whether the trim function of some language removes r.
func isBlank(r rune) bool {
	return r <= ' ' || r >= unicode.MaxASCII && (unicode.IsSpace(r) || unicode.In(r, unicode.Cc, unicode.Cf))
}

// Respell returns the path that r's limits see, and whether u has exactly the configured path. Other
// spellings become r.Path, so none gets its own bucket or evades a condition. Parameters keep their
// values. Only a Loose route changes a path that it matches exactly; others take braces literally for isExact.
func (r *Route) Respell(u *url.URL) (path string, isExact bool) {
	isExact = u.RawPath == "" && u.Path == r.ExactPath
	switch {
	case r.Strict, !r.Loose && r.hasPath(u.Path):
		return u.Path, isExact
	case !r.Loose, r.PathParams != nil:
		return r.respellSegments(u)
	case isExact:
		return u.Path, true
	}
	if rest, ok := strings.CutPrefix(cleanPath(u.Path), r.Path+"/"); ok {
		return r.Path + "/" + strings.ReplaceAll(rest, `\`, "/"), false
	}
	for _, lenient := range lenientPaths(u) {
		if _, subpath, ok := r.matchLoosely(lenient); ok {
			return cleanPath(r.Path + subpath), false
		}
	}
	return u.Path, false
}

// respellSegments is Respell without a change of case below r's path.
func (r *Route) respellSegments(u *url.URL) (path string, isExact bool) {
	for _, lenient := range lenientPaths(u) {
		if filled, subpath, ok := r.fillPath(lenient); ok {
			trailingSlash := strings.TrimPrefix(r.ExactPath, r.Path)
			return filled + subpath, u.RawPath == "" && u.Path == filled+trailingSlash
		}
	}
	return u.Path, false
}

// MayClear reports whether the response may clear limits. That requires a request with only one
// reading, and on a Loose route the exact path and a listed method, because other requests might
// reach a page that checks no password.
func (r *Route) MayClear(a *Attributes) bool {
	if len(a.Others) > 0 || !r.Strict && (a.IsOverridden || !a.Body.lacks(methodField)) {
		return false
	}
	return !r.Loose || a.IsExactPath && (len(r.Methods) == 0 || slices.Contains(r.Methods, a.Method))
}
