package middleware

import (
	"maps"
	"math"
	"net/http"
	"strconv"
	"strings"

	"github.com/noriahq/noria/internal/admit/verdict"
)

// maxListed is the number of limits that the headers list, as in problem.WriteHeaders.
const maxListed = 10

// writeHeaders merges v's limits with those that outer middleware wrote to h. Layers communicate
// through headers because a context value requires copying the request, which hides Request.Pattern
// from outer handlers.
func writeHeaders(h http.Header, v *verdict.Verdict) {
	const policy, shadow = "Ratelimit-Policy", "X-Ratelimit-Shadow"
	if h[policy] == nil && h[shadow] == nil {
		v.WriteHeaders(h)
		return
	}
	inner, lists := http.Header{}, http.Header{}
	v.WriteHeaders(inner)
	names := []string{shadow}
	if strings.Count(h.Get(policy), ";q=")+len(v.Applied) <= maxListed { // otherwise, only the tighter layer is listed
		names = append(names, policy, "Ratelimit")
	}
	for _, name := range names {
		if list := strings.Trim(h.Get(name)+", "+inner.Get(name), ", "); list != "" {
			lists.Set(name, list)
		}
	}
	if h[policy] == nil || inner.Get("X-Ratelimit-Type") != "" || remaining(inner) < remaining(h) {
		for _, name := range []string{"Ratelimit", "X-Ratelimit-Remaining", "X-Ratelimit-Reset"} { // inner may lack these
			delete(h, name)
		}
		maps.Copy(h, inner)
	}
	maps.Copy(h, lists)
	v.WriteWait(h)
}

func remaining(h http.Header) int64 {
	n, err := strconv.ParseInt(h.Get("X-Ratelimit-Remaining"), 10, 64)
	if err != nil {
		return math.MaxInt64
	}
	return n
}
