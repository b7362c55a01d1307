package auth

import (
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"strings"

	"github.com/noriahq/noria/internal/admit/target"
	"github.com/noriahq/noria/internal/policy"
)

// Canonical names of the headers that describe the original request.
const (
	forwardedFor    = "X-Forwarded-For"
	realIP          = "X-Real-Ip"
	forwardedURI    = "X-Forwarded-Uri"
	originalURI     = "X-Original-Uri"
	forwardedMethod = "X-Forwarded-Method"
	originalMethod  = "X-Original-Method"
	forwardedHost   = "X-Forwarded-Host"
)

var (
	errOriginal = errors.New("bad sub-request")

	// errTarget is the only such error that a client can cause through a correctly configured proxy.
	errTarget = fmt.Errorf("%w: the request URI is invalid, expected a path such as /index.html", errOriginal)
)

// original is the client request that the proxy is authorizing.
type original struct {
	*http.Request                 // the sub-request, with the original method, host and URL; proxies repeat the headers
	client, fullClient netip.Addr // masked and unmasked
}

// attributes returns the attributes of the original request on its routes.
func (a original) attributes(on policy.Routing) policy.Attributes {
	path, _ := on.Route.Respell(a.URL)
	return policy.Attributes{
		ClientIP: a.client, FullIP: a.fullClient, Header: a.Header, Host: a.Host, Method: strings.ToUpper(a.Method), Path: path,
		Query: a.URL.RawQuery, Others: on.Others,
	}
}

// withCredentials returns a.Request for authentication. API keys may be in the original query, or
// else in that of the sub-request r.
func (a original) withCredentials(r *http.Request) *http.Request {
	if a.URL.RawQuery != "" || r.URL.RawQuery == "" {
		return a.Request
	}
	with, u := *a.Request, *a.URL
	with.URL, u.RawQuery = &u, r.URL.RawQuery
	return &with
}

// readOriginal uses r's headers only if the proxy is trusted. Errors wrap errOriginal.
func (rs *rules) readOriginal(r *http.Request) (a original, err error) {
	a.Request = new(*r)
	a.URL = &url.URL{Path: "/"}
	a.client, a.fullClient = rs.Callers.ClientIPs(r)
	if !rs.Callers.Trusts(r) {
		return a, nil
	}
	if a.Method, err = headerValue(r.Header, a.Method, forwardedMethod, originalMethod); err != nil {
		return a, err
	}
	if a.Host, err = headerValue(r.Header, a.Host, forwardedHost); err != nil {
		return a, err
	}
	uri, err := headerValue(r.Header, "/", forwardedURI, originalURI)
	if err != nil {
		return a, err
	}
	if a.URL, err = parseTarget(uri); err != nil {
		return a, err
	}
	a.Request = target.Normalize(a.Request)
	return a, rs.readRealIP(r, &a)
}

// readRealIP falls back to X-Real-IP if client_header is X-Forwarded-For and r lacks it. r must be trusted.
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

// headerValue returns the value of any of the named headers, or other if there is none. Conflicting
// or repeated headers indicate spoofing and are an error.
func headerValue(h http.Header, other string, names ...string) (string, error) {
	from := ""
	for _, name := range names {
		switch lines := h[name]; {
		case len(lines) == 0:
		case len(lines) > 1:
			return "", fmt.Errorf("%w: %s appears %d times; configure the proxy to replace the client's header",
				errOriginal, name, len(lines))
		case from != "" && lines[0] != other:
			return "", fmt.Errorf("%w: %s and %s differ; configure the proxy to remove the header that it does not set",
				errOriginal, from, name)
		default:
			from, other = name, lines[0]
		}
	}
	return other, nil
}

// parseTarget parses a request target as a proxy reports it.
func parseTarget(uri string) (*url.URL, error) {
	if hasAmbiguousBackslash(uri) {
		return nil, errTarget
	}
	if end := strings.IndexAny(uri, "?#"); end >= 0 && uri[end] == '#' {
		return nil, errTarget // proxies pass a fragment on, and some servers take it for part of the path
	}
	u, err := url.ParseRequestURI(uri)
	if err != nil {
		return nil, errTarget
	}
	return u, nil
}

// hasAmbiguousBackslash reports whether Node.js would read a backslash in uri's path as a slash,
// which may then begin or end a host. Its url.parse does so unless the URI is a plain path. The
// gateway escapes backslashes, but some proxies do not.
func hasAmbiguousBackslash(uri string) bool {
	path, _, _ := strings.Cut(uri, "?")
	return strings.Contains(path, `\`) && (uri[0] != '/' || uri[1] == '/' || uri[1] == '\\' ||
		strings.ContainsFunc(uri, func(r rune) bool { return r == '#' || r <= ' ' || r > '~' }))
}
