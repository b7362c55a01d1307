package bypass

import (
	"fmt"
	"math/rand/v2"
	"net/url"
	"path"
	"slices"
	"strings"
)

// Endpoints returns the patterns of the handlers that generated policies guard, literals before parameters.
func Endpoints() []string {
	return []string{
		"/shop", "/shop/orders", "/shop/orders/new", "/shop/orders/{id}", "/shop/orders/{id}/items",
		"/docs", "/docs/drafts", "/members", "/members/me", "/members/{id}", "/members/{id}/profile",
	}
}

// A GeneratedPolicy is a set of nested routes. Its methods are a slow model of exact matching, which
// shares no code with the product.
type GeneratedPolicy struct {
	Routes []Route
	focus  string // the first segment of most paths
}

// A Route is a route of a GeneratedPolicy.
type Route struct {
	Name, Path     string
	Hosts, Methods []string
	Limits         []string
	Loose          string // "true", "false", or "" for the default
	IsClosed       bool   // it has anonymous: deny
	HasSmallBody   bool   // its max_body rejects every generated body
	IsElsewhere    bool   // its upstream has another name, although that leads to the same application

	lacksLocation bool // it is loose, so the proxy can name the route for all requests instead
}

// A limitKind is a limit that routes may list.
type limitKind struct {
	name, fields string
	needsKey     bool
	applies      func(method, path string) bool // its condition; nil for none
}

// Limits of these names are special.
const (
	closedLimit   = "closed"    // it denies all
	perRouteLimit = "per-route" // each route has its own bucket
	shadowLimit   = "trial"
	deleteLimit   = "deletes"
)

func limitKinds() []limitKind {
	const open, keyed = "limit: quota 100000000", "key: identity.id, tiers: {anonymous: deny, default: quota 100000000}"
	return []limitKind{
		{name: "members", fields: keyed, needsKey: true},
		{name: "staff", fields: keyed, needsKey: true},
		{name: "visits", fields: open},
		{name: closedLimit, fields: "limit: deny"},
		{name: perRouteLimit, fields: open + ", key: route"},
		{name: shadowLimit, fields: "limit: quota 1, shadow: true"},
		{deleteLimit, keyed + `, when: 'method == "DELETE"'`, true, func(method, _ string) bool { return method == "DELETE" }},
		{"drafts", keyed + `, when: 'path.matches("(?i)drafts")'`, true, func(_, path string) bool { return strings.Contains(path, "drafts") }},
		{"new", keyed + `, when: 'path == "/shop/orders/new" || segment[2] == "me"'`, true, func(_, path string) bool {
			return path == "/shop/orders/new" || strings.HasPrefix(path+"/", "/members/me/")
		}},
		{"outside", keyed + `, when: '!path.startsWith("/docs/")'`, true, func(_, path string) bool { return !strings.HasPrefix(path, "/docs") }},
	}
}

// generatedHosts returns one host for each way in which generated routes can match it.
func generatedHosts() []string { return []string{"api.test", "www.test", "other.example"} }

// generatePolicy returns two to six routes, most of them below one segment. They may be invalid together.
func generatePolicy(random *rand.Rand, setsLoose bool) GeneratedPolicy {
	g := grammar{random: random}
	p := GeneratedPolicy{focus: g.any("/shop", "/shop", "/members", "/docs")}
	paths := []string{"/", "/", "/{section}", "/{section}/orders", p.focus + "/{name}", "/members/me/profile", g.any(Endpoints()...)}
	for _, pattern := range Endpoints() {
		if strings.HasPrefix(pattern, p.focus) {
			paths = append(paths, pattern, pattern)
		}
	}
	hasHosts := g.oneIn(3)
	for n := 2 + random.IntN(5); len(p.Routes) < n; {
		r := Route{Name: fmt.Sprint("r", len(p.Routes)), Path: g.any(paths...), IsClosed: g.oneIn(6), HasSmallBody: g.oneIn(4), IsElsewhere: g.oneIn(12)}
		if setsLoose {
			r.Loose = g.any("true", "true", "false", "")
		}
		if len(p.Routes) == 0 && !g.oneIn(4) {
			r.Path = "/"
		} else {
			r.Methods = strings.Fields(g.rarely(2, "", "GET", "POST", "POST", "DELETE", "GET POST", "PUT DELETE", "HEAD", "OPTIONS"))
		}
		if hasHosts {
			r.Hosts = strings.Fields(g.rarely(2, "", "api.test", "www.test", "*.test"))
		}
		hasRoot := len(p.Routes) > 0 && p.Routes[0].Path == "/" && len(p.Routes[0].Hosts)+len(p.Routes[0].Methods) == 0
		r.lacksLocation = hasRoot && r.Loose == "true" && r.Path != "/" && n%2 == 0
		for !g.oneIn(2) {
			if name := g.rarely(2, "members", limitKinds()[random.IntN(len(limitKinds()))].name); !slices.Contains(r.Limits, name) {
				r.Limits = append(r.Limits, name)
			}
		}
		if !slices.ContainsFunc(p.Routes, r.conflictsWith) {
			p.Routes = append(p.Routes, r)
		}
	}
	return p
}

func (r Route) segments() []string {
	return strings.FieldsFunc(r.Path, func(c rune) bool { return c == '/' })
}

func isParam(segment string) bool { return strings.HasPrefix(segment, "{") }

// conflictsWith reports whether both routes claim a request with the same precedence.
func (r Route) conflictsWith(o Route) bool {
	sameSegment := func(a, b string) bool { return a == b || isParam(a) && isParam(b) }
	sharesMethod := len(r.Methods)+len(o.Methods) == 0 || slices.ContainsFunc(r.Methods, func(m string) bool { return slices.Contains(o.Methods, m) })
	return slices.Equal(r.Hosts, o.Hosts) && slices.EqualFunc(r.segments(), o.segments(), sameSegment) && sharesMethod
}

// Text implements Policy.
func (p GeneratedPolicy) Text(keyFile, upstream string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "trusted_proxies: [127.0.0.0/8]\nidentities: {keys: {file: %q}, anonymous: allow}\nlimits:\n", keyFile)
	for _, l := range limitKinds() {
		if slices.ContainsFunc(p.Routes, func(r Route) bool { return slices.Contains(r.Limits, l.name) }) {
			fmt.Fprintf(&b, "  %s: {%s}\n", l.name, l.fields)
		}
	}
	b.WriteString("routes:\n")
	for _, r := range p.Routes {
		fmt.Fprintf(&b, "  %s: {%s", r.Name, r.fields())
		if upstream != "" {
			b.WriteString(r.gatewayFields(upstream))
			fmt.Fprintf(&b, ", upstream_host: keep, headers: {X-Route-Secret: %s}", r.Name)
		}
		b.WriteString("}\n")
	}
	return b.String()
}

// gatewayFields needs an upstream at 127.0.0.1.
func (r Route) gatewayFields(upstream string) string {
	if r.IsElsewhere {
		upstream = strings.Replace(upstream, "127.0.0.1", "[::ffff:127.0.0.1]", 1)
	}
	text := fmt.Sprintf(", upstreams: [%q]", upstream)
	if r.HasSmallBody {
		text += ", max_body: 4"
	}
	return text
}

func (r Route) fields() string {
	text := fmt.Sprintf("path: %q, limits: [%s]", r.Path, strings.Join(r.Limits, ", "))
	if r.Loose != "" {
		text += ", loose: " + r.Loose
	}
	if r.IsClosed {
		text += ", anonymous: deny"
	}
	if len(r.Hosts) > 0 {
		text += fmt.Sprintf(", hosts: %q", r.Hosts[0])
	}
	if len(r.Methods) > 0 {
		text += ", methods: [" + strings.Join(r.Methods, ", ") + "]"
	}
	return text
}

// String returns the routes of p, one per line.
func (p GeneratedPolicy) String() string {
	var b strings.Builder
	for _, r := range p.Routes {
		fmt.Fprintf(&b, "\n\t%s: {%s%s}", r.Name, r.fields(), r.gatewayFields(anyUpstream))
	}
	return b.String()
}

// RouteAtProxy implements Policy.
func (p GeneratedPolicy) RouteAtProxy(r Request) string {
	switch route := p.ExactRoute(r); {
	case route == nil:
		return ""
	case route.lacksLocation:
		return p.Routes[0].Name
	default:
		return route.Name
	}
}

// ExactRoute returns the route that r has if its path is decoded and resolved, and every route has loose: false. It may be nil.
func (p GeneratedPolicy) ExactRoute(r Request) *Route {
	host, decoded := r.resource()
	return p.route(host, strings.ToUpper(r.Method), Route{Path: path.Clean("/" + decoded)}.segments())
}

// resource returns r's host as routes match it, and its decoded path.
func (r Request) resource() (host, decodedPath string) {
	target, _, _ := strings.Cut(r.Target, "#")
	host = r.Host
	if u, err := url.ParseRequestURI(target); err == nil {
		decodedPath = u.Path
		if u.Host != "" {
			host = u.Host
		}
	}
	host, _, _ = strings.Cut(strings.ToLower(host), ":")
	return strings.TrimSuffix(host, "."), decodedPath
}

// route returns the route with the highest rank, or nil.
func (p GeneratedPolicy) route(host, method string, segments []string) (best *Route) {
	highest := ""
	for i, r := range p.Routes {
		if rank := r.rank(host, method, segments); rank > highest {
			best, highest = &p.Routes[i], rank
		}
	}
	return best
}

// rank has digits for the host, each segment, the end of the path, and the method. It is "" if r does not match.
func (r Route) rank(host, method string, segments []string) string {
	var rank strings.Builder
	// add appends a higher digit for an earlier condition, and reports whether any holds.
	add := func(conditions ...bool) bool {
		i := slices.Index(conditions, true)
		rank.WriteByte(byte('9' - i))
		return i >= 0
	}
	ok := add(slices.Contains(r.Hosts, host), slices.Contains(r.Hosts, "*"+path.Ext(host)), len(r.Hosts) == 0)
	for i, want := range r.segments() {
		ok = ok && i < len(segments) && add(want == segments[i], isParam(want))
	}
	rank.WriteByte('0')
	if !ok || !add(slices.Contains(r.Methods, method), method == "HEAD" && slices.Contains(r.Methods, "GET"), len(r.Methods) == 0) {
		return ""
	}
	return rank.String()
}

// sharesHost reports whether some host matches both routes.
func (r Route) sharesHost(o *Route) bool {
	return slices.ContainsFunc(generatedHosts(), func(host string) bool {
		return Route{Hosts: r.Hosts}.rank(host, "", nil) != "" && Route{Hosts: o.Hosts}.rank(host, "", nil) != ""
	})
}

func (r Route) accepts(method string) bool {
	return Route{Methods: r.Methods}.rank("", strings.ToUpper(method), nil) != ""
}

// clone returns a copy of p whose routes can be changed.
func (p GeneratedPolicy) clone() GeneratedPolicy {
	p.Routes = slices.Clone(p.Routes)
	for i := range p.Routes {
		p.Routes[i].Limits = slices.Clone(p.Routes[i].Limits)
	}
	return p
}

func (p GeneratedPolicy) named(name string) *Route {
	return &p.Routes[slices.IndexFunc(p.Routes, func(r Route) bool { return r.Name == name })]
}
