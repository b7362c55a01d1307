package policy

import (
	"fmt"
	"strings"
)

// advisePathParams reports segments that resemble parameters but are matched literally, and paths
// that differ only in the names of their parameters.
func (p *Policy) advisePathParams() (all []string) {
	for _, r := range p.Routes {
		if r.shadowedBy != "" {
			all = append(all, fmt.Sprintf("route %s: route %s takes its requests, because their paths differ only in parameter names; merge them",
				r.Name, r.shadowedBy))
		}
		for segment := range strings.SplitSeq(r.shape(), "/") {
			var fix string
			switch {
			case paramSegment.MatchString(segment):
				fix = "remove upstream_path to make it a path parameter"
			case strings.HasPrefix(segment, ":") && paramSegment.MatchString("{"+segment[1:]+"}"):
				fix = "write {" + segment[1:] + "} for a path parameter"
			case strings.ContainsAny(segment, "{}") && !placeholder.MatchString(segment): // see lintPlaceholders
				fix = "a path parameter is a whole segment with a plain name, such as {id}"
			default:
				continue
			}
			all = append(all, fmt.Sprintf("route %s: %s in path %s is matched literally; %s", r.Name, segment, r.Path, fix))
		}
	}
	return all
}
