package policy

import (
	"net/url"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/noriahq/noria/bucket/internal/bodyfield"
)

// Match is Route for a request with the given URL, which a route with Loose needs: it also looks at the path's escapes, at the
// query, and at whether the request has a body.
func (p *Policy) Match(host, method string, u *url.URL, hasBody bool) *Route {
	best := p.table.find(host, method, u.Path)
	if len(p.table.loose) == 0 {
		return best
	}
	for _, path := range loosePaths(u) {
		for _, r := range p.table.loose {
			if _, ok := r.cutLoosely(path); !ok || best != nil && best.precedes(r, method, path) {
				continue
			}
			own := method
			if !r.hasMethod(method) {
				if !hasBody && !r.hasFieldIn(u.RawQuery) {
					continue
				}
				own = r.Methods[0]
			}
			if p.table.find(host, own, r.Path) == r { // the host matches, and has no route that is more specific
				best = r
			}
		}
	}
	return best
}

// precedes reports whether r keeps a request that also matches loose. path is one of the request's loosePaths.
func (r *Route) precedes(loose *Route, method, path string) bool {
	if r.Path == loose.Path {
		return r == loose || slices.Contains(r.Methods, method)
	}
	rest, ok := strings.CutPrefix(path, foldCase(r.Path))
	return ok && (rest == "" || rest[0] == '/') && len(r.Path) >= len(loose.Path)
}

// cutLoosely reports whether path, one of loosePaths, matches r. It returns the subpath, which is "" after a format suffix.
func (r *Route) cutLoosely(path string) (subpath string, ok bool) {
	rest, ok := strings.CutPrefix(path, strings.TrimSuffix(foldCase(r.Path), "/"))
	if strings.HasPrefix(rest, ".") {
		return "", ok
	}
	return rest, ok && (rest == "" || rest[0] == '/')
}

func (r *Route) hasMethod(method string) bool {
	return len(r.Methods) == 0 || slices.Contains(r.Methods, method)
}

// hasFieldIn reports whether a raw query has a field that a key of r reads from the body.
func (r *Route) hasFieldIn(query string) bool {
	b := Body{bodyfield.OfQuery(query)}
	return slices.ContainsFunc(r.Limits, func(l *Limit) bool {
		return slices.ContainsFunc(l.parts, func(p part) bool { return p.what == partBody && !b.lacks(p.name) })
	})
}

// pathParameters matches the parameters of a path segment.
var pathParameters = regexp.MustCompile(`;[^/]*`)

// loosePaths returns the paths that lenient servers read in u: in lower case, with slashes for backslashes, and without parameters
// and white space around segments. Servers remove parameters before or after they decode escapes, so there are two.
func loosePaths(u *url.URL) [2]string {
	if !strings.ContainsFunc(u.Path, func(r rune) bool { return r == ';' || r == '\\' || isBlank(r) }) {
		path := foldCase(plainPath(u.Path))
		return [2]string{path, path}
	}
	early, _ := url.PathUnescape(pathParameters.ReplaceAllString(u.EscapedPath(), "")) // whole escapes were removed
	paths := [2]string{early, u.Path}
	for i, path := range paths {
		segments := strings.Split(pathParameters.ReplaceAllString(strings.ReplaceAll(path, `\`, "/"), ""), "/")
		for j, segment := range segments {
			segments[j] = strings.TrimFunc(segment, isBlank)
		}
		paths[i] = foldCase(plainPath(strings.Join(segments, "/")))
	}
	return paths
}

// foldCase returns s in lower case, also for letters such as ſ that only their upper case relates to ASCII.
func foldCase(s string) string {
	return strings.Map(func(r rune) rune { return unicode.ToLower(unicode.ToUpper(r)) }, s)
}

// isBlank reports whether the trim function of some language removes r.
func isBlank(r rune) bool {
	return r <= ' ' || r >= unicode.MaxASCII && (unicode.IsSpace(r) || unicode.In(r, unicode.Cc, unicode.Cf))
}

// Respell returns the path that limits see in a request on r for u, and whether u has exactly the path in the policy. If r is Loose,
// all spellings of r.Path become r.Path, so that none gets a bucket of its own or evades a condition. Otherwise the path is u.Path.
func (r *Route) Respell(u *url.URL) (path string, isExact bool) {
	isExact = u.RawPath == "" && u.Path == r.ExactPath
	if !r.Loose || isExact {
		return u.Path, isExact
	}
	if rest, ok := strings.CutPrefix(plainPath(u.Path), r.Path+"/"); ok {
		return r.Path + "/" + rest, false
	}
	for _, loose := range loosePaths(u) {
		if subpath, ok := r.cutLoosely(loose); ok {
			return plainPath(r.Path + subpath), false
		}
	}
	return u.Path, false
}

// MayClear reports whether the response to a request on r may clear limits. On a Loose route, only the exact path and a listed method
// may, because the application might serve any other request with a page that checks no password.
func (r *Route) MayClear(a *Attributes) bool {
	if !r.Loose {
		return true
	}
	const methodField = "_method"
	overrides := func(name string) bool { return len(a.Header[name]) > 0 }
	return a.IsExactPath && r.hasMethod(a.Method) && a.Body.lacks(methodField) && (&Body{bodyfield.OfQuery(a.Query)}).lacks(methodField) &&
		!slices.ContainsFunc([]string{"X-Http-Method-Override", "X-Http-Method", "X-Method-Override"}, overrides)
}
