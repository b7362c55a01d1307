package billing

import (
	"cmp"
	"net/url"
	"slices"
	"strings"

	"github.com/noriahq/noria/internal/figures"
)

const (
	// maxCountedPaths caps client-controlled paths per route.
	maxCountedPaths = 50

	// Segments longer than maxPathWordLen bytes count as IDs.
	maxPathWordLen = 32
)

// unreported is a metric label for why a call's usage was not seen.
type unreported string

const (
	estimated   unreported = "estimated"   // complete response; charged an estimate
	uncounted   unreported = "uncounted"   // charged nothing
	interrupted unreported = "interrupted" // ended early; charged the forwarded part
	pending     unreported = "pending"     // background work; charged an estimate until usage is seen
	unrecorded  unreported = "unrecorded"  // a stored object could not be recorded or looked up
)

// addUnreported takes the client's raw path.
func (t *Counters) addUnreported(route, path string, why unreported) {
	path = pathPattern(path)
	t.mu.Lock()
	defer t.mu.Unlock()
	paths := t.countersOf(route).paths
	path = boundedKey(paths, maxCountedPaths, path, otherName)
	if paths[path] == nil {
		paths[path] = map[unreported]uint64{}
	}
	paths[path][why]++
}

// Unreported returns the sorted counters of calls without usage.
func (t *Counters) Unreported() []figures.Unreported {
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

// pathPattern replaces IDs and names with "*", keeping any ":method", so each API gets one ASCII
// label. Overlong results become otherName.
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
		if pattern.Len() > maxLabelLen {
			return otherName
		}
		previous = segment
	}
	return cmp.Or(pattern.String(), "/")
}

// precedesName catches names that look like words, such as "sonar".
func precedesName(segment string) bool {
	switch strings.ToLower(segment) {
	case "model", "models", "tunedmodels", "engines", "deployments", "endpoints", "projects", "locations":
		return true
	}
	return false
}

// isPathWord matches fixed segments such as "count_tokens" or "rawPredict". Random IDs have digits
// or stray capitals.
func isPathWord(s string) bool {
	for i := range len(s) {
		switch c := s[i]; {
		case isLowerLetter(c), c == '_', c == '-':
		case 'A' <= c && c <= 'Z' && i+1 < len(s) && isLowerLetter(s[i+1]):
		default:
			return false
		}
	}
	return s != "" && len(s) <= maxPathWordLen
}

func isLowerLetter(c byte) bool { return 'a' <= c && c <= 'z' }

// isPathVersion matches "v1", "v1beta", "v2alpha1" and so on.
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
