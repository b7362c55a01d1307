package billing

import (
	"net/http"
	"path"
	"strings"

	"github.com/noriahq/noria/internal/gateway/llm"
	"github.com/noriahq/noria/internal/policy"
)

// SameMetering reports whether requests with method to the decoded client paths a and b are metered
// alike on route. It takes dot segments literally, as an upstream may. It is true for routes of other
// kinds.
func SameMetering(route *policy.Route, method, a, b string) bool {
	style, ok := styleOf(route.Kind)
	if !ok || a == b {
		return true
	}
	if route.LLM.AllowsPath(method, a) != route.LLM.AllowsPath(method, b) {
		return false
	}
	a, b = maskDotSegments(a), maskDotSegments(b)
	if llm.ChangesObject(method, a) != llm.ChangesObject(method, b) {
		return false
	}
	for _, m := range [...]string{method, http.MethodPost} { // a body or an upgrade is classified like a POST
		if llm.IsMetadata(m, a) != llm.IsMetadata(m, b) ||
			llm.PurposeOf(style, m, upstreamPath(route, a)) != llm.PurposeOf(style, m, upstreamPath(route, b)) {
			return false
		}
	}
	return llm.SameEndpoint(style, a, b)
}

// maskDotSegments turns dot segments into ordinary ones, which package llm does not resolve.
func maskDotSegments(p string) string {
	segments := strings.Split(p, "/")
	for i, s := range segments {
		if s == "." || s == ".." {
			segments[i] = "_"
		}
	}
	return strings.Join(segments, "/")
}

// upstreamPath returns the path that route's first upstream receives for the client's path p.
func upstreamPath(route *policy.Route, p string) string {
	if to := route.UpstreamPath; to != "" {
		p = path.Clean(p)
		p = to + "/" + p[min(len(route.Path), len(p)):]
	}
	if len(route.Upstreams) == 0 {
		return p
	}
	return route.Upstreams[0].Path + p
}

// styleOf returns false unless k is a kind of LLM route.
func styleOf(k policy.Kind) (llm.Style, bool) {
	switch k {
	case policy.OpenAI:
		return llm.OpenAI, true
	case policy.Anthropic:
		return llm.Anthropic, true
	default:
		return 0, false
	}
}
