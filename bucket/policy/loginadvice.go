package policy

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket"
)

// adviseLogins warns about login limits that any page clears, or that outlast their ban.
func (p *Policy) adviseLogins() (all []string) {
	for _, l := range p.Limits {
		if i := slices.IndexFunc(l.amounts(), outlastsBan); i >= 0 {
			all = append(all, fmt.Sprintf("limit %s: the window of %q outlasts its ban, so a banned key can stay rejected after the ban ends; "+
				"shorten the window or lengthen the ban", l.Name, l.amounts()[i]))
		}
	}
	for _, r := range p.Routes {
		for _, l := range r.Limits {
			if !l.Clear.IsZero() && r.hasMethod("GET") && !l.Excludes(map[string]any{"method": "GET"}) {
				all = append(all, fmt.Sprintf("limit %s has clear, so loading any page of route %s resets the count; "+
					"restrict the route to the request that checks the password, with path, methods: [POST] and loose: true",
					l.Name, r.Name))
			}
		}
	}
	return all
}

// guardsLogin reports whether l counts by status or bans, as limits on passwords do.
func (l *Limit) guardsLogin() bool {
	return !l.Count.IsZero() || slices.ContainsFunc(l.amounts(), hasBan)
}

// outlastsBan reports whether a window or quota can stay spent for longer than its first ban.
func outlastsBan(b bucket.Limit) bool {
	_, _, longest := b.Supply() // 0 for a quota that is never refilled
	return b.HasBan() && b.Refill(1) == 0 && (longest == 0 || longest > b.Ban.Length(0))
}

// A bypassIndex finds the routes that lead to an upstream path, without comparing all pairs of routes.
type bypassIndex struct {
	routes []*Route

	// byTarget has ascending indexes of routes, by HOST/SHAPE. Each parent of a target is also a key.
	byTarget map[string][]int

	scans map[bypassQuery]*bypassScan
}

// A bypassQuery asks for the routes to a target that accept one of the methods and lack the limit.
type bypassQuery struct {
	target, methods string
	limit           *Limit
}

// A bypassScan is a query's progress, which all routes with that query share.
type bypassScan struct{ found, unread []int }

func newBypassIndex(routes []*Route) *bypassIndex {
	x := &bypassIndex{routes: routes, byTarget: map[string][]int{}, scans: map[bypassQuery]*bypassScan{}}
	for i, r := range routes {
		for _, u := range r.Upstreams {
			target := strings.ToLower(u.Host)
			for segment, rest := cutSegment(r.pathAt(u)); segment != ""; segment, rest = cutSegment(rest) {
				target += "/" + segment
				if x.byTarget[target] == nil {
					x.byTarget[target] = []int{}
				}
			}
			x.byTarget[target] = append(x.byTarget[target], i)
		}
	}
	return x
}

// adviseBypass warns if a route without l leads to the same upstream paths as r.
func (x *bypassIndex) adviseBypass(r *Route, l *Limit) []string {
	first := len(x.routes)
	for _, u := range r.Upstreams {
		for _, target := range x.appendCovering(nil, strings.ToLower(u.Host), r.pathAt(u)) {
			first = min(first, x.firstBypass(target, r, l))
		}
	}
	if first == len(x.routes) {
		return nil
	}
	o := x.routes[first]
	fix := "add the limit to route " + o.Name
	if o.yieldsIfLoose(r) {
		fix = "set loose: true on route " + r.Name
	}
	return []string{fmt.Sprintf("clients can bypass limit %s on route %s through route %s, which sends other spellings of the request to the same upstream; %s",
		l.Name, r.Name, o.Name, fix)}
}

// appendCovering appends target, and the targets below it that include target+path.
func (x *bypassIndex) appendCovering(dst []string, target, path string) []string {
	dst = append(dst, target)
	segment, rest := cutSegment(path)
	for _, next := range slices.Compact([]string{segment, anySegment}) {
		if child := target + "/" + next; segment != "" && x.byTarget[child] != nil {
			dst = x.appendCovering(dst, child, rest)
		}
	}
	return dst
}

// firstBypass returns the index of the first route to target that bypasses l on r, or len(x.routes).
func (x *bypassIndex) firstBypass(target string, r *Route, l *Limit) int {
	query := bypassQuery{target, strings.Join(r.Methods, " "), l}
	s := x.scans[query]
	if s == nil {
		s = &bypassScan{unread: x.byTarget[target]}
		x.scans[query] = s
	}
	for n := 0; ; n++ {
		for ; n == len(s.found) && len(s.unread) > 0; s.unread = s.unread[1:] {
			o := x.routes[s.unread[0]]
			if !slices.Contains(o.Limits, l) && (len(r.Methods) == 0 || slices.ContainsFunc(r.Methods, o.hasMethod)) {
				s.found = append(s.found, s.unread[0])
			}
		}
		if n == len(s.found) {
			return len(x.routes)
		}
		if !r.Loose || !x.routes[s.found[n]].yieldsIfLoose(r) {
			return s.found[n]
		}
	}
}

// yieldsIfLoose reports whether Loose on other takes its other spellings away from r.
func (r *Route) yieldsIfLoose(other *Route) bool {
	return len(r.shape()) <= len(other.shape()) && r.UpstreamPath == "" && other.UpstreamPath == "" && slices.Equal(r.Hosts, other.Hosts)
}

// pathAt returns the shape of r's path at upstream u.
func (r *Route) pathAt(u *url.URL) string {
	return cleanPath(u.Path + cmp.Or(r.UpstreamPath, r.shape()))
}
