package gateway

import (
	"errors"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/noriahq/noria/internal/admit/target"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/problem"
)

// isPreflight reports whether r is a CORS preflight. Any client can send one.
func isPreflight(r *http.Request) bool {
	return r.Method == http.MethodOptions && r.ContentLength == 0 && r.Header.Get("Origin") != "" && r.Header.Get(requestMethod) != ""
}

// matchRoute is the gateway's target.Validator.Match. A preflight gets the announced request's
// routes, unless it matches one that lists OPTIONS. If it does so only loosely, it gets both.
func matchRoute(p *policy.Policy, r *http.Request, u *url.URL, formMethods []string) policy.Routing {
	own := target.Match(p, r, u, formMethods)
	if !isPreflight(r) || listsOptions(own.Exact) {
		return own
	}
	announced := p.Routing(r.Host, r.Header.Get(requestMethod), u, nil, false)
	switch {
	case listsOptions(own.Route):
		own.Others = slices.AppendSeq(own.Others, announced.All())
	case !announced.IsUnrouted:
		announced.Others = append(announced.Others, slices.DeleteFunc(own.Others, func(r policy.Reading) bool { return !listsOptions(r.Route) })...)
		return announced
	}
	return own
}

func listsOptions(r *policy.Route) bool {
	return r != nil && slices.Contains(r.Methods, http.MethodOptions)
}

// A preflight serves a CORS preflight. Browsers send those without credentials, so it skips the
// route's identity and limits. Many handlers serve every method, so it carries nothing in either
// direction.
type preflight struct{ x *exchange }

func (p preflight) serve(w http.ResponseWriter, r *http.Request) {
	x, route := p.x, p.x.backend.route
	if allowByPolicy(w.Header(), route, r.Header.Get("Origin")) {
		writePreflight(w, r)
		return
	}
	if !target.Strictest(x.routing).ForwardPreflights {
		x.Reject(w, r, problem.New("forbidden", http.StatusForbidden, "Origin not allowed",
			"This origin may not send cross-origin requests. Ask the gateway operator to add it to the route's cors"))
		return
	}
	q, out := &x.shared.Admission, p.rebuild(r)
	x.rules.Callers.WarnUntrusted(r)
	_ = x.identify(r, out) // ResolvePreflight needs no caller
	if q.ResolvePreflight(r.Context(), x.gateway.services.Limiter, r.Header.Get(requestMethod)) {
		out.URL.RawQuery, out.URL.ForceQuery = "", false
	}
	if f := x.decide(r); f != nil {
		x.Reject(w, r, f)
		return
	}
	x.rules.Callers.ConcealQuery(out)
	p.forward(w, out)
}

// rebuild returns the request for the upstream, with only the headers that a CORS handler needs.
func (p preflight) rebuild(r *http.Request) *http.Request {
	h := http.Header{"User-Agent": {r.UserAgent()}} // an empty one keeps Go from adding its own
	for name, values := range r.Header {
		if name == "Origin" || name == "Accept" || strings.HasPrefix(name, "Access-Control-Request-") {
			h[name] = values
		}
	}
	setForwardedHeaders(h, r, p.x.rules.Callers.Trusts(r))
	return (&http.Request{Method: http.MethodOptions, URL: new(*r.URL), Host: r.Host, Header: h}).WithContext(r.Context())
}

var errPreflightUpgrade = errors.New("the upstream switched protocols in response to a CORS preflight")

// forward returns only the status, Vary and the CORS headers. It bypasses the reverse proxy, which
// would also pass on informational responses, trailers and tunnels.
func (p preflight) forward(w http.ResponseWriter, out *http.Request) {
	x, proxy := p.x, p.x.backend.proxy
	res, err := proxy.Transport.RoundTrip(out)
	if err == nil {
		defer res.Body.Close()
		if res.StatusCode < http.StatusOK {
			err = errPreflightUpgrade
		}
	}
	if err != nil {
		proxy.ErrorHandler(w, out, err)
		return
	}
	maps.DeleteFunc(res.Header, func(name string, _ []string) bool {
		return name != "Vary" && !strings.HasPrefix(name, "Access-Control-")
	})
	x.gateway.grants.learn(x.backend.route.Name, out.Header.Get("Origin"), res.Header)
	x.applyCORSPolicy(res)
	maps.Copy(w.Header(), res.Header)
	w.WriteHeader(res.StatusCode)
}

// writePreflight allows the method and headers that r announces.
func writePreflight(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set(allowMethods, r.Header.Get(requestMethod))
	if requested := r.Header.Values(requestHeaders); len(requested) > 0 {
		h.Set(allowHeaders, strings.Join(requested, ", "))
	}
	h.Set(maxAge, "7200") // seconds; the browsers' maximum
	w.WriteHeader(http.StatusNoContent)
}
