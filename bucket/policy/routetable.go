package policy

import (
	"cmp"
	"fmt"
	"math"
	"net"
	"net/netip"
	"path"
	"slices"
	"strings"
)

// A routeTable looks up routes by host, then path, then method.
type routeTable struct {
	hosts     map[string]*byPath // by the exact host
	wildcards map[string]*byPath // by the domain after *.
	others    byPath             // routes for all hosts
	loose     []*Route           // those with Loose, which Policy.Routing also tries
}

// A byPath is a tree with one level per path segment.
type byPath struct {
	routes  []*Route           // those whose path ends here
	literal map[string]*byPath // by the next segment
	param   *byPath            // for any next segment
}

// add fails if another route matches the same requests.
func (t *routeTable) add(r *Route) error {
	if t.hosts == nil {
		t.hosts, t.wildcards = map[string]*byPath{}, map[string]*byPath{}
	}
	if r.Loose {
		t.loose = append(t.loose, r)
	}
	for _, h := range r.Hosts {
		in, name := t.hosts, h
		if rest, ok := strings.CutPrefix(h, "*."); ok {
			in, name = t.wildcards, rest
		}
		if in[name] == nil {
			in[name] = &byPath{}
		}
		if err := in[name].add(r, " on "+h); err != nil {
			return err
		}
	}
	if len(r.Hosts) > 0 {
		return nil
	}
	return t.others.add(r, "")
}

// subtree returns the node for a route's shape, and creates it if necessary.
func (p *byPath) subtree(shape string) *byPath {
	for segment, rest := cutSegment(shape); segment != ""; segment, rest = cutSegment(rest) {
		if segment == anySegment {
			p.param = cmp.Or(p.param, &byPath{})
			p = p.param
			continue
		}
		if p.literal[segment] == nil {
			setEntry(&p.literal, segment, &byPath{})
		}
		p = p.literal[segment]
	}
	return p
}

// add fails on a conflict. Routes that list methods sort first.
func (p *byPath) add(r *Route, where string) error {
	p = p.subtree(r.shape())
	for _, o := range p.routes {
		both := func(m string) bool { return slices.Contains(o.Methods, m) }
		switch {
		case (len(o.Methods) == 0) != (len(r.Methods) == 0):
		case o == r:
			return fmt.Errorf("routes.%s.hosts lists %s twice; remove one", r.Name, strings.TrimPrefix(where, " on "))
		case len(r.Methods) > 0 && !slices.ContainsFunc(r.Methods, both):
		case r.PathParams != nil && o.Path != r.Path: // releases without parameters accept both
			r.shadowedBy = o.Name
		default:
			return fmt.Errorf("routes.%s and routes.%s match the same requests: %s%s", o.Name, r.Name, r.Path, where)
		}
	}
	at := len(p.routes)
	for len(r.Methods) > 0 && at > 0 && len(p.routes[at-1].Methods) == 0 {
		at--
	}
	p.routes = slices.Insert(p.routes, at, r)
	return nil
}

func (t *routeTable) find(host, method, path string) *Route {
	host, path = normalizeHost(host), cleanPath(path)
	if r := t.hosts[host].find(method, path); r != nil {
		return r
	}
	for rest := host; len(t.wildcards) > 0; {
		_, after, ok := strings.Cut(rest, ".")
		if !ok {
			break
		}
		rest = after
		if r := t.wildcards[rest].find(method, path); r != nil {
			return r
		}
	}
	return t.others.find(method, path)
}

// find returns the most specific route, or nil: at each segment, a literal beats a parameter, which
// beats a path that has ended. path must come from cleanPath. p may be nil.
func (p *byPath) find(method, path string) *Route {
	if p == nil {
		return nil
	}
	if segment, rest := cutSegment(path); segment != "" {
		if r := p.literal[segment].find(method, rest); r != nil {
			return r
		}
		if r := p.param.find(method, rest); r != nil {
			return r
		}
	}
	if i := slices.IndexFunc(p.routes, func(r *Route) bool { return slices.Contains(r.Methods, method) }); i >= 0 {
		return p.routes[i]
	}
	if i := slices.IndexFunc(p.routes, func(r *Route) bool { return r.hasMethod(method) }); i >= 0 {
		return p.routes[i] // for HEAD, a route for GET sorts before one for all methods
	}
	return nil
}

// hostRank returns how specifically r's Hosts match host, in the order that find tries them.
func (r *Route) hostRank(host string) (rank int) {
	host = normalizeHost(host)
	for _, h := range r.Hosts {
		if domain, isWildcard := strings.CutPrefix(h, "*"); h == host {
			return math.MaxInt
		} else if isWildcard && strings.HasSuffix(host, domain) {
			rank = max(rank, len(domain))
		}
	}
	return rank
}

// normalizeHost lowercases host and strips its port and trailing dot. Only uppercase input allocates.
func normalizeHost(host string) string {
	if i := strings.LastIndexByte(host, ':'); i >= 0 {
		if name, _, err := net.SplitHostPort(host); err == nil {
			host = name
		} else if inner := strings.TrimSuffix(strings.TrimPrefix(host, "["), "]"); len(inner) == len(host)-2 {
			host = inner
		} else if _, err := netip.ParseAddr(host); err != nil {
			host, _, _ = strings.Cut(host, ":") // nginx and Express read example.com:80:80 as example.com
		}
	}
	return strings.ToLower(strings.TrimSuffix(host, "."))
}

// cleanPath removes dot and empty segments, as most upstreams do. Clean paths do not allocate.
func cleanPath(p string) string {
	if !strings.HasPrefix(p, "/") {
		return "/"
	}
	return path.Clean(p)
}
