package policy

import (
	"cmp"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/noriahq/noria/bucket/internal/bodyfield"
)

// Applications often treat /login, /LOGIN and /login.json alike. A loose route matches all such
// variants, so that clients cannot evade its limits by respelling a request.

// A candidate is a loose route whose path matches that of a request.
type candidate struct {
	*Route
	respelled string      // the route's path, with the request's parameter values
	matched   lenientPath // the request's path
}

// appendCandidates appends the loose routes that match u's path, for any host and method.
func (t *routeTable) appendCandidates(dst []candidate, u *url.URL) []candidate {
	if len(t.loose) == 0 {
		return dst
	}
	paths := lenientPaths(u)
	for _, path := range slices.Compact(paths[:]) {
		for _, r := range t.loose {
			if respelled, _, ok := r.matchLoosely(path); ok {
				dst = append(dst, candidate{r, respelled, path})
			}
		}
	}
	return dst
}

// A looseRequest has what decides whether a candidate matches.
type looseRequest struct {
	host, method, query string
	hasBody             bool
	exact               *Route // the route that matches exactly, or nil
}

// matches reports whether c matches q loosely. Only q's exact route can keep q from c, so making a
// route loose never takes a request from the guards of another.
func (t *routeTable) matches(c candidate, q looseRequest) bool {
	if e := q.exact; e != nil && e != c.Route && e.precedes(c, q) {
		return false
	}
	method := q.method
	if !c.hasMethod(method) {
		if !q.hasBody && !c.hasFieldIn(q.query) {
			return false
		}
		method = c.Methods[0]
	}
	return t.find(q.host, method, c.respelled) == c.Route // the host matches, and has no route that is more specific
}

// matchLoosely returns r's path with the request's parameter values, and the subpath, which is ""
// after a format suffix. The subpath is in lower case, unless r has PathParams.
func (r *Route) matchLoosely(path lenientPath) (respelled, subpath string, ok bool) {
	if r.PathParams != nil {
		return r.fillPath(path)
	}
	rest, ok := strings.CutPrefix(path.folded, strings.TrimSuffix(foldCase(r.Path), "/"))
	if strings.HasPrefix(rest, ".") {
		rest = ""
	}
	return r.Path, rest, ok && (rest == "" || rest[0] == '/')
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

// hasFieldIn reports whether a raw query has a field that a key of r reads from the body.
func (r *Route) hasFieldIn(query string) bool {
	b := Body{fields: bodyfield.OfQuery(query)}
	return slices.ContainsFunc(r.Limits, func(l *Limit) bool {
		return slices.ContainsFunc(l.parts, func(p part) bool { return p.attr == partBody && !b.lacks(p.name) })
	})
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
	if !strings.ContainsFunc(u.Path, func(r rune) bool { return r == ';' || r == '\\' || isBlank(r) }) {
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

// Respell returns the normalized path that limits see, and whether u has exactly the configured
// path. On a Loose route, all variants become r.Path, so none gets its own bucket or evades a
// condition. Parameters keep their values. Other routes use u.Path, and take braces literally for isExact.
func (r *Route) Respell(u *url.URL) (path string, isExact bool) {
	if r.Loose && r.PathParams != nil {
		return r.respellParams(u)
	}
	isExact = u.RawPath == "" && u.Path == r.ExactPath
	if !r.Loose || isExact {
		return u.Path, isExact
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

func (r *Route) respellParams(u *url.URL) (path string, isExact bool) {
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
	if len(a.Others) > 0 {
		return false
	}
	isListed := len(r.Methods) == 0 || slices.Contains(r.Methods, a.Method)
	return !r.Loose || a.IsExactPath && isListed && a.Body.lacks(methodField) && len(methodOverrides(a.Header, a.Query)) == 0
}
