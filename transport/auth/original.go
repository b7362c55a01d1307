package auth

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"strings"

	"github.com/noriahq/noria/bucket/policy"
)

// The headers in which a proxy describes the original request, as http.Header spells them.
const (
	forwardedFor    = "X-Forwarded-For"
	realIP          = "X-Real-Ip"
	forwardedURI    = "X-Forwarded-Uri"
	originalURI     = "X-Original-Uri"
	forwardedMethod = "X-Forwarded-Method"
	originalMethod  = "X-Original-Method"
	forwardedHost   = "X-Forwarded-Host"
)

// errOriginal is wrapped by errors about headers that describe the original request.
var errOriginal = errors.New("bad sub-request")

// original is the request for which the proxy asks permission.
type original struct {
	method, host, path string
	query              string     // undecoded
	client, fullClient netip.Addr // cut to its network, and whole
}

// attributes returns the attributes of the original request. Proxies repeat its headers in r.
func (a original) attributes(r *http.Request) policy.Attributes {
	return policy.Attributes{ClientIP: a.client, FullIP: a.fullClient, Header: r.Header, Host: a.host, Method: a.method, Path: a.path, Query: a.query}
}

// request returns r with the query of the original request, because API keys may be in it.
func (a original) request(r *http.Request) *http.Request {
	if a.query == "" {
		return r
	}
	with := *r
	with.URL = &url.URL{Path: a.path, RawQuery: a.query}
	return &with
}

// readOriginal returns the original request. It uses the headers of r if the proxy is trusted. The error wraps
// errOriginal.
func (rs *rules) readOriginal(r *http.Request) (a original, err error) {
	a = original{method: r.Method, host: r.Host, path: "/"}
	a.client, a.fullClient = rs.Callers.ClientIPs(r)
	if !rs.Callers.Trusts(r) {
		return a, nil
	}
	if a.method, err = headerValue(r.Header, a.method, forwardedMethod, originalMethod); err != nil {
		return a, err
	}
	if a.host, err = headerValue(r.Header, a.host, forwardedHost); err != nil {
		return a, err
	}
	target, err := headerValue(r.Header, a.path, forwardedURI, originalURI)
	if err != nil {
		return a, err
	}
	if a.path, a.query, err = cutTarget(target); err != nil {
		return a, err
	}
	return a, rs.readRealIP(r, &a)
}

// readRealIP replaces the client in a by the one in X-Real-IP, if the policy's client_header is X-Forwarded-For (the default)
// and r lacks it. r comes from a trusted proxy.
func (rs *rules) readRealIP(r *http.Request, a *original) error {
	if len(r.Header[forwardedFor]) > 0 || rs.Callers.ClientHeader() != forwardedFor {
		return nil
	}
	one, err := headerValue(r.Header, "", realIP)
	if one != "" {
		a.client, a.fullClient = rs.Callers.ClientIPs(&http.Request{RemoteAddr: r.RemoteAddr, Header: http.Header{forwardedFor: {one}}})
	}
	return err
}

// headerValue returns the value of whichever of the named headers is in h. If none is, it returns the argument other. It
// returns an error if two of them have different values, or if one has several lines, because then the client has forged one
// of the values.
func headerValue(h http.Header, other string, names ...string) (string, error) {
	from := ""
	for _, name := range names {
		switch lines := h[name]; {
		case len(lines) == 0:
		case len(lines) > 1:
			return "", fmt.Errorf("%w: %s appears %d times; configure the proxy to replace the client's header", errOriginal, name, len(lines))
		case from != "" && lines[0] != other:
			return "", fmt.Errorf("%w: %s and %s differ; configure the proxy to remove the header that it does not set", errOriginal, from, name)
		default:
			from, other = name, lines[0]
		}
	}
	return other, nil
}

// cutTarget returns the decoded path and the query of a request target, which is a path with a query or a whole URL.
func cutTarget(target string) (path, query string, err error) {
	if target == "*" {
		return "/", "", nil // as in OPTIONS *
	}
	if strings.HasPrefix(target, "//") {
		target = "/" + strings.TrimLeft(target, "/") // the target is a path, and does not begin with a host
	}
	if end := strings.IndexAny(target, "?#"); end >= 0 && target[end] == '#' {
		target = target[:end] // proxies pass a fragment on, and most servers read /login#1 as /login
	}
	u, err := url.ParseRequestURI(target)
	if err != nil {
		return "", "", fmt.Errorf("%w: the request URI is invalid, expected a path such as /index.html", errOriginal)
	}
	return cmp.Or(u.Path, "/"), u.RawQuery, nil
}
