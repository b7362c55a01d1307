package differential

import (
	"fmt"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
)

// This file models how servers read a path. Its arguments are paths as they are sent, with their escapes.

func decode(sent string) string {
	decoded, err := url.PathUnescape(sent)
	if err != nil {
		return sent
	}
	return decoded
}

func split(decoded string) []string {
	return strings.FieldsFunc(decoded, func(r rune) bool { return r == '/' })
}

// exactSegments returns the segments that routes match exactly.
func exactSegments(sent string) []string { return split(path.Clean("/" + decode(sent))) }

var (
	parameters = regexp.MustCompile(`;[^/]*`)
	padding    = regexp.MustCompile(`[\x00- ]*(/|$)[\x00- ]*`)
)

// lenientSegments returns the segments that loose routes match, for servers that strip parameters
// before decoding and for those that do so afterward.
func lenientSegments(sent string) (all [][]string) {
	for _, s := range []string{parameters.ReplaceAllString(sent, ""), sent} {
		s = parameters.ReplaceAllString(strings.ReplaceAll(decode(s), `\`, "/"), "")
		all = append(all, split(path.Clean("/"+padding.ReplaceAllString(s, "$1"))))
	}
	return slices.CompactFunc(all, slices.Equal)
}

var dotSegment = regexp.MustCompile(`[/\\]\.\.?[\x00- ]*([/\\;]|$)`)

func hasDotSegment(sent string) bool { return dotSegment.MatchString(decode(decode(sent))) }

// Each step is what some server does to a path.
var (
	keepingSteps = []func(string) string{
		replace(`(?i)%2f`, "_"), replace(`(?i)%5c`, "_"), replace(`\\`, "_"), replace(`(?i)/(%20|%09|%00|;[^/]*|%3b[^/]*)+(/|$)`, "/_$2"),
		replace(`(?i)(/|\\|%2f|%5c)(%20|%09|%00|(;|%3b)[\w=]*)+(/|\\|%2f|%5c|$)`, "${1}_$4"),
	}
	resolvingSteps = []func(string) string{
		resolve, replace(`(?i)%2e`, "."), replace(`(?i)%2f`, "/"), replace(`(?i)%5c`, `\`), replace(`\\`, "/"), replace(`(?i)%3b`, ";"),
		replace(`%25`, "%"), replace(`;[^/]*`, ""), replace(`(%20|%09|%00)+(/|$)`, "$2"), replace(`//+`, "/"),
	}
	dotsAsName = replace(`(?i)(/|\\|%2f|%5c)(\.|%2e){1,2}`, "${1}_")
)

// unsplitSpellings returns the paths that sent is to servers which keep some separators or blank segments as text.
func unsplitSpellings(sent string) []string { return closure(sent, keepingSteps) }

// dotSpellings returns the paths that sent is to a chain of servers, each of which may decode, strip
// or resolve a part of it. A dot segment that remains is an ordinary name.
func dotSpellings(sent string) (all []string) {
	for _, s := range closure(sent, resolvingSteps) {
		all = append(all, dotsAsName(s))
	}
	return all
}

// resolve removes dot segments as RFC 3986 does.
func resolve(sent string) string {
	var kept []string
	for _, segment := range strings.Split(sent, "/")[1:] {
		if segment == ".." {
			kept = kept[:max(len(kept)-1, 0)]
		} else if segment != "." {
			kept = append(kept, segment)
		}
	}
	return "/" + strings.Join(kept, "/")
}

func replace(pattern, with string) func(string) string {
	re := regexp.MustCompile(pattern)
	return func(s string) string { return re.ReplaceAllString(s, with) }
}

// closure returns first, and then all that the steps make of it in any order.
func closure(first string, steps []func(string) string) []string {
	all := []string{first}
	for i := 0; i < len(all); i++ {
		for _, step := range steps {
			if next := step(all[i]); !slices.Contains(all, next) {
				all = append(all, next)
			}
		}
	}
	return all
}

// isAmbiguous reports whether servers that treat dot segments or separators differently would give
// the request other routes, or other parameters or buckets on them.
func (m model) isAmbiguous() bool {
	differs := func(spellings []string, describe func(model) string) bool {
		want := describe(m)
		return slices.ContainsFunc(spellings, func(s string) bool { return describe(m.withPath(s)) != want })
	}
	if hasDotSegment(m.path) {
		return differs(dotSpellings(m.path), model.describeRouting)
	}
	return differs(unsplitSpellings(m.path), model.describeParams) || slices.ContainsFunc(m.routing().all(), m.hasBackslashIn)
}

// hasBackslashIn reports whether r has parameters, and the part of the path that it matches has a backslash.
func (m model) hasBackslashIn(r reading) bool {
	sent := split(m.path)
	return r.hasParams() && strings.Contains(strings.Join(sent[:min(len(sent), len(r.route.segments))], "/"), `\`)
}

// describeParams returns "" unless the request has a route with parameters.
func (m model) describeParams() (text string) {
	for _, r := range m.routing().all() {
		if r.hasParams() {
			text += fmt.Sprint(r.segments[:len(r.route.segments)])
		}
	}
	if text == "" {
		return ""
	}
	return text + m.describeRouting()
}

func (m model) describeRouting() string {
	g := m.routing()
	text := fmt.Sprint(g.hasConflictingOverrides, m.buckets(g.all()...))
	for _, readings := range [][]reading{g.exact, g.loose, g.overridden} {
		for _, r := range readings {
			text += " " + r.Name
		}
		text += ";"
	}
	return text
}

// hasGuardedSecondReading reports whether the path begins with //, and has a guard without its first
// segment that it lacks with it. That segment may also replace the host, and the next server may remove another.
func (m model) hasGuardedSecondReading() bool {
	first := m.routing().all()
	have := m.buckets(first...)
	isNew := func(b bucket) bool { return b.limit != shadowLimit && !slices.Contains(have, b) }
	isGuarded := func(second model) bool {
		g := second.routing()
		return hasDotSegment(m.path) || g.isUnrouted || g.hasConflictingOverrides || second.isAmbiguous() ||
			slices.ContainsFunc(m.buckets(g.all()...), isNew) || m.limitsBody(g.all()) && !m.limitsBody(first)
	}
	hasHosts := slices.ContainsFunc(m.routes, func(r *route) bool { return r.host != "" })
	for rest := m.path; strings.HasPrefix(rest, "//"); {
		host, after, _ := strings.Cut(strings.TrimLeft(rest, "/"), "/")
		rest = "/" + after
		atHost := m.withTarget(strings.ToLower(host), rest)
		byPolicy := atHost
		byPolicy.named = nil
		isRouted := !byPolicy.routing().isUnrouted
		if isGuarded(m.withPath(rest)) || hasHosts && (strings.ContainsAny(host, `%@\#`) || isRouted && isGuarded(atHost)) {
			return true
		}
	}
	return false
}
