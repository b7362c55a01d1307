package target

import (
	"net/url"
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/noriahq/noria/internal/policy"
)

// An application that parses its target as a URL reference takes the first segment of //public/orders
// for a host, and serves /orders. Clients whose base URL ends in a slash send such paths too, and
// may have signed them, so the slashes are merged only if that second reading has a guard of its own.

// mergeIfGuarded returns the URL with which the application must get the request, whose routing is first.
func (c *validation) mergeIfGuarded(first policy.Routing) *url.URL {
	u := c.request.URL
	if !strings.Contains(u.Path, "//") {
		return u
	}
	prefix, forwarded := c.cutReplacedPrefix(first.Route, escapedPath(u))
	merged := prefix + "/" + strings.TrimLeft(forwarded, "/")
	for strings.HasPrefix(forwarded, "//") { // each further server may remove another host
		host, afterHost, _ := strings.Cut(strings.TrimLeft(forwarded, "/"), "/")
		forwarded = "/" + afterHost
		if second := withPath(u, prefix+forwarded); c.addsGuard(first, second) || c.hostAddsGuard(first, host, second) {
			return withPath(u, merged)
		}
	}
	return u
}

// cutReplacedPrefix splits an escaped path where the one that the application gets begins. That is ""
// if the route puts its own in front.
func (c *validation) cutReplacedPrefix(route *policy.Route, path string) (prefix, forwarded string) {
	switch {
	case !c.IsGateway:
		return "", path
	case len(route.UpstreamPath) > len("/"), !slices.ContainsFunc(route.Upstreams, func(u *url.URL) bool { return !hasPath(u) }):
		return path, ""
	case route.UpstreamPath == "":
		return "", path
	}
	forwarded = path
	for range depthOf(route) {
		forwarded = strings.TrimLeft(forwarded, "/")
		name, _, _ := strings.Cut(forwarded, "/")
		forwarded = forwarded[len(name):]
	}
	return path[:len(path)-len(forwarded)], forwarded
}

// addsGuard reports whether the request would meet a guard with the URL u that first lacks.
func (c *validation) addsGuard(first policy.Routing, u *url.URL) bool {
	r := c.request
	if hasDotSegment(r.URL.Path) || !c.work.spend(u.Path) { // the readings of dot segments multiply with these
		return true
	}
	second, rejection := c.route(u)
	if rejection != nil || !first.Covers(second, policy.Attributes{Host: r.Host, Method: strings.ToUpper(r.Method), Query: u.RawQuery}) {
		return true
	}
	if !c.IsGateway {
		return false
	}
	have, need := Strictest(first), Strictest(second)
	if need.MaxBody < have.MaxBody || need.MaxHeader < have.MaxHeader || have.ForwardPreflights && !need.ForwardPreflights {
		return true
	}
	// On LLM and MCP routes, the path also determines what a request costs.
	return need.Kind == policy.MCP ||
		need.Kind != policy.HTTP && (second.Route != first.Route || !c.SameMetering(first.Route, r.Method, r.URL.Path, u.Path))
}

// hostAddsGuard is addsGuard for an application that also routes by the host that it has found.
func (c *validation) hostAddsGuard(first policy.Routing, host string, u *url.URL) bool {
	if !slices.ContainsFunc(c.policy.Routes, func(r *policy.Route) bool { return len(r.Hosts) > 0 }) {
		return false
	}
	if strings.ContainsAny(host, "%@") || !httpguts.ValidHostHeader(host) { // URL parsers may turn it into any host
		return true
	}
	sent := c.request
	defer func() { c.request = sent }()
	c.request = new(*sent)
	c.request.Host = host
	return !c.match(u).IsUnrouted && c.addsGuard(first, u)
}

// withPath returns a copy of u with a path that is part of escapedPath(u).
func withPath(u *url.URL, escaped string) *url.URL {
	c := *u
	c.Path, _ = url.PathUnescape(escaped) // it was cut at slashes, so its escapes are whole
	if c.RawPath != "" {
		c.RawPath = escaped
	}
	return &c
}
