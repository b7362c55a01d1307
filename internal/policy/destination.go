package policy

import (
	"cmp"
	"net/url"
	"path"
	"slices"
	"strings"
)

// A destination is where a route sends its requests. Two routes with the same one send any path that
// both could match to the same handler.
type destination struct {
	server         string // host and port, in lower case
	removed, added string // what the route replaces at the start of a path
}

func (r *Route) findDestinations() (all []destination) {
	for _, u := range r.Upstreams {
		d := destination{server: serverOf(u), added: strings.TrimSuffix(path.Join("/", u.Path, r.UpstreamPath), "/")}
		if r.UpstreamPath != "" {
			d.removed = strings.TrimSuffix(r.Path, "/")
		}
		// Replacing /api/login by /login is the same as replacing /api by nothing.
		for d.removed != "" && path.Base(d.removed) == path.Base(d.added) {
			last := "/" + path.Base(d.removed)
			d.removed, d.added = strings.TrimSuffix(d.removed, last), strings.TrimSuffix(d.added, last)
		}
		all = append(all, d)
	}
	return all
}

func serverOf(u *url.URL) string {
	port := "80"
	if u.Scheme == "https" {
		port = "443"
	}
	host := strings.ToLower(strings.TrimSuffix(u.Hostname(), "."))
	if host == "127.0.0.1" || host == "::1" {
		host = "localhost"
	}
	return host + ":" + cmp.Or(u.Port(), port)
}

// sharesApplication reports whether r and other may send a path to the same handler. Routes without
// upstreams do, as far as the policy shows.
func (r *Route) sharesApplication(other *Route) bool {
	if len(r.destinations)+len(other.destinations) == 0 {
		return true
	}
	return r.sharesVirtualHost(other) && slices.ContainsFunc(r.destinations, func(d destination) bool { return slices.Contains(other.destinations, d) })
}

// sharesVirtualHost is false only if both routes name their upstream's Host, and the names differ.
func (r *Route) sharesVirtualHost(other *Route) bool {
	isFixed := func(host string) bool { return host != "" && host != KeepHost }
	return !isFixed(r.UpstreamHost) || !isFixed(other.UpstreamHost) || strings.EqualFold(r.UpstreamHost, other.UpstreamHost)
}
