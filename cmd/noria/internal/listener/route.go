package listener

import (
	"net/http"
	"strings"

	"github.com/noriahq/noria/internal/port/shed"
)

// A Route is a path of an HTTP port, or a method of a gRPC port.
type Route struct {
	// Method is the HTTP method, or "" for all. GET includes HEAD.
	Method string

	// Path follows http.ServeMux for a trailing slash or {$}. Any other trailing {name} matches the
	// rest of the path, and "" matches everything. Paths are not cleaned. The first match wins.
	Path string

	Access    Access
	Priority  Priority
	Entry     shed.Entry   // label for request counts
	AnyOrigin bool         // allow cross-origin browser requests
	Handler   http.Handler // nil for gRPC
}

// A Priority determines which requests an overloaded node sheds first.
type Priority int

// The priorities. All but Exempt map to those of package shed.
const (
	Check    Priority = iota // the default
	Critical                 // health checks; never shed
	Release                  // returns tokens or slots; never shed for CPU load
	Read                     // shed first
	Exempt                   // never shed or counted; HTTP only
)

func (r *Route) kind() shed.Kind {
	return shed.Kind{
		Entry: r.Entry, Priority: [...]shed.Priority{
			Check: shed.Check, Critical: shed.Vital, Release: shed.Give, Read: shed.Read, Exempt: shed.Vital,
		}[r.Priority],
	}
}

type parsedRoute struct {
	Route
	prefix   string
	isPrefix bool
}

// parseRoutes fails if k cannot enforce a route's Access.
func parseRoutes(routes []Route, k *Guard) ([]parsedRoute, error) {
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

func (m *parsedRoute) matches(path string) bool {
	return m.prefix == path || m.isPrefix && strings.HasPrefix(path, m.prefix)
}

func (m *parsedRoute) allowsMethod(method string) bool {
	return m.Method == "" || m.Method == method || m.Method == http.MethodGet && method == http.MethodHead
}

// findRoute returns the first match, or nil. Among routes with that Path, it prefers one that allows method.
func findRoute(all []parsedRoute, method, path string) (found *parsedRoute) {
	for i := range all {
		m := &all[i]
		switch {
		case !m.matches(path), found != nil && found.Path != m.Path:
		case m.allowsMethod(method):
			return m
		case found == nil:
			found = m
		}
	}
	return found
}
