package policy

import (
	"math/bits"
	"net/url"
	"slices"
	"strconv"
)

// An Upstream is an entry of a route's upstreams: a server, or an account at a provider.
type Upstream struct {
	// Name is unique within the route. Default: the URL's host, with a suffix such as -2 if that is
	// taken. It omits the path, which may contain a key.
	Name string

	URL *url.URL

	// Account identifies what learned limits and pauses apply to, within a scheduler. It is Name
	// for an entry written as a mapping. Plain URLs share the account "".
	Account string

	// Key replaces Route.UpstreamKey, unless it is nil.
	Key *UpstreamKey

	// Headers are set on requests to this upstream only, by canonical name. They replace the
	// client's and Route.Headers. Values may be secrets.
	Headers map[string]string

	// HasCredential is set if the upstream has its own credential or uses the route's.
	HasCredential bool

	Priority int      // 1 (the default and best) to 100
	Limits   []*Limit // apply only to calls that it serves; also in Route.Limits
	Models   []string // names, or prefixes ending in *; empty for all

	// OwnNames has the upstream's names for entries of Models. It is nil if they are a list.
	OwnNames map[string]string
}

// UpstreamAt describes r.Upstreams[i]. A URL that was set after Parse is a plain URL, so it never
// gets the key of the entry that it replaces. UpstreamAt is too slow to call per request.
func (r *Route) UpstreamAt(i int) Upstream {
	u := Upstream{URL: r.Upstreams[i], Priority: 1}
	name := r.upstreamNames()[i]
	if m := r.mappings[u.URL]; m != nil {
		u = *m
		u.Account = name
	}
	u.Name = name
	u.HasCredential = u.hasOwnCredential() || r.sharedCredential() != ""
	return u
}

// upstreamNames returns a unique name per upstream. Explicit names take precedence.
func (r *Route) upstreamNames() []string {
	names, isTaken := make([]string, len(r.Upstreams)), map[string]bool{}
	for i, u := range r.Upstreams {
		if m := r.mappings[u]; m != nil && !isTaken[m.Name] {
			names[i], isTaken[m.Name] = m.Name, true
		}
	}
	for i, u := range r.Upstreams {
		if names[i] != "" {
			continue
		}
		name := u.Host
		for n := 2; isTaken[name]; n++ {
			name = u.Host + "-" + strconv.Itoa(n)
		}
		names[i], isTaken[name] = name, true
	}
	return names
}

// UpstreamsOf returns a mask with bit i set if upstream i lists l. It is 0 for limits that apply
// whichever upstream serves. It does not allocate.
func (r *Route) UpstreamsOf(l *Limit) (mask uint64) {
	if !l.isPerUpstream {
		return 0
	}
	for i, u := range r.Upstreams {
		if m := r.mappings[u]; m != nil && slices.Contains(m.Limits, l) {
			mask |= 1 << i
		}
	}
	return mask
}

// appliesToAllUpstreams reports whether l, one of r's limits, applies whichever upstream serves.
func (r *Route) appliesToAllUpstreams(l *Limit) bool {
	n := bits.OnesCount64(r.UpstreamsOf(l))
	return n == 0 || n == len(r.Upstreams)
}

// UpstreamKeys returns r.UpstreamKey, unless it is nil, followed by the upstreams' own keys.
func (r *Route) UpstreamKeys() (all []*UpstreamKey) {
	if r.UpstreamKey != nil {
		all = append(all, r.UpstreamKey)
	}
	for _, u := range r.Upstreams {
		if m := r.mappings[u]; m != nil && m.Key != nil {
			all = append(all, m.Key)
		}
	}
	return all
}
