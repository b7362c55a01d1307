package policy

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"

	"github.com/noriahq/noria/bucket/policy/strict"
)

// foreignParam matches a segment that other routers read as a parameter, such as :id, <int:id> or
// [...slug]. One of its groups is the name.
var foreignParam = regexp.MustCompile(`^(?::([\w-]+)|<(?:\w+:)?([\w-]+)>|\[+(?:\.\.\.)?([\w-]+)\]+)$`)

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
			switch own := foreignParam.ReplaceAllString(segment, "{$1$2$3}"); {
			case paramSegment.MatchString(segment):
				fix = "remove upstream_path to make it a path parameter"
			case paramSegment.MatchString(own):
				fix = "write " + own + " for a path parameter"
			case strings.ContainsAny(segment, "{}<>[]") && !placeholder.MatchString(segment): // see lintPlaceholders
				fix = "a path parameter is a whole segment with a plain name, such as {id}"
			default:
				continue
			}
			all = append(all, fmt.Sprintf("route %s: %s in path %s is matched literally; %s", r.Name, segment, r.Path, fix))
		}
	}
	return all
}

// doubleBraces matches what resembles a placeholder. Parse rejects only unknown plain names.
var doubleBraces = regexp.MustCompile(`\{\{([^{}]+)\}\}`)

// adviseRejections reports the first misspelled placeholder of each custom rejection.
func (p *Policy) adviseRejections() (all []string) {
	names := []string{"limit", "amount", "message", "status", "retry_after"}
	check := func(route, field, template string) {
		for _, match := range doubleBraces.FindAllStringSubmatch(template, -1) {
			if rejectionPlaceholder.MatchString(match[0]) {
				continue
			}
			near := strict.DidYouMean(strings.TrimSpace(match[1]), names, "{{%s}}")
			all = append(all, fmt.Sprintf("route %s: %q in rejection.%s is sent literally%s",
				route, strict.Clip(match[0]), field, cmp.Or(near, "; expected one of "+strings.Join(names, ", "))))
			return
		}
	}
	for _, r := range p.Routes {
		check(r.Name, "json", r.Rejection.JSON)
		check(r.Name, "html", r.Rejection.HTML)
	}
	return all
}
