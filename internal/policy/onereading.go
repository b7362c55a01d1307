package policy

import "strings"

// Most requests have only their exact route. This file recognizes them without matching them
// loosely, which would take three times as long.

// routeTraits summarize all routes of a policy.
type routeTraits struct {
	depth           int  // the most segments of a path
	isLenient       bool // a route can match a plain path loosely: it is Loose, or has capitals
	dependsOnMethod bool
	hasKeyFields    bool
}

func (t *routeTraits) add(r *Route) {
	t.depth = max(t.depth, strings.Count(r.foldedPath, "/"))
	t.isLenient = t.isLenient || r.Loose || foldCase(r.shape()) != r.shape()
	t.dependsOnMethod = t.dependsOnMethod || r.dependsOnMethod
	t.hasKeyFields = t.hasKeyFields || len(r.keyFields) > 0
}

// hasOneReading reports whether q certainly has no other reading than its exact one, whatever its body.
func (t *routeTable) hasOneReading(q looseRequest, path string, header map[string][]string) bool {
	switch all := t.traits; {
	case all.isLenient || !isPlain(path, all.depth):
		return false
	case !all.dependsOnMethod:
		return true
	case all.hasKeyFields && (q.hasBody || q.query != ""), q.hasBody && MayHaveForm(q.method, header):
		return false
	}
	return len(methodOverrides(header, q.query)) == 0
}

// isPlain reports whether all servers split path alike, and its first segments have no other spelling.
func isPlain(path string, segments int) bool {
	if !strings.HasPrefix(path, "/") {
		return false
	}
	for i := 1; i < len(path); i++ {
		switch c := path[i]; {
		case 'a' <= c && c <= 'z':
		case c <= ' ' || c > '~' || c == ';' || c == '\\', path[i-1] == '/' && (c == '/' || c == '.'):
			return false
		case c == '/':
			segments--
		case segments > 0 && (c == '.' || 'A' <= c && c <= 'Z'):
			return false
		}
	}
	return true
}
