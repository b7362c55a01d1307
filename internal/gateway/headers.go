package gateway

import (
	"net/http"
	"slices"
	"strings"
	"time"
)

// addHeaders merges the gateway's rate limit headers with the upstream's:
//
//   - RateLimit and RateLimit-Policy are lists, to which it appends lines.
//   - X-RateLimit-Limit, -Remaining and -Reset are the upstream's if it sends any.
//   - The route's plugin merges protocol-specific headers.
//
// It adds no limits to an upstream 429, where they would not help.
func (x *exchange) addHeaders(res *http.Response) {
	defer x.applyCORSPolicy(res)
	h := res.Header
	if x.gateway.access != nil {
		x.responseStart = time.Now()
	}
	theirs := rateLimitHeaders(h)
	dropUnknownLimits(h, theirs)
	if res.StatusCode == http.StatusTooManyRequests {
		x.shared.Verdict().WriteShadowed(h)
		x.shared.Verdict().WriteWait(h)
		return
	}
	if theirs == nil {
		x.call.WriteHeaders(h, nil)
		return
	}
	lists := [...]string{"Ratelimit", "Ratelimit-Policy"}
	for _, name := range lists {
		delete(h, name)
	}
	x.call.WriteHeaders(h, theirs)
	for _, name := range lists {
		if all := slices.Concat(theirs[name], h[name]); len(all) > 0 {
			h[name] = all
		}
	}
	preferUpstreamHeaders(h, theirs)
}

func rateLimitHeaders(h http.Header) (found http.Header) {
	for name, values := range h {
		if strings.HasPrefix(name, "X-Ratelimit-") || strings.HasPrefix(name, "Anthropic-Ratelimit-") ||
			name == "Ratelimit" || name == "Ratelimit-Policy" {
			if found == nil {
				found = http.Header{}
			}
			found[name] = values
		}
	}
	return found
}

// dropUnknownLimits deletes negative values, such as Azure's -1, from h and from its subset theirs. A
// limit whose size or remainder is unknown loses all its headers, so that the gateway's replace them.
func dropUnknownLimits(h, theirs http.Header) {
	for name, values := range theirs {
		if len(values) == 0 || !strings.HasPrefix(values[0], "-") {
			continue
		}
		remaining := strings.Replace(name, "-Limit", "-Remaining", 1)
		for _, field := range [...]string{"-Limit", "-Remaining", "-Reset"} {
			related := strings.Replace(remaining, "-Remaining", field, 1)
			delete(h, related)
			delete(theirs, related)
		}
	}
}

func preferUpstreamHeaders(h, theirs http.Header) {
	names := [...]string{"X-Ratelimit-Limit", "X-Ratelimit-Remaining", "X-Ratelimit-Reset"}
	if !slices.ContainsFunc(names[:], func(name string) bool { return len(theirs[name]) > 0 }) {
		return
	}
	for _, name := range names {
		delete(h, name)
		if len(theirs[name]) > 0 {
			h[name] = theirs[name]
		}
	}
}
