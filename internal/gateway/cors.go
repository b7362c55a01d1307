package gateway

import (
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/noriahq/noria/internal/policy"
)

// CORS headers.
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
	grantTTL  = time.Hour // since the last confirming response
	maxGrants = 4096
	maxOrigin = 300 // bytes; a hostname has at most 253
)

// corsGrants caches the origins that upstream responses have allowed, so that exactly those can
// read the gateway's rejections. Otherwise browsers would report a 429 as a network error.
type corsGrants struct {
	mu    sync.RWMutex
	known map[grantKey]grant // guarded by mu; at most maxGrants entries
}

// A grantKey is an origin, or "*", on one route.
type grantKey struct{ route, origin string }

type grant struct {
	credentials bool // also valid for requests with cookies
	expires     time.Time
}

func (g *corsGrants) learn(route, origin string, response http.Header) {
	allowed := response.Get(allowOrigin)
	if allowed != "*" && allowed != origin || len(allowed) > maxOrigin {
		return // a browser would not accept it either
	}
	who, now := grantKey{route, allowed}, time.Now()
	credentials := allowed != "*" && response.Get(allowCredentials) == "true"
	g.mu.RLock()
	was, known := g.known[who]
	g.mu.RUnlock()
	if known && was.credentials == credentials && was.expires.Sub(now) > grantTTL*9/10 {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.known == nil {
		g.known = map[grantKey]grant{}
	}
	if !known && len(g.known) >= maxGrants {
		for other := range g.known { // evict any entry; the next response restores it
			delete(g.known, other)
			break
		}
	}
	g.known[who] = grant{credentials: credentials, expires: now.Add(grantTTL)}
}

// writeHeaders reports whether an upstream of route has allowed origin, and if so adds CORS headers.
func (g *corsGrants) writeHeaders(h http.Header, route, origin string) bool {
	now := time.Now()
	g.mu.RLock()
	defer g.mu.RUnlock()
	for _, allowed := range []string{origin, "*"} {
		one, known := g.known[grantKey{route, allowed}]
		if !known || !now.Before(one.expires) {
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

// Readable adds CORS headers to h's responses for origins that may read upstream responses. Use it
// for middleware that responds in front of the gateway, such as package shed.
func (g *Gateway) Readable(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if origin := r.Header.Get("Origin"); origin != "" {
			route := matchRoute(g.rules.Load().Policy, r, r.URL, nil).Route
			if route != nil && g.addCORSHeaders(w.Header(), route, origin) {
				w.Header().Set(exposeHeaders, "Retry-After")
			}
		}
		h.ServeHTTP(w, r)
	})
}

// removeCORSHeaders undoes Readable. The upstream sends its own headers, and browsers reject duplicates.
func removeCORSHeaders(h http.Header) {
	for _, name := range []string{allowOrigin, allowCredentials, exposeHeaders, "Vary"} {
		delete(h, name)
	}
}

// withCORSHeaders returns a writer that exposes a rejection and its headers to r's origin, if allowed.
func (x *exchange) withCORSHeaders(w http.ResponseWriter, r *http.Request) http.ResponseWriter {
	if origin := r.Header.Get("Origin"); origin != "" && x.gateway.addCORSHeaders(w.Header(), x.backend.route, origin) {
		return exposingWriter{w}
	}
	return w
}

// An exposingWriter exposes all response headers to scripts.
type exposingWriter struct{ http.ResponseWriter }

// WriteHeader implements http.ResponseWriter.
func (e exposingWriter) WriteHeader(status int) {
	exposeAll(e.Header())
	e.ResponseWriter.WriteHeader(status)
}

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

// addCORSHeaders reports whether the policy or an upstream allows origin, and if so updates h.
func (g *Gateway) addCORSHeaders(h http.Header, route *policy.Route, origin string) bool {
	return allowByPolicy(h, route, origin) || g.grants.writeHeaders(h, route.Name, origin)
}

// allowByPolicy is like addCORSHeaders for the policy alone. "*" does not allow cookies.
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

// applyCORSPolicy adds the policy's CORS headers unless the upstream sent its own.
func (x *exchange) applyCORSPolicy(res *http.Response) {
	if len(x.backend.route.CORS) == 0 || res.Header.Get(allowOrigin) != "" {
		return
	}
	if allowByPolicy(res.Header, x.backend.route, res.Request.Header.Get("Origin")) {
		exposeAll(res.Header)
	} else {
		res.Header.Add("Vary", "Origin") // caches must not reuse this for an allowed origin
	}
}
