package llm

import "strings"

// maxPrefixSegments bounds the search for a model call at the start of a path.
const maxPrefixSegments = 16

// pathTraits are what metering derives from a path.
type pathTraits struct {
	endpoint, enclosing *endpoint // enclosing is nil unless a prefix of the path is a model call
	model, methodModel  string
	media               media
	object, parent      string // possible IDs of stored objects
	isStoredCall        bool
	isBatch             bool
}

// SameEndpoint reports whether requests to the decoded paths a and b are parsed and charged alike on
// a route of style s: they have the same API, model and stored objects, and lie below the same model
// call, if any. It resolves dot segments, as Inspect does.
func SameEndpoint(s Style, a, b string) bool { return traitsOf(s, a) == traitsOf(s, b) }

func traitsOf(s Style, p string) pathTraits {
	segments := Segments(p)
	t := pathTraits{
		enclosing: enclosingCall(s, p), methodModel: modelBeforeMethod(p), media: mediaOf(p, nil), parent: parentIn(segments),
		isStoredCall: (&objectTracker{segments: segments}).isStoredCall(), isBatch: (&Request{path: p, isRead: true}).IsBatch(),
	}
	t.endpoint, t.model = findEndpoint(s, p)
	if len(segments) > 0 {
		t.object = segments[0]
	}
	return t
}

// enclosingCall returns the first model call that p starts with, or nil. A server that routes by
// prefix would run it.
func enclosingCall(s Style, p string) *endpoint {
	prefix, n := "", 0
	for segment := range strings.FieldsFuncSeq(p, func(r rune) bool { return r == '/' }) {
		prefix += "/" + segment
		if e, _ := findEndpoint(s, prefix); e.kind != Other && e.kind != Unknown {
			return e
		}
		n++
		if n == maxPrefixSegments {
			break
		}
	}
	return nil
}
