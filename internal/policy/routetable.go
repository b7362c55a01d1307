package policy

import (
	"cmp"
	"fmt"
	"iter"
	"math"
	"net"
	"net/netip"
	"path"
	"slices"
	"strings"
)

// A routeTable looks up routes by host, then path, then method.
type routeTable struct {
	exact  byHost
	folded byHost // by the foldCase of the path, for other spellings

	methods map[string]bool // those that routes and conditions name
	traits  routeTraits
}

// A byHost has a tree for each host that routes list.
type byHost struct {
	hosts     map[string]*byPath // by the exact host
	wildcards map[string]*byPath // by the domain after *.
	others    byPath             // routes for all hosts
}

// A byPath is a tree with one level per path segment.
type byPath struct {
	routes  []*Route           // those whose path ends here
	literal map[string]*byPath // by the next segment
	param   *byPath            // for any next segment
}

// add fails if another route matches the same requests.
func (t *routeTable) add(r *Route) error {
	t.index(r)
	t.traits.add(r)
	hosts := r.Hosts
	if len(hosts) == 0 {
		hosts = []string{""}
	}
	for _, host := range hosts {
		if err := t.exact.tree(host).add(r, host); err != nil {
			return err
		}
		node := t.folded.tree(host).subtree(foldCase(r.shape()))
		node.routes = append(node.routes, r)
	}
	return nil
}

// tree returns the tree for an entry of Route.Hosts, or with "" for all hosts. It creates it if necessary.
func (h *byHost) tree(host string) *byPath {
	if host == "" {
		return &h.others
	}
	in := &h.hosts
	if domain, ok := strings.CutPrefix(host, "*."); ok {
		in, host = &h.wildcards, domain
	}
	if (*in)[host] == nil {
		setEntry(in, host, &byPath{})
	}
	return (*in)[host]
}

// trees yields the trees whose routes match a normalized host, the most specific first. Any may be nil.
func (h *byHost) trees(host string) iter.Seq[*byPath] {
	return func(yield func(*byPath) bool) {
		if !yield(h.hosts[host]) {
			return
		}
		for hasDomain := len(h.wildcards) > 0; hasDomain; {
			if _, host, hasDomain = strings.Cut(host, "."); hasDomain && !yield(h.wildcards[host]) {
				return
			}
		}
		yield(&h.others)
	}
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
func (p *byPath) add(r *Route, host string) error {
	p = p.subtree(r.shape())
	for _, o := range p.routes {
		both := func(m string) bool { return slices.Contains(o.Methods, m) }
		switch {
		case (len(o.Methods) == 0) != (len(r.Methods) == 0):
		case o == r:
			return fmt.Errorf("routes.%s.hosts lists %s twice; remove one", r.Name, host)
		case len(r.Methods) > 0 && !slices.ContainsFunc(r.Methods, both):
		case host == "":
			return fmt.Errorf("routes.%s and routes.%s match the same requests: %s", o.Name, r.Name, r.Path)
		default:
			return fmt.Errorf("routes.%s and routes.%s match the same requests: %s on %s", o.Name, r.Name, r.Path, host)
		}
	}
	at := len(p.routes)
	for len(r.Methods) > 0 && at > 0 && len(p.routes[at-1].Methods) == 0 {
		at--
	}
	p.routes = slices.Insert(p.routes, at, r)
	return nil
}

// find returns the exact route of a request, or nil. host must be normalized.
func (t *routeTable) find(host, method, path string) *Route {
	return t.findClean(host, method, cleanPath(path))
}

// findClean is find for a path without dot segments or repeated slashes.
func (t *routeTable) findClean(host, method, path string) *Route {
	for tree := range t.exact.trees(host) {
		if r := tree.find(method, path); r != nil {
			return r
		}
	}
	return nil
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

// appendFolded appends the routes that have a prefix of a clean, folded path, or that with a format
// suffix. p may be nil.
func (p *byPath) appendFolded(dst []*Route, path string) []*Route {
	if p == nil {
		return dst
	}
	dst = append(dst, p.routes...)
	segment, rest := cutSegment(path)
	if segment == "" {
		return dst
	}
	for end := range min(len(segment), maxValue) { // no route's path is longer
		if segment[end] == '.' {
			dst = p.literal[segment[:end]].appendFolded(dst, "")
		}
	}
	return p.param.appendFolded(p.literal[segment].appendFolded(dst, rest), rest)
}

// hostRank returns how specifically r's Hosts match a normalized host, in the order that find tries them.
func (r *Route) hostRank(host string) (rank int) {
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
