// Package target finds the routes of a request, and validates its method and target, so that an
// upstream or handler gets only the request that was checked. The gateway, /v1/auth and policy
// middleware all route through it.
//
// An application may read a request in other ways than the policy does. Such a reading never removes
// a guard. It adds those of its route (policy.Routing), is ruled out by editing the request (Target),
// or gets the request rejected.
package target

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/problem"
)

// A Validator has what differs between the entry points.
type Validator struct {
	// Match returns the routing that r would have with the URL u, and a form that names formMethods.
	Match func(p *policy.Policy, r *http.Request, u *url.URL, formMethods []string) policy.Routing

	// FormMethods are from ReadForm. Default: none.
	FormMethods []string

	// Reroute, if not nil, changes the routing of the request, and of other paths with the same exact route.
	Reroute func(g policy.Routing, u *url.URL) policy.Routing

	// IsGateway is set if the entry point forwards requests to the routes' upstreams, and enforces
	// their size bounds. It requires SameMetering.
	IsGateway bool

	// SameMetering reports whether two decoded paths cost the same on route.
	SameMetering func(route *policy.Route, method, a, b string) bool
}

// A Target is a valid request's routing, and how the application must receive it.
type Target struct {
	policy.Routing
	Host string   // in the spelling that was matched
	URL  *url.URL // the request's own, unless its leading slashes have to be merged

	// NeedsForm is set if the request's form could add guards. An entry point that has the body must
	// then call ReadForm, and validate the request again if that finds a method.
	NeedsForm bool
}

// Match is the usual Validator.Match.
func Match(p *policy.Policy, r *http.Request, u *url.URL, formMethods []string) policy.Routing {
	return p.Routing(r.Host, r.Method, u, r.Header, r.ContentLength != 0, formMethods...)
}

// Validate returns the target of r, which has been through Normalize. It rejects a target without
// a path, a path whose dot segments affect its routes or metering, or lead out of the upstream's
// prefix, ambiguous path parameters, and a request whose routes have guards that cannot be combined.
//
// Conditions and keys also depend on the caller and the body, so admit.Request compares those
// among the readings of dot segments once it knows them.
func (v Validator) Validate(p *policy.Policy, r *http.Request) (Target, *problem.Problem) {
	// A path that is merely relative comes from http.StripPrefix, not from a client.
	if u := r.URL; u.Opaque != "" || u.Path == "*" || u.Path == "" {
		return Target{}, problem.BadRequest("The request target has no path. Send a path that starts with /")
	}
	c := validation{Validator: v, policy: p, request: r, work: maxWork}
	routing, rejection := c.route(r.URL)
	if rejection != nil {
		return Target{}, rejection
	}
	to := Target{Routing: routing, Host: matchedHost(r.Host, routing.Route), URL: c.mergeIfGuarded(routing)}
	to.NeedsForm = c.dependsOnMethod && r.ContentLength != 0 && r.Body != nil && policy.MayHaveForm(r.Method, r.Header)
	return to, nil
}

// A validation is the state of one call of Validate.
type validation struct {
	Validator
	policy  *policy.Policy
	request *http.Request
	work    budget
	exact   *policy.Route // of the request as sent

	dependsOnMethod bool // in any reading so far
}

// match returns the routing that the request would have with the path of u.
func (c *validation) match(u *url.URL) policy.Routing {
	if query := c.request.URL.RawQuery; u.RawQuery != query {
		u = &url.URL{Path: u.Path, RawPath: u.RawPath, RawQuery: query}
	}
	g := c.Match(c.policy, c.request, u, c.FormMethods)
	c.dependsOnMethod = c.dependsOnMethod || g.DependsOnMethod
	return g
}

// route returns the routing that the request would have with the URL u, or its rejection.
func (c *validation) route(u *url.URL) (policy.Routing, *problem.Problem) {
	routing, readings := c.match(u), readDotSegments(u, &c.work)
	if c.policy.HasPathParams {
		if rejection := c.checkParams(u, routing, readings != nil); rejection != nil {
			return routing, rejection
		}
	}
	if readings != nil && !c.agree(u, routing, readings) {
		return routing, Ambiguous()
	}
	if readings != nil && routing.Exact != nil && routing.Exact.Loose { // it may respell another reading, if not this one
		routing.Others = append(routing.Others, policy.Reading{Route: routing.Exact, Path: u.Path})
	}
	if u == c.request.URL {
		c.exact = routing.Exact
	}
	if c.Reroute != nil && routing.Exact == c.exact {
		routing = c.Reroute(routing, u)
	}
	return c.checkRoutes(routing)
}

// checkRoutes returns routing with a route that serves it, if it has any, or else its rejection.
func (c *validation) checkRoutes(routing policy.Routing) (policy.Routing, *problem.Problem) {
	switch {
	case routing.IsUnrouted:
		return routing, problem.NoRoute("No route matches this host, method and path")
	case routing.HasConflictingOverrides:
		return routing, problem.BadRequest("The request has a method override with more than one value. Send at most one override")
	}
	for _, other := range routing.Others {
		if routing.Route == nil { // only another spelling or a method override has given it a route
			routing.Reading = other
		}
		if !routing.Route.Enforces(other.Route) {
			return routing, Unenforceable(other.Route, "route "+routing.Route.Name)
		}
	}
	return routing, nil
}

// agree reports whether all readings of u's dot segments have the routes, metering and upstream prefix of routing.
func (c *validation) agree(u *url.URL, routing policy.Routing, readings *Readings) bool {
	if readings.IsIncomplete || routing.Route != nil && leavesPrefix(routing.Route, readings.Depth) {
		return false
	}
	return !slices.ContainsFunc(readings.Paths, func(path string) bool {
		return !sameRoutes(c.match(Literal(path)), routing) ||
			routing.Route != nil && c.IsGateway && !c.SameMetering(routing.Route, c.request.Method, u.Path, path)
	})
}

func sameRoutes(a, b policy.Routing) bool {
	return a.Route == b.Route && a.Exact == b.Exact && a.HasConflictingOverrides == b.HasConflictingOverrides &&
		hasRoutesOf(a, b) && hasRoutesOf(b, a)
}

// hasRoutesOf reports whether a has each route of b.Others, for the same method.
func hasRoutesOf(a, b policy.Routing) bool {
	return !slices.ContainsFunc(b.Others, func(x policy.Reading) bool {
		isSame := func(y policy.Reading) bool { return x.Route == y.Route && x.Method == y.Method }
		return !isSame(a.Reading) && !slices.ContainsFunc(a.Others, isSame)
	})
}

// Ambiguous returns the rejection of a path whose readings differ.
func Ambiguous() *problem.Problem {
	return problem.BadRequest("The path has . or .. segments, which servers resolve differently. Send it without them")
}

// Unenforceable returns the rejection of a request that may be meant for route, whose guards its server cannot enforce.
func Unenforceable(route *policy.Route, server string) *problem.Problem {
	return problem.BadRequest(fmt.Sprintf("Because of loose matching, %s would serve a request that could be meant for route %s, "+
		"whose limits it cannot enforce. Send the exact path without a method override, or ask the operator for a route that lists the method",
		server, route.Name))
}

// leavesPrefix reports whether a path that climbs to depth leaves what the route puts in front of it.
func leavesPrefix(route *policy.Route, depth int) bool {
	if route.UpstreamPath != "" {
		return depth < depthOf(route)
	}
	return depth < 0 && slices.ContainsFunc(route.Upstreams, hasPath)
}

// depthOf returns the number of segments in route's path.
func depthOf(route *policy.Route) int { return strings.Count(strings.TrimSuffix(route.Path, "/"), "/") }

func hasPath(u *url.URL) bool { return len(u.Path) > len("/") }

// Strictest returns g.Route, which must not be nil, or a copy with the strictest size bounds and
// preflight setting of all g's routes.
func Strictest(g policy.Routing) *policy.Route {
	if len(g.Others) == 0 {
		return g.Route
	}
	s := *g.Route
	for _, other := range g.Others {
		s.MaxHeader, s.MaxBody = min(s.MaxHeader, other.Route.MaxHeader), min(s.MaxBody, other.Route.MaxBody)
		s.MaxBodyPerMessage = s.MaxBodyPerMessage && other.Route.MaxBodyPerMessage
		s.ForwardPreflights = s.ForwardPreflights && other.Route.ForwardPreflights
	}
	return &s
}
