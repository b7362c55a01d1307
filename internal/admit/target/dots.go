package target

import (
	"net/url"
	"slices"
	"strings"
	"unicode"
)

// Servers disagree about dot segments. Some keep them as names, and those that resolve them differ
// in what they decode, strip or merge first. A proxy may also pass its result on to the next server.
// So this file applies those steps in every order, instead of imitating known servers.

// These bound the work for one path. A plain /a/../b has two readings, and each further kind of
// spelling in a path multiplies them.
const (
	maxReadings        = 16
	maxWork     budget = 32 << 10
	minWork     budget = maxWork / 128 // what the shortest spelling costs
)

// A budget is the number of bytes that further spellings of a path may have. All kinds of readings share it.
type budget int

// spend reports whether b suffices for one more spelling.
func (b *budget) spend(spelling string) bool {
	*b -= max(budget(len(spelling)), minWork)
	return *b >= 0
}

// Readings are the ways in which servers may read a path that has dot segments.
type Readings struct {
	// Paths are decoded, and keep the dot segments that their reading treats as names: see Literal.
	// The first is the path as sent.
	Paths []string

	// Depth is the fewest segments that a ".." leaves in any reading, or -1 if one climbs above the root.
	Depth int

	// IsIncomplete is set if the path has too many readings to list.
	IsIncomplete bool
}

// ReadingsOf returns the readings of u's path, or nil if it has no dot segment in any spelling.
func ReadingsOf(u *url.URL) *Readings {
	work := maxWork
	return readDotSegments(u, &work)
}

func readDotSegments(u *url.URL, work *budget) *Readings {
	if !hasDotSegment(u.Path) {
		return nil
	}
	sent := spelling(u)
	all := &Readings{Paths: []string{u.Path}, Depth: len(sent), IsIncomplete: !work.spend(sent)}
	spellings := []string{sent}
	for i := 0; i < len(spellings) && !all.IsIncomplete; i++ {
		s := spellings[i]
		resolved, depth := resolve(s)
		if resolved != s {
			all.add(s)
			all.add(resolved)
			all.Depth = min(all.Depth, depth)
		}
		for _, next := range append(respellings(s), resolved) {
			if !slices.Contains(spellings, next) {
				spellings = append(spellings, next)
				all.IsIncomplete = !work.spend(next)
			}
		}
		all.IsIncomplete = all.IsIncomplete || len(all.Paths) > maxReadings && i+1 < len(spellings)
	}
	return all
}

// add adds the reading of a spelling, unless it differs from an earlier one only in empty segments.
func (r *Readings) add(s string) {
	path := mergeSlashes(decodeSpelling(s))
	if !slices.ContainsFunc(r.Paths, func(known string) bool { return mergeSlashes(known) == path }) {
		r.Paths = append(r.Paths, path)
	}
}

// Literal returns the URL of one of Readings.Paths, with its dot segments turned into ordinary names.
func Literal(path string) *url.URL {
	var b strings.Builder
	for path != "" {
		segment, separator := path, ""
		if end := strings.IndexAny(path, `/\`); end >= 0 {
			segment, separator = path[:end], path[end:end+1]
		}
		path = path[len(segment)+len(separator):]
		if isDotSegment(segment) {
			segment = strings.ReplaceAll(segment, ".", "%2E")
		}
		b.WriteString(segment + separator)
	}
	return &url.URL{Path: b.String()}
}

// hasDotSegment reports whether the most lenient server finds a dot segment in a decoded path.
func hasDotSegment(path string) bool {
	if !strings.HasPrefix(path, "/") {
		return false
	}
	if strings.Contains(path, "%") {
		path = decodeSpelling(escapeOnce(path))
	}
	if !strings.Contains(path, ".") {
		return false
	}
	for segment := range strings.FieldsFuncSeq(path, func(r rune) bool { return r == '/' || r == '\\' }) {
		if isDotSegment(segment) {
			return true
		}
	}
	return false
}

func isDotSegment(segment string) bool {
	name := trim(cutParameters(segment))
	return name == "." || name == ".."
}

// isBlank reports whether the trim function of some language removes r.
func isBlank(r rune) bool {
	return r <= ' ' || r >= unicode.MaxASCII && (unicode.IsSpace(r) || unicode.In(r, unicode.Cc, unicode.Cf))
}

// decodeSpelling decodes the escapes that a spelling has.
func decodeSpelling(s string) string {
	for _, escape := range [...][2]string{{"%2e", "."}, {"%2f", "/"}, {"%5c", `\`}, {"%3b", ";"}, {"%25", "%"}} {
		s = strings.ReplaceAll(s, escape[0], escape[1]) // %25 is last, so nothing is decoded twice
	}
	return s
}

// escapedPath returns u's path as sent. Unlike u.EscapedPath, it has the client's escapes even next to invalid characters.
func escapedPath(u *url.URL) string {
	if decoded, err := url.PathUnescape(u.RawPath); err == nil && decoded == u.Path {
		return u.RawPath
	}
	return u.EscapedPath()
}

// spelling returns u's path as sent, with only the escapes that can affect dot segments, in lower case.
func spelling(u *url.URL) string {
	sent := escapedPath(u)
	var b strings.Builder
	for _, decoded := range []byte(u.Path) {
		char := sent[:1]
		if char == "%" {
			char = sent[:3]
		}
		sent = sent[len(char):]
		if strings.IndexByte(`./\;%`, decoded) >= 0 {
			b.WriteString(strings.ToLower(char))
		} else {
			b.WriteByte(decoded)
		}
	}
	return b.String()
}

// respellings returns the results of the steps that a server may take before it resolves dot segments.
func respellings(s string) []string {
	return []string{
		strings.ReplaceAll(s, "%2e", "."),
		strings.ReplaceAll(s, "%2f", "/"),
		strings.ReplaceAll(s, "%5c", `\`),
		strings.ReplaceAll(s, "%3b", ";"),
		escapeOnce(s),                   // it decodes more than once
		strings.ReplaceAll(s, `\`, "/"), // Windows, and the WHATWG URL standard
		mapSegments(s, cutParameters),   // servlet containers
		mapSegments(s, trim),
		mergeSlashes(s),
	}
}

// escapeOnce turns %252E and %25252e into %2e, and likewise for slashes, backslashes and semicolons.
func escapeOnce(s string) string {
	var b strings.Builder
	for {
		before, after, found := strings.Cut(s, "%")
		b.WriteString(before)
		if !found {
			return b.String()
		}
		b.WriteByte('%')
		s = after
		for strings.HasPrefix(after, "25") {
			after = after[2:]
		}
		for _, code := range [...]string{"2e", "2f", "5c", "3b"} {
			if len(after) >= 2 && strings.EqualFold(after[:2], code) {
				b.WriteString(code)
				s = after[2:]
			}
		}
	}
}

func mergeSlashes(s string) string {
	for strings.Contains(s, "//") {
		s = strings.ReplaceAll(s, "//", "/")
	}
	return s
}

func mapSegments(s string, change func(string) string) string {
	segments := strings.Split(s, "/")
	for i := range segments {
		segments[i] = change(segments[i])
	}
	return strings.Join(segments, "/")
}

func cutParameters(segment string) string {
	name, _, _ := strings.Cut(segment, ";")
	return name
}

func trim(segment string) string { return strings.TrimFunc(segment, isBlank) }

// resolve removes dot segments as RFC 3986 does, so ".." may remove an empty segment. depth is as
// in Readings, and does not count empty segments.
func resolve(s string) (resolved string, depth int) {
	var kept []string
	names, depth := 0, len(s)
	for segment := range strings.SplitSeq(s[1:], "/") {
		switch {
		case segment == ".":
		case segment != "..":
			kept, names = append(kept, segment), names+min(len(segment), 1)
		case len(kept) == 0:
			depth = -1
		default:
			kept, names = kept[:len(kept)-1], names-min(len(kept[len(kept)-1]), 1)
			depth = min(depth, names)
		}
	}
	return "/" + strings.Join(kept, "/"), depth
}
