package billing

import (
	"cmp"
	"net/url"
	"slices"
	"strings"

	"github.com/noriahq/noria/transport/metrics/figures"
)

const (
	// maxTalliedPaths is the maximum number of paths that are counted separately on one route. A client may send any path.
	maxTalliedPaths = 50

	// longestPathWord is the length, in bytes, of the longest segment of a path that is not taken for an ID.
	longestPathWord = 32
)

// unreported is the reason why the gateway did not see the usage of a call. Its text is a label in metrics.
type unreported string

const (
	estimated   unreported = "estimated"   // a whole answer had no usage, and was charged by an estimate
	uncounted   unreported = "uncounted"   // the call ended without usage, and was charged nothing
	interrupted unreported = "interrupted" // the call ended before its usage, and was charged for the part that had passed
	pending     unreported = "pending"     // background work is charged by its estimate until its usage passes the gateway
	unrecorded  unreported = "unrecorded"  // the gateway could not remember or look up an object that outlives its call
)

// addUnreported counts a call whose usage the gateway did not see. path is the request's path as the client sent it.
func (t *Tallies) addUnreported(route, path string, why unreported) {
	path = pathPattern(path)
	t.mu.Lock()
	defer t.mu.Unlock()
	paths := t.talliesOf(route).paths
	path = keyWithin(paths, maxTalliedPaths, path, otherName)
	if paths[path] == nil {
		paths[path] = map[unreported]uint64{}
	}
	paths[path][why]++
}

// Unreported returns the sorted counters of calls without usage.
func (t *Tallies) Unreported() []figures.Unreported {
	var all []figures.Unreported
	t.mu.Lock()
	for route, r := range t.routes {
		for path, reasons := range r.paths {
			for why, calls := range reasons {
				all = append(all, figures.Unreported{Route: route, Path: path, Reason: string(why), Calls: calls})
			}
		}
	}
	t.mu.Unlock()
	slices.SortFunc(all, func(a, b figures.Unreported) int {
		return cmp.Or(cmp.Compare(a.Route, b.Route), cmp.Compare(a.Path, b.Path), cmp.Compare(a.Reason, b.Reason))
	})
	return all
}

// pathPattern returns path with "*" for each segment that looks like an ID or a name, so that the calls of one API have one
// label. A segment keeps its ":method". The result is ASCII. It is otherName if it would be too long.
func pathPattern(path string) string {
	var pattern strings.Builder
	previous := ""
	for segment := range strings.FieldsFuncSeq(path, func(r rune) bool { return r == '/' }) {
		if plain, err := url.PathUnescape(segment); err == nil {
			segment = plain
		}
		method := ""
		if i := strings.LastIndexByte(segment, ':'); i >= 0 && isPathWord(segment[i+1:]) {
			segment, method = segment[:i], segment[i:]
		}
		if precedesName(previous) || !isPathWord(segment) && !isPathVersion(segment) {
			segment = "*"
		}
		pattern.WriteString("/" + segment + method)
		if pattern.Len() > longestTallied {
			return otherName
		}
		previous = segment
	}
	return cmp.Or(pattern.String(), "/")
}

// precedesName reports whether the segment after this one is a name. Such names often look like words, as "sonar" does.
func precedesName(segment string) bool {
	switch strings.ToLower(segment) {
	case "model", "models", "tunedmodels", "engines", "deployments", "endpoints", "projects", "locations":
		return true
	}
	return false
}

// isPathWord reports whether s looks like a fixed part of an API, such as "count_tokens" or "rawPredict". Random IDs have
// digits, or capitals that start no word.
func isPathWord(s string) bool {
	for i := range len(s) {
		switch c := s[i]; {
		case isLowerLetter(c), c == '_', c == '-':
		case 'A' <= c && c <= 'Z' && i+1 < len(s) && isLowerLetter(s[i+1]):
		default:
			return false
		}
	}
	return s != "" && len(s) <= longestPathWord
}

// isLowerLetter reports whether c is a lower-case letter of ASCII.
func isLowerLetter(c byte) bool { return 'a' <= c && c <= 'z' }

// isPathVersion reports whether s is the version of an API, such as "v1", "v1beta" or "v2alpha1".
func isPathVersion(s string) bool {
	const digits = "0123456789"
	number, ok := strings.CutPrefix(s, "v")
	stage := strings.TrimLeft(number, digits)
	if n := len(number) - len(stage); !ok || n < 1 || n > 2 {
		return false
	}
	name := strings.TrimRight(stage, digits)
	return stage == "" || (name == "alpha" || name == "beta") && len(stage)-len(name) <= 2
}
