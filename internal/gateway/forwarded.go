package gateway

import (
	"net"
	"net/http"
	"strconv"
	"strings"
)

// setForwardedHeaders extends the forwarding headers of a trusted proxy, and replaces or removes
// those of any other client. No client can replace the request line.
func setForwardedHeaders(out http.Header, in *http.Request, trusted bool) {
	var trustedHeaders http.Header
	if trusted {
		trustedHeaders = in.Header
	}
	for name := range out {
		if canonical := withoutUnderscores(name); isRequestLineHeader(canonical) || !trusted && isForwardingHeader(canonical) {
			delete(out, name)
		}
	}
	if peer, _, err := net.SplitHostPort(in.RemoteAddr); err == nil { // a Unix socket has no address
		out["X-Forwarded-For"] = []string{appendHop(trustedHeaders["X-Forwarded-For"], peer)}
		if sent := trustedHeaders["Forwarded"]; len(sent) > 0 {
			out["Forwarded"] = []string{appendHop(sent, "for="+forwardedNode(peer))}
		}
	}
	proto, host, port := trustedHeaders.Get("X-Forwarded-Proto"), trustedHeaders.Get("X-Forwarded-Host"), trustedHeaders.Get("X-Forwarded-Port")
	if proto == "" {
		proto = "http"
		if in.TLS != nil {
			proto = "https"
		}
	}
	if host == "" {
		host = in.Host
	}
	if port == "" {
		port = portOf(proto, host)
	}
	values := []string{proto, host, port, appendHop(out["Via"], viaOf(in))} // one allocation for all four
	out["X-Forwarded-Proto"], out["X-Forwarded-Host"] = values[0:1:1], values[1:2:2]
	out["X-Forwarded-Port"], out["Via"] = values[2:3:3], values[3:4:4]
}

func appendHop(lines []string, entry string) string {
	if len(lines) == 0 {
		return entry
	}
	return strings.Join(lines, ", ") + ", " + entry
}

// forwardedNode formats address per RFC 7239.
func forwardedNode(address string) string {
	if strings.Contains(address, ":") {
		return `"[` + address + `]"`
	}
	return address
}

func portOf(proto, host string) string {
	if _, port, err := net.SplitHostPort(host); err == nil && port != "" {
		return port
	}
	if strings.HasPrefix(proto, "https") || strings.HasPrefix(proto, "wss") {
		return "443"
	}
	return "80"
}

func viaOf(r *http.Request) string {
	switch {
	case r.ProtoMajor >= 2:
		return strconv.Itoa(r.ProtoMajor) + " noria"
	case r.ProtoMinor == 0:
		return "1.0 noria"
	}
	return "1.1 noria"
}

// withoutUnderscores returns the header for which CGI and WSGI servers take a name such as X_Real_IP.
func withoutUnderscores(name string) string {
	if strings.Contains(name, "_") {
		return http.CanonicalHeaderKey(strings.ReplaceAll(name, "_", "-"))
	}
	return name
}

// isForwardingHeader reports whether a header describes the client or the address that it used.
func isForwardingHeader(name string) bool {
	switch name {
	case "Forwarded", "Forwarded-For", "X-Forwarded", "X-Forwarded-By", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Port",
		"X-Forwarded-Prefix", "X-Forwarded-Proto", "X-Forwarded-Protocol", "X-Forwarded-Scheme", "X-Forwarded-Server", "X-Forwarded-Ssl",
		"X-Original-Forwarded-For", "X-Original-Host", "X-Scheme", "X-Url-Scheme", "Front-End-Https",
		"Client-Ip", "True-Client-Ip", "X-Client-Ip", "X-Cluster-Client-Ip", "X-Originating-Ip", "X-Real-Ip",
		"X-Remote-Addr", "X-Remote-Ip",
		"Ali-Cdn-Real-Ip", "Cf-Connecting-Ip", "Cf-Connecting-Ipv6", "Cf-Pseudo-Ipv4", "Cdn-Src-Ip", "Do-Connecting-Ip", "Fastly-Client-Ip",
		"Fly-Client-Ip", "Incap-Client-Ip", "Proxy-Client-Ip", "Wl-Proxy-Client-Ip", "X-Appengine-User-Ip", "X-Azure-Clientip",
		"X-Azure-Socketip", "X-Envoy-External-Address", "X-Nf-Client-Connection-Ip", "X-Vercel-Forwarded-For":
		return true
	}
	return false
}

// isRequestLineHeader reports whether a header names another path or method, as in a subrequest. An
// upstream may act on those instead of what was checked. See also target.RemovePathHeaders.
func isRequestLineHeader(name string) bool {
	switch name {
	case "X-Original-Uri", "X-Forwarded-Uri", "X-Forwarded-Path", "X-Envoy-Original-Path", "X-Original-Method", "X-Forwarded-Method":
		return true
	}
	return false
}
