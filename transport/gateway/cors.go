package gateway

import (
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket/policy"
)

// Headers of the CORS protocol in the Fetch standard. With them a server allows scripts of another origin to read its
// answer.
const (
	allowOrigin      = "Access-Control-Allow-Origin"
	allowCredentials = "Access-Control-Allow-Credentials"
	exposeHeaders    = "Access-Control-Expose-Headers"
	allowMethods     = "Access-Control-Allow-Methods"
	allowHeaders     = "Access-Control-Allow-Headers"
	maxAge           = "Access-Control-Max-Age"
	requestMethod    = "Access-Control-Request-Method"
	requestHeaders   = "Access-Control-Request-Headers"
)

const (
	grantFor  = time.Hour // a grant expires this long after the last answer that confirmed it
	maxGrants = 4096
	maxOrigin = 300 // bytes; the name of a host has at most 253
)

// grants are the origins whose scripts may read an upstream's answers, learned from these answers. The gateway allows
// the same scripts to read its refusals. Without CORS headers they would see a network error in place of a 429 and its
// Retry-After.
//
// The gateway never allows an origin that no upstream has allowed.
type grants struct {
	mu    sync.RWMutex
	known map[grantee]grant // guarded by mu; at most maxGrants entries
}

// A grantee is an origin on one route. "*" stands for any origin.
type grantee struct{ route, origin string }

// A grant is the permission that an upstream gives to an origin.
type grant struct {
	credentials bool // also valid for requests with cookies
	until       time.Time
}

// learn records the CORS permission that an upstream's answer gives to origin on route.
func (g *grants) learn(route, origin string, answer http.Header) {
	allowed := answer.Get(allowOrigin)
	if allowed != "*" && allowed != origin || len(allowed) > maxOrigin {
		return // a browser would not accept it either
	}
	who, now := grantee{route, allowed}, time.Now()
	credentials := allowed != "*" && answer.Get(allowCredentials) == "true"
	g.mu.RLock()
	was, known := g.known[who]
	g.mu.RUnlock()
	if known && was.credentials == credentials && was.until.Sub(now) > grantFor*9/10 {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.known == nil {
		g.known = map[grantee]grant{}
	}
	if !known && len(g.known) >= maxGrants {
		for other := range g.known { // evict any entry; the next answer restores it
			delete(g.known, other)
			break
		}
	}
	g.known[who] = grant{credentials: credentials, until: now.Add(grantFor)}
}

// writeHeaders adds headers to h that allow origin to read the answer, if an upstream of route has allowed that. It reports
// whether it added them.
func (g *grants) writeHeaders(h http.Header, route, origin string) bool {
	now := time.Now()
	g.mu.RLock()
	defer g.mu.RUnlock()
	for _, allowed := range []string{origin, "*"} {
		one, known := g.known[grantee{route, allowed}]
		if !known || !now.Before(one.until) {
			continue
		}
		h.Set(allowOrigin, allowed)
		if one.credentials {
			h.Set(allowCredentials, "true")
		}
		if allowed != "*" {
			h.Add("Vary", "Origin")
		}
		return true
	}
	return false
}

// Readable wraps h and adds CORS headers to its answers, for all origins that may read the upstream's answers. It is for
// handlers in front of the gateway that answer some requests themselves, such as the handler of package shed.
func (g *Gateway) Readable(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if origin := r.Header.Get("Origin"); origin != "" {
			route := routeOf(g.rules.Load().Policy, r)
			if route != nil && g.allowRead(w.Header(), route, origin) {
				w.Header().Set(exposeHeaders, "Retry-After")
			}
		}
		h.ServeHTTP(w, r)
	})
}

// removeReadable removes the headers that Readable has set. The upstream's answer has its own, and browsers refuse
// duplicates.
func removeReadable(h http.Header) {
	for _, name := range []string{allowOrigin, allowCredentials, exposeHeaders, "Vary"} {
		delete(h, name)
	}
}

// makeReadable returns the writer to use for a refusal of r. If the script that sent r may read the upstream's answers, it
// may also read the refusal with all its headers.
func (x *exchange) makeReadable(w http.ResponseWriter, r *http.Request) http.ResponseWriter {
	if origin := r.Header.Get("Origin"); origin != "" && x.gateway.allowRead(w.Header(), x.site.route, origin) {
		return exposingWriter{w}
	}
	return w
}

// exposingWriter is a ResponseWriter that exposes all headers of its answer to scripts.
type exposingWriter struct{ http.ResponseWriter }

// WriteHeader implements http.ResponseWriter.
func (e exposingWriter) WriteHeader(status int) {
	exposeAll(e.Header())
	e.ResponseWriter.WriteHeader(status)
}

// exposeAll allows scripts to read all headers in h.
func exposeAll(h http.Header) {
	var names []string
	for name := range h {
		if !strings.HasPrefix(name, "Access-Control-") && name != "Vary" && name != "Connection" {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	h.Set(exposeHeaders, strings.Join(names, ", "))
}

// isPreflight reports whether r is a CORS preflight. It has neither credentials nor a body.
func isPreflight(r *http.Request) bool {
	return r.Method == http.MethodOptions && r.ContentLength == 0 && r.Header.Get("Origin") != "" && r.Header.Get(requestMethod) != ""
}

// routeOf returns the route of r, or nil. For a preflight it returns the route of the announced request, unless the preflight
// matches a route that lists the method OPTIONS.
func routeOf(p *policy.Policy, r *http.Request) *policy.Route {
	route := p.Match(r.Host, r.Method, r.URL, r.ContentLength != 0)
	if !isPreflight(r) || route != nil && slices.Contains(route.Methods, http.MethodOptions) {
		return route
	}
	if asked := p.Route(r.Host, r.Header.Get(requestMethod), r.URL.Path); asked != nil {
		return asked
	}
	return route
}

// allowRead adds headers to h that allow origin to read the answer, if the policy or an upstream of route allows that. It
// reports whether it added them.
func (g *Gateway) allowRead(h http.Header, route *policy.Route, origin string) bool {
	return allowByPolicy(h, route, origin) || g.grants.writeHeaders(h, route.Name, origin)
}

// allowByPolicy adds headers to h that allow origin to read the answer, if the policy of route lists it. It reports
// whether it added them. Requests of listed origins may have cookies; those allowed by "*" may not.
func allowByPolicy(h http.Header, route *policy.Route, origin string) bool {
	switch {
	case slices.Contains(route.CORS, origin):
		h.Set(allowOrigin, origin)
		h.Set(allowCredentials, "true")
		h.Add("Vary", "Origin")
	case slices.Contains(route.CORS, "*"):
		h.Set(allowOrigin, "*")
	default:
		return false
	}
	return true
}

// answerPreflight answers the preflight r if the policy allows its origin to call the route. It reports whether it answered.
func (x *exchange) answerPreflight(w http.ResponseWriter, r *http.Request) bool {
	if !allowByPolicy(w.Header(), x.site.route, r.Header.Get("Origin")) {
		return false
	}
	writePreflight(w, r)
	return true
}

// writePreflight answers the preflight r, and allows the method and the headers that it announces.
func writePreflight(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set(allowMethods, r.Header.Get(requestMethod))
	if asked := r.Header.Values(requestHeaders); len(asked) > 0 {
		h.Set(allowHeaders, strings.Join(asked, ", "))
	}
	h.Set(maxAge, "7200") // seconds; browsers accept no more
	w.WriteHeader(http.StatusNoContent)
}

// allowScripts adds CORS headers to the upstream's answer if the policy lists the request's origin, unless the upstream sends
// CORS headers itself.
func (x *exchange) allowScripts(res *http.Response) {
	if len(x.site.route.CORS) == 0 || res.Header.Get(allowOrigin) != "" {
		return
	}
	if allowByPolicy(res.Header, x.site.route, res.Request.Header.Get("Origin")) {
		exposeAll(res.Header)
	} else {
		res.Header.Add("Vary", "Origin") // a cache must not reuse this answer for an allowed origin
	}
}
