package target

import (
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/noriahq/noria/internal/policy"
)

// Normalize returns r, or a shallow copy with a standard method in upper case, and with the path /
// that a target such as http://example.com implies.
func Normalize(r *http.Request) *http.Request {
	method := standardMethod(r.Method)
	impliesRoot := r.URL.Path == "" && r.URL.Opaque == "" && method != http.MethodConnect
	if method == r.Method && !impliesRoot {
		return r
	}
	normal, u := *r, *r.URL
	if impliesRoot {
		u.Path = "/"
	}
	normal.Method, normal.URL = method, &u
	return &normal
}

func standardMethod(method string) string {
	switch upper := strings.ToUpper(method); upper {
	case http.MethodGet, http.MethodHead, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete,
		http.MethodOptions, http.MethodTrace, http.MethodConnect:
		return upper
	}
	return method
}

// matchedHost returns host in lower case, with its port. If it has selected route, which may be nil,
// it also loses what routes ignore but applications may not: a trailing dot, and a second port.
func matchedHost(host string, route *policy.Route) string {
	host = strings.ToLower(host)
	if route == nil || len(route.Hosts) == 0 || strings.HasPrefix(host, "[") {
		return host
	}
	name, ports, _ := strings.Cut(host, ":")
	port, _, hasTwoPorts := strings.Cut(ports, ":")
	if !strings.HasSuffix(name, ".") && !hasTwoPorts {
		return host
	}
	if _, err := netip.ParseAddr(host); err == nil { // IPv6 without brackets
		return host
	}
	return strings.TrimSuffix(strings.TrimSuffix(name, ".")+":"+port, ":")
}

// PathHeader returns the name of a header in r with which a client could choose another path than
// r.URL, or "". Applications accept those from the proxy in front of them, and most load balancers
// pass on what they do not know. Some proxies repeat the request's URL in one, which is harmless.
func PathHeader(r *http.Request) string {
	isOther := func(value string) bool {
		u, err := url.ParseRequestURI(value)
		return err != nil || u.RequestURI() != r.URL.RequestURI() || u.Host != "" && !strings.EqualFold(u.Host, r.Host)
	}
	for name, values := range r.Header {
		if isPathHeader(name) && (name != originalURL || slices.ContainsFunc(values, isOther)) {
			return name
		}
	}
	return ""
}

// RemovePathHeaders removes the headers by which applications may route instead of the request line.
func RemovePathHeaders(h http.Header) {
	for name := range h {
		if isPathHeader(name) {
			delete(h, name)
		}
	}
}

const originalURL = "X-Original-Url"

// isPathHeader treats _ like -, as CGI servers do.
func isPathHeader(name string) bool {
	for _, known := range []string{
		"Script-Name", "Path-Info", // gunicorn
		originalURL, "X-Rewrite-Url", // IIS, and older Symfony and Zend applications on any server
		"X-Script-Name", "X-Forwarded-Script-Name", // WSGI middleware
		"X-Matched-Path", "X-Invoke-Path", // Next.js
	} {
		if len(name) == len(known) && name[0]|' ' == known[0]|' ' && strings.EqualFold(strings.ReplaceAll(name, "_", "-"), known) {
			return true
		}
	}
	return false
}
