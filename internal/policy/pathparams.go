package policy

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// anySegment stands for a parameter in a route's shape. No route's path contains it.
const anySegment = "?"

var paramSegment = regexp.MustCompile(`^\{[A-Za-z_][\w-]*\}$`)

// findPathParams sets PathParams and paramShape. With UpstreamPath, braces stay literal, because
// replacing the path would drop the values, and a redirect could not restore them.
func (r *Route) findPathParams() {
	if !strings.Contains(r.Path, "{") || r.UpstreamPath != "" {
		return
	}
	segments := strings.Split(r.Path[1:], "/")
	names := make([]string, len(segments))
	for i, segment := range segments {
		if paramSegment.MatchString(segment) {
			names[i], segments[i] = strings.Trim(segment, "{}"), anySegment
		}
	}
	if slices.Contains(segments, anySegment) {
		r.PathParams, r.paramShape = names, "/"+strings.Join(segments, "/")
	}
}

// shape returns Path with anySegment for each parameter. Routes of one shape match the same paths.
func (r *Route) shape() string { return cmp.Or(r.paramShape, r.Path) }

// cutSegment splits a clean path after its first segment, which is "" only at the end.
func cutSegment(path string) (segment, rest string) {
	path = strings.TrimPrefix(path, "/")
	if end := strings.IndexByte(path, '/'); end >= 0 {
		return path[:end], path[end:]
	}
	return path, ""
}

// outranks reports whether r's path is at least as specific as other's, if both match a request.
func (r *Route) outranks(other *Route) bool {
	var own, theirs string
	for a, b := r.shape(), other.shape(); ; {
		own, a = cutSegment(a)
		theirs, b = cutSegment(b)
		switch {
		case own == "" || theirs == "":
			return theirs == ""
		case (own == anySegment) != (theirs == anySegment):
			return theirs == anySegment
		}
	}
}

// hasPath reports whether r matches a decoded path exactly.
func (r *Route) hasPath(path string) bool {
	if rest, ok := strings.CutPrefix(path, r.Path); ok && (rest == "" || rest[0] == '/' || r.Path == "/") && !strings.Contains(rest, "..") {
		return true // the usual case, without cleaning
	}
	path = cleanPath(path)
	for want, rest := cutSegment(r.shape()); want != ""; want, rest = cutSegment(rest) {
		var got string
		if got, path = cutSegment(path); got == "" || want != got && want != anySegment {
			return false
		}
	}
	return true
}

// fillPath is matchLoosely, with a subpath that keeps its case.
func (r *Route) fillPath(path lenientPath) (filled, subpath string, ok bool) {
	dst := make([]byte, 0, 128) // on the stack
	for want, rest := cutSegment(r.shape()); want != ""; want, rest = cutSegment(rest) {
		var got, folded string
		got, path.text = cutSegment(path.text)
		folded, path.folded = cutSegment(path.folded)
		suffix, hasName := strings.CutPrefix(folded, foldCase(want))
		switch {
		case want == anySegment && got != "":
			want = got
		case hasName && suffix == "":
		case hasName && rest == "" && r.isFormatSuffix(suffix+path.folded):
			path.text = ""
		default:
			return "", "", false
		}
		dst = append(append(dst, '/'), want...)
	}
	return string(dst), path.text, true
}

// checkPathParams returns an error if a key of r names a parameter that r cannot supply.
func (r *Route) checkPathParams() error {
	for _, l := range r.Limits {
		if err := r.suppliesParams(l.parts); err != nil {
			return fmt.Errorf("routes.%s has limit %s, whose key %w", r.Name, l.Name, err)
		}
	}
	if s := r.Scheduler; s != nil {
		if err := r.suppliesParams(s.tenant); err != nil {
			return fmt.Errorf("routes.%s has scheduler %s, whose tenant %w", r.Name, s.Name, err)
		}
	}
	return nil
}

func (r *Route) suppliesParams(parts []part) error {
	for _, p := range parts {
		switch i := slices.Index(r.PathParams, p.name); {
		case p.attr != partParam:
		case r.UpstreamPath != "":
			return fmt.Errorf("uses %s, but a route with upstream_path has no path parameters; remove upstream_path, or use segment.NUMBER",
				p.source())
		case i < 0 || i >= maxSegments || slices.Contains(r.PathParams[i+1:], p.name):
			return fmt.Errorf("uses %s, but the path is %s; make exactly one of its first %d segments {%s}, or change the key",
				p.source(), r.Path, maxSegments, p.name)
		}
	}
	return nil
}
