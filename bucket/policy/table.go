package policy

import (
	"fmt"
	"net"
	"path"
	"slices"
	"strings"
)

// A table finds the route of a request by host, then by path, then by method.
type table struct {
	hosts  map[string]byPath // by the exact host
	below  map[string]byPath // by the domain after *.
	others byPath            // routes for all hosts
	loose  []*Route          // those with Loose, which Policy.Match also tries
}

// byPath has the routes of a host by their paths.
type byPath map[string][]*Route

// add adds r. It returns an error if another route is for the same requests.
func (t *table) add(r *Route) error {
	if t.hosts == nil {
		t.hosts, t.below, t.others = map[string]byPath{}, map[string]byPath{}, byPath{}
	}
	if r.Loose {
		t.loose = append(t.loose, r)
	}
	for _, h := range r.Hosts {
		in, name := t.hosts, h
		if rest, ok := strings.CutPrefix(h, "*."); ok {
			in, name = t.below, rest
		}
		if in[name] == nil {
			in[name] = byPath{}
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

// add adds r. It returns an error if p has a route for the same requests. Routes that list methods come before those
// for all methods.
func (p byPath) add(r *Route, where string) error {
	for _, o := range p[r.Path] {
		both := func(m string) bool { return slices.Contains(o.Methods, m) }
		switch {
		case (len(o.Methods) == 0) != (len(r.Methods) == 0):
		case o == r:
			return fmt.Errorf("routes.%s.hosts lists %s twice; remove one", r.Name, strings.TrimPrefix(where, " on "))
		case len(r.Methods) == 0 || slices.ContainsFunc(r.Methods, both):
			return fmt.Errorf("routes.%s and routes.%s match the same requests: %s%s", o.Name, r.Name, r.Path, where)
		}
	}
	at := len(p[r.Path])
	if all := p[r.Path]; len(r.Methods) > 0 && at > 0 && len(all[at-1].Methods) == 0 {
		at-- // there is at most one route for all methods
	}
	p[r.Path] = slices.Insert(p[r.Path], at, r)
	return nil
}

// find returns the route of a request, or nil.
func (t *table) find(host, method, path string) *Route {
	host, path = plainHost(host), plainPath(path)
	if r := t.hosts[host].find(method, path); r != nil {
		return r
	}
	for rest := host; len(t.below) > 0; {
		_, after, ok := strings.Cut(rest, ".")
		if !ok {
			break
		}
		rest = after
		if r := t.below[rest].find(method, path); r != nil {
			return r
		}
	}
	return t.others.find(method, path)
}

// find returns the route with the longest path that matches method and path, or nil. path must be a result of
// plainPath.
func (p byPath) find(method, path string) *Route {
	for len(p) > 0 {
		for _, r := range p[path] {
			if r.hasMethod(method) {
				return r
			}
		}
		if path == "/" {
			break
		}
		path = path[:max(1, strings.LastIndexByte(path, '/'))]
	}
	return nil
}

// plainHost returns a request's host in lower case, without the port and without a dot at the end. It allocates only
// for hosts with capitals.
func plainHost(host string) string {
	if i := strings.LastIndexByte(host, ':'); i >= 0 {
		if name, _, err := net.SplitHostPort(host); err == nil {
			host = name
		} else if inner := strings.TrimSuffix(strings.TrimPrefix(host, "["), "]"); len(inner) == len(host)-2 {
			host = inner
		}
	}
	return strings.ToLower(strings.TrimSuffix(host, "."))
}

// plainPath returns a request's path without . and .. and empty parts. Most upstreams also treat /v1//chat and
// /a/../v1/chat as /v1/chat. It allocates only if the path has such parts.
func plainPath(p string) string {
	if !strings.HasPrefix(p, "/") {
		return "/" // OPTIONS * and CONNECT have no path
	}
	return path.Clean(p)
}
