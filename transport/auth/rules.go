package auth

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/admit/target"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/problem"
)

// rules are a policy, prepared for serving requests.
type rules struct {
	*admit.Version
	authRoutes  map[string]*authRoute // by the route's name
	unsupported map[string]string     // why each such gateway route cannot serve sub-requests
	attrs       []*forwardedAttr      // all, used or not
	warned      atomic.Bool           // an untrusted proxy was logged
}

// An authRoute is a route with the forwarded attributes that its limits read.
type authRoute struct {
	route *policy.Route
	attrs []*forwardedAttr
}

// prepareRules returns a function that makes h serve v.
func (h *Handler) prepareRules(v *admit.Version) (use func(), err error) {
	if err := Check(v.Policy); err != nil {
		return nil, err
	}
	clientHeader := v.Callers.ClientHeader()
	r := &rules{Version: v, authRoutes: map[string]*authRoute{}, unsupported: map[string]string{}, attrs: allForwardedAttrs(clientHeader)}
	for _, route := range v.Policy.Routes {
		if why := unsupportedReason(route); why != "" {
			r.unsupported[route.Name] = why
			continue
		}
		r.authRoutes[route.Name] = &authRoute{route: route, attrs: attrsUsedBy(route, clientHeader)}
	}
	return func() { h.rules.Store(r) }, nil
}

// routingOf validates the original request r, for which the proxy has named a route, and returns its
// routes or its rejection. A subrequest cannot edit r, so it rejects what the gateway would edit.
func (rs *rules) routingOf(r *http.Request, named *policy.Route) (policy.Routing, *problem.Problem) {
	reroute := func(g policy.Routing, u *url.URL) policy.Routing { return rs.onNamedRoute(g, named, r, u) }
	to, rejection := target.Validator{Match: matchOriginal, Reroute: reroute}.Validate(rs.Policy, r)
	switch name := cmp.Or(strings.ToUpper(target.PathHeader(r)), admit.FindHeaderAlias(r.Header, rs.Policy)); {
	case name != "": // the proxy would pass it on, and replaces only the exact name of an identity header
		return to.Routing, problem.BadRequest(fmt.Sprintf("The header %q is reserved for the proxy. Send the request without it", name))
	case rejection != nil:
		return to.Routing, rejection
	case to.URL != r.URL:
		return to.Routing, problem.BadRequest("The path begins with //, so servers may take its first segment for a host. Send one slash")
	}
	return rs.withoutGatewayRoutes(to.Routing, named)
}

// matchOriginal assumes a body wherever one is usual, because sub-requests do not tell.
func matchOriginal(p *policy.Policy, r *http.Request, u *url.URL, _ []string) policy.Routing {
	return p.Routing(r.Host, r.Method, u, r.Header, r.Method != http.MethodGet && r.Method != http.MethodHead && r.Method != http.MethodOptions)
}

// onNamedRoute returns g with named in place of the exact route. Narrower routes still apply, because
// no proxy's routing knows all the spellings that they match. By default, one that the proxy has
// passed over for a plainly spelled request is left out: only its need for credentials remains.
func (rs *rules) onNamedRoute(g policy.Routing, named *policy.Route, sent *http.Request, u *url.URL) policy.Routing {
	applies := func(r *policy.Route) bool { return r == named || addsGuards(r, named) }
	isPassedOver := g.Exact != nil && !g.Exact.Loose && isPlain(u, g.Exact)
	if applies(g.Exact) && (g.Exact == named || g.Exact.Loose) {
		return g
	}
	own, first := policy.Reading{Route: named, Path: u.Path}, g.Reading
	g.IsUnrouted = false
	if !applies(g.Route) || g.Route != named && !g.Route.Loose {
		g.Reading = policy.Reading{Route: named}
		g.Path, _ = named.Respell(u)
		g.Others = append(g.Others, first)
	}
	g.Others = slices.DeleteFunc(g.Others, func(r policy.Reading) bool {
		return !applies(r.Route) || isPassedOver && r.Route == g.Exact
	})
	if g.Reading != own {
		g.Others = append(g.Others, own)
	}
	if !named.Strict {
		for _, method := range rs.Policy.Overrides(sent.Method, sent.Header, u.RawQuery) {
			g.Others = append(g.Others, policy.Reading{Route: named, Method: method, Path: u.Path})
		}
	}
	return g
}

// addsGuards reports whether r, which may be nil, guards its requests although the proxy names another route.
func addsGuards(r, named *policy.Route) bool { return r != nil && !r.Strict && isNarrower(r, named) }

// isPlain reports whether a proxy could not have missed that u is for r: its path has no needless
// escapes, dot segments or repeated slashes, and does not differ from r's by a trailing slash.
func isPlain(u *url.URL, r *policy.Route) bool {
	trimmed, hasSlash := strings.CutSuffix(u.Path, "/")
	if u.RawPath != "" || path.Clean(u.Path) != cmp.Or(trimmed, "/") {
		return false
	}
	isSubpath := strings.Count(trimmed, "/") > strings.Count(strings.TrimSuffix(r.Path, "/"), "/")
	return isSubpath || trimmed == "" || hasSlash == strings.HasSuffix(r.ExactPath, "/")
}

// withoutGatewayRoutes rejects a request that matches a route whose limits only a gateway can
// enforce. If those are all shadow limits, it leaves the route out instead.
func (rs *rules) withoutGatewayRoutes(g policy.Routing, named *policy.Route) (policy.Routing, *problem.Problem) {
	needsGateway := func(r policy.Reading) bool { return rs.authRoutes[r.Route.Name] == nil }
	for r := range g.All() {
		if needsGateway(r) && slices.ContainsFunc(r.Route.Limits, func(l *policy.Limit) bool { return !l.Shadow }) {
			return g, target.Unenforceable(r.Route, "this proxy")
		}
	}
	g.Others = slices.DeleteFunc(g.Others, needsGateway)
	if needsGateway(g.Reading) {
		g.Route = named
	}
	return g, nil
}

// isNarrower reports whether other's path includes r's and more, or they match the same paths and
// only r lists methods.
func isNarrower(r, other *policy.Route) bool {
	return includesPath(other, r) && (!includesPath(r, other) || len(r.Methods) > 0 && len(other.Methods) == 0)
}

// includesPath reports whether outer matches every path that inner does.
func includesPath(outer, inner *policy.Route) bool {
	if outer.PathParams == nil && inner.PathParams == nil {
		return strings.HasPrefix(inner.Path+"/", strings.TrimSuffix(outer.Path, "/")+"/")
	}
	isSlash := func(r rune) bool { return r == '/' }
	segments := strings.FieldsFunc(inner.Path, isSlash)
	for i, want := range strings.FieldsFunc(outer.Path, isSlash) {
		isParam := outer.PathParams != nil && outer.PathParams[i] != ""
		if i == len(segments) || !isParam && segments[i] != want {
			return false
		}
	}
	return true
}

// Check returns an error wrapping ErrConfig if a route without upstreams has limits that
// sub-requests cannot enforce. It opens no files.
func Check(p *policy.Policy) error {
	for _, route := range p.Routes {
		if why := unsupportedReason(route); why != "" && len(route.Upstreams) == 0 {
			return fmt.Errorf("%w: %s; add upstreams to make it a gateway route, or use a limit that counts requests on arrival",
				ErrConfig, why)
		}
	}
	return nil
}

func unsupportedReason(route *policy.Route) string {
	for _, l := range route.Limits {
		if !l.Count.IsZero() {
			return fmt.Sprintf("route %s has limit %s with count, which /v1/auth cannot enforce because it does not see the response status",
				route.Name, l.Name)
		}
		if l.Uses("body") {
			return fmt.Sprintf("route %s has limit %s with a body field, which /v1/auth cannot enforce because it does not see the body",
				route.Name, l.Name)
		}
		if l.Unit != policy.Requests {
			return fmt.Sprintf("route %s has limit %s with unit %s, which a sub-request cannot enforce because it does not see the request finish",
				route.Name, l.Name, l.Unit)
		}
	}
	return ""
}
