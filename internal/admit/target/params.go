package target

import (
	"net/url"
	"strings"

	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/problem"
)

// Servers disagree about where segments end. /users/a%2Fb/export has three for Express and Go, and
// four for nginx and Django. A literal route cannot match the extra text, but a parameter can.

// opaque replaces text that a server keeps inside a segment. No route's literal contains it.
const opaque = "?"

// checkParams rejects u if its routes or a path parameter depend on how a server splits its path.
func (c *validation) checkParams(u *url.URL, routing policy.Routing, hasDots bool) *problem.Problem {
	readings, isComplete := unsplitReadings(u, &c.work)
	switch {
	case hasDots && len(readings) > 0: // their readings multiply with these
		return Ambiguous()
	case !isComplete:
		return problem.BadRequest("The path is too long for its mix of encoded slashes, backslashes and blank segments, " +
			"which servers split differently. Send it without them")
	}
	for _, unsplit := range readings {
		other := c.match(unsplit)
		if n := max(paramDepth(routing), paramDepth(other)); n > 0 && (!sameRoutes(other, routing) || isOpaqueWithin(unsplit.Path, n)) {
			return problem.BadRequest("The path has an encoded slash, a backslash or a blank segment, " +
				"so servers read its parameters differently. Send it without them")
		}
	}
	return nil
}

// paramDepth returns the most segments that a route of g with parameters has, or 0.
func paramDepth(g policy.Routing) (n int) {
	if g.Exact != nil {
		n = len(g.Exact.PathParams)
	}
	for r := range g.All() {
		n = max(n, len(r.Route.PathParams))
	}
	return n
}

// unsplitReadings returns u for each combination of separators that a server may take for text, as far as work suffices.
func unsplitReadings(u *url.URL, work *budget) (all []*url.URL, isComplete bool) {
	if u.RawPath == "" && !strings.ContainsFunc(u.Path, func(r rune) bool { return r == '\\' || r == ';' || isBlank(r) }) {
		return nil, true
	}
	spellings := []string{strings.ReplaceAll(spelling(u), opaque, "%3F")}
	for _, keep := range []func(string) string{
		func(s string) string { return strings.ReplaceAll(s, "%2f", opaque) },
		func(s string) string { return strings.ReplaceAll(s, "%5c", opaque) },
		func(s string) string { return strings.ReplaceAll(s, `\`, opaque) },
		func(s string) string { return mapSegments(s, keepBlank) },
		func(s string) string { return keepBlankParts(s, "/", "%2f", "%5c", `\`) },
	} {
		for _, s := range spellings {
			kept := keep(s)
			if kept == s {
				continue
			}
			if !work.spend(kept) {
				return all, false
			}
			spellings, all = append(spellings, kept), append(all, &url.URL{Path: decodeSpelling(kept)})
		}
	}
	return all, true
}

// keepBlank replaces a segment such as ";x" or " ", which lenient servers drop.
func keepBlank(segment string) string {
	if segment != "" && trim(cutParameters(decodeSpelling(segment))) == "" {
		return opaque
	}
	return segment
}

// keepBlankParts applies keepBlank between all separators, for servers that split at each of them.
func keepBlankParts(s string, separators ...string) string {
	if len(separators) == 0 {
		return keepBlank(s)
	}
	parts := strings.Split(s, separators[0])
	for i := range parts {
		parts[i] = keepBlankParts(parts[i], separators[1:]...)
	}
	return strings.Join(parts, separators[0])
}

// isOpaqueWithin reports whether one of the first n segments of path has replaced text.
func isOpaqueWithin(path string, n int) bool {
	before, _, found := strings.Cut(path, opaque)
	return found && strings.Count(mergeSlashes(before), "/") <= n
}
