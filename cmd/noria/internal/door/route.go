package door

import (
	"net/http"
	"strings"

	"github.com/noriahq/noria/transport/shed"
)

// A Route is a path of an HTTP port, or a method of a gRPC port.
type Route struct {
	// Method is the HTTP method, or "" for all. GET includes HEAD.
	Method string

	// Path matches as a pattern of http.ServeMux does if it ends with a slash or with {$}. Any other {name} at its end stands for
	// the rest of a path, and "" matches all requests. Paths are not cleaned. The first route that matches answers.
	Path string

	Access   Access
	Priority Priority
	Entry    shed.Entry   // the name under which requests are counted
	AnySite  bool         // whether browsers may call it for pages of other sites
	Handler  http.Handler // nil for gRPC
}

// A Priority decides which requests an overloaded node refuses first.
type Priority int

// The priorities. All but Exempt are those of package shed.
const (
	Check Priority = iota // the default
	Vital
	Give
	Read
	Exempt // neither refused nor counted in metrics; only for HTTP
)

// kind returns the kind of r's requests for the gate.
func (r *Route) kind() shed.Kind {
	return shed.Kind{Entry: r.Entry, Priority: [...]shed.Priority{Check: shed.Check, Vital: shed.Vital, Give: shed.Give, Read: shed.Read, Exempt: shed.Vital}[r.Priority]}
}

// A parsedRoute is a route whose path has been parsed.
type parsedRoute struct {
	Route
	prefix string
	below  bool // whether it matches all paths that begin with prefix
}

// parseRoutes parses the routes. It returns an error if k cannot enforce the access of one.
func parseRoutes(routes []Route, k *Lock) ([]parsedRoute, error) {
	all := make([]parsedRoute, len(routes))
	for i, r := range routes {
		if err := k.check(r.Path, r.Access); err != nil {
			return nil, err
		}
		prefix, name, wild := strings.Cut(r.Path, "{")
		all[i] = parsedRoute{r, prefix, name != "$}" && (wild || prefix == "" || strings.HasSuffix(prefix, "/"))}
	}
	return all, nil
}

// matches reports whether path belongs to m.
func (m *parsedRoute) matches(path string) bool {
	return m.prefix == path || m.below && strings.HasPrefix(path, m.prefix)
}

// takes reports whether m serves the HTTP method.
func (m *parsedRoute) takes(method string) bool {
	return m.Method == "" || m.Method == method || m.Method == http.MethodGet && method == http.MethodHead
}

// findRoute returns the first of all that matches path, or nil. Of several routes with its Path, it prefers one that takes
// the method.
func findRoute(all []parsedRoute, method, path string) (found *parsedRoute) {
	for i := range all {
		m := &all[i]
		switch {
		case !m.matches(path), found != nil && found.Path != m.Path:
		case m.takes(method):
			return m
		case found == nil:
			found = m
		}
	}
	return found
}
