package policy

import (
	"regexp"
	"strings"
)

// foreignParam matches a segment that other routers read as a parameter, such as :id, <int:id> or
// [...slug]. One of its groups is the name.
var foreignParam = regexp.MustCompile(`^(?::([\w-]+)|<(?:\w+:)?([\w-]+)>|\[+(?:\.\.\.)?([\w-]+)\]+)$`)

// checkLiteralPath rejects segments that resemble wildcards, parameters or escapes, but would be matched literally.
func (a *builder) checkLiteralPath(r *Route) {
	for segment := range strings.SplitSeq(r.shape(), "/") {
		var fix string
		switch own := foreignParam.ReplaceAllString(segment, "{$1$2$3}"); {
		case placeholder.MatchString(segment): // see checkPlaceholders
			continue
		case strings.Contains(segment, "*"):
			fix = "remove it, because a path already matches everything below it, or write {name} for any one segment"
		case paramSegment.MatchString(segment):
			fix = "remove upstream_path to make it a path parameter"
		case paramSegment.MatchString(own):
			fix = "write " + own + " for a path parameter"
		case strings.ContainsAny(segment, "{}<>[]"):
			fix = "a path parameter is a whole segment with a plain name, such as {id}"
		case whyNoEscape(equals, segment) != "":
			fix = "write the character itself, because requests are decoded first"
		default:
			continue
		}
		a.addErrorf(a.routePos[r], "route %s: %s in path %s would be matched literally; %s", r.Name, segment, r.Path, fix)
	}
}
