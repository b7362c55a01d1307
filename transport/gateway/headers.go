package gateway

import (
	"net/http"
	"slices"
	"strings"
	"time"
)

// addHeaders adds the state of the gateway's limits to the upstream's answer. It keeps the headers about the upstream's
// own limits:
//
//   - RateLimit and RateLimit-Policy are lists. The gateway's items follow on lines after the upstream's.
//   - X-RateLimit-Limit, -Remaining and -Reset keep the upstream's values if it sends one of them.
//   - The route's plug-in merges the headers of its protocol.
//
// It adds no limits to a 429 of the upstream, because they do not help the client.
func (x *exchange) addHeaders(res *http.Response) {
	defer x.allowScripts(res)
	h := res.Header
	if x.gateway.access != nil {
		x.answerBegan = time.Now()
	}
	if res.StatusCode == http.StatusTooManyRequests {
		x.shared.Verdict().WriteShadowed(h)
		x.shared.Verdict().WriteWait(h)
		return
	}
	theirs := limitFields(h)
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
	keepSingle(h, theirs)
}

// limitFields returns the headers in h that are about limits, or nil.
func limitFields(h http.Header) (found http.Header) {
	for name, values := range h {
		if strings.HasPrefix(name, "X-Ratelimit-") || strings.HasPrefix(name, "Anthropic-Ratelimit-") || name == "Ratelimit" || name == "Ratelimit-Policy" {
			if found == nil {
				found = http.Header{}
			}
			found[name] = values
		}
	}
	return found
}

// keepSingle replaces the X-RateLimit headers in h with the upstream's, if the upstream sent at least one of them.
func keepSingle(h, theirs http.Header) {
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
