package differential

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/goccy/go-yaml"

	"github.com/noriahq/noria/e2e/internal/bypass"
)

// A route is a route as the model sees it. The model shares no code with the product.
type route struct {
	Name    string
	Path    string
	Hosts   any // one host, alone or in a list
	Methods []string
	Limits  []string
	Loose   *bool // nil for the default
	MaxBody int   `yaml:"max_body"`

	Upstreams       []string
	UpstreamPath    string            `yaml:"upstream_path"`
	IdentityHeaders map[string]string `yaml:"identity_headers"`

	host     string
	segments []string
}

func (r *route) isLoose() bool  { return r.Loose != nil && *r.Loose }
func (r *route) isStrict() bool { return r.Loose != nil && !*r.Loose }

func (r *route) sharesUpstream(o *route) bool {
	return slices.Equal(r.Upstreams, o.Upstreams) && r.UpstreamPath == o.UpstreamPath
}

type routes []*route

// routesOf reads the routes that p has at an entry point.
func routesOf(p bypass.Policy, entry entryPoint) (routes, error) {
	var file struct{ Routes map[string]*route }
	if err := yaml.Unmarshal([]byte(p.Text("keys.yaml", map[entryPoint]string{gateway: "http://127.0.0.1"}[entry])), &file); err != nil {
		return nil, err
	}
	var all routes
	for name, r := range file.Routes {
		if list, ok := r.Hosts.([]any); ok {
			r.Hosts = list[0]
		}
		r.host, _ = r.Hosts.(string)
		r.Name, r.segments = name, split(r.Path)
		all = append(all, r)
	}
	slices.SortFunc(all, func(a, b *route) int { return cmp.Compare(a.Name, b.Name) })
	return all, nil
}

func (rs routes) named(name string) *route {
	if i := slices.IndexFunc(rs, func(r *route) bool { return r.Name == name }); i >= 0 {
		return rs[i]
	}
	return nil
}

// exact returns the route that a request has if every route is strict, or nil.
func (rs routes) exact(host, method string, segments []string) (best *route) {
	for _, r := range rs {
		if r.hostRank(host) == 0 || r.methodRank(method) == 0 || !r.hasPath(segments) {
			continue
		}
		if best == nil || cmp.Or(r.compare(best, host), r.methodRank(method)-best.methodRank(method)) > 0 {
			best = r
		}
	}
	return best
}

// compare is positive if r is more specific than o: by host, and then by path.
func (r *route) compare(o *route, host string) int {
	return cmp.Or(cmp.Compare(r.hostRank(host), o.hostRank(host)), cmp.Compare(r.pathRank(), o.pathRank()))
}

// hostRank and methodRank are 0 if r does not match.
func (r *route) hostRank(host string) int {
	return rank(r.host == host, r.host == "*"+path.Ext(host), r.host == "")
}

func (r *route) methodRank(method string) int {
	return rank(slices.Contains(r.Methods, method), method == "HEAD" && slices.Contains(r.Methods, "GET"), len(r.Methods) == 0)
}

// rank is higher for an earlier condition that holds, and 0 if none does.
func rank(conditions ...bool) int {
	if i := slices.Index(conditions, true); i >= 0 {
		return len(conditions) - i
	}
	return 0
}

// pathRank sorts a literal above a parameter, and that above the end of a path.
func (r *route) pathRank() (digits string) {
	for _, segment := range r.segments {
		digits += map[bool]string{true: "1", false: "2"}[isParam(segment)]
	}
	return digits
}

func isParam(segment string) bool { return strings.HasPrefix(segment, "{") }

func (r *route) hasParams() bool { return slices.ContainsFunc(r.segments, isParam) }

func (r *route) hasPath(segments []string) bool {
	return len(segments) >= len(r.segments) &&
		slices.EqualFunc(r.segments, segments[:len(r.segments)], func(want, got string) bool { return want == got || isParam(want) })
}

// isNarrower reports whether o matches all paths of r and more, or the same paths for more methods.
func (r *route) isNarrower(o *route) bool {
	return o.hasPath(r.segments) && (!r.hasPath(o.segments) || len(r.Methods) > 0 && len(o.Methods) == 0)
}

// respell returns segments in r's spelling, if they match its path in any case and with any format suffix.
func (r *route) respell(segments []string) (respelled []string, ok bool) {
	if len(segments) < len(r.segments) {
		return nil, false
	}
	respelled = slices.Clone(segments)
	for i, want := range r.segments {
		switch got := strings.ToLower(segments[i]); {
		case isParam(want):
		case got == want:
			respelled[i] = want
		case i == len(r.segments)-1 && strings.HasPrefix(got, want+".") && (r.isLoose() || i == len(segments)-1):
			return append(respelled[:i], want), true
		default:
			return nil, false
		}
	}
	return respelled, true
}
