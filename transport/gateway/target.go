package gateway

import (
	"net/http"
	"net/url"
	"path"
	"strings"

	"github.com/noriahq/noria/bucket/policy"
)

// requestFor returns r as the request to u, an upstream of s. The parts that the route does not replace stay as the client
// wrote them, including the query, double slashes and escapes.
func (s *site) requestFor(r *http.Request, u *url.URL) *http.Request {
	out, to := *r, *r.URL
	to.Scheme, to.Host = u.Scheme, u.Host
	same := to.RawPath == "" && s.route.UpstreamPath == "" && len(u.Path) <= 1
	if !same && r.Method != http.MethodConnect && to.Path != "*" { // CONNECT and OPTIONS * have no path
		escaped := validPath(s.innerPath(u, r.URL))
		if plain, err := url.PathUnescape(escaped); err == nil {
			to.Path, to.RawPath = plain, escaped
		}
	}
	to.RawQuery = strings.ReplaceAll(to.RawQuery, " ", "%20") // HTTP/2 allows blanks in a path, but a request line of HTTP/1.1 does not
	if u.RawQuery != "" && to.RawQuery != "" {
		to.RawQuery = u.RawQuery + "&" + to.RawQuery
	} else {
		to.RawQuery += u.RawQuery
	}
	out.URL, out.Host = &to, s.hostFor(r)
	return &out
}

// hostFor returns the Host of r for an upstream, or "" for the upstream's own name.
func (s *site) hostFor(r *http.Request) string {
	if s.route.UpstreamHost == policy.KeepHost {
		return r.Host
	}
	return s.route.UpstreamHost
}

// innerPath returns the escaped path to request at the upstream u. The argument from is the URL that a client requested.
func (s *site) innerPath(u, from *url.URL) string {
	escaped := rawPath(from)
	if s.route.UpstreamPath != "" {
		if s.route.Loose && !strings.HasPrefix(path.Clean(from.Path)+"/", s.route.Path+"/") { // it has no prefix to replace
			respelled, _ := s.route.Respell(from)
			escaped = rawPath(&url.URL{Path: respelled})
		}
		escaped = pathAfter(escaped, s.route.Path)
	}
	if escaped = s.innerPrefix(u) + escaped; escaped == "" {
		return "/"
	}
	return escaped
}

// innerPrefix returns the beginning of all paths of s at u, without a slash at the end.
func (s *site) innerPrefix(u *url.URL) string {
	into := url.URL{Path: s.route.UpstreamPath}
	return strings.TrimSuffix(u.EscapedPath(), "/") + strings.TrimSuffix(into.EscapedPath(), "/")
}

// rawPath returns the path of u in its original escaping.
func rawPath(u *url.URL) string {
	if u.RawPath != "" {
		return u.RawPath
	}
	return u.EscapedPath()
}

// pathAfter returns the part of an escaped path after prefix. The cleaned path begins with prefix, but the original may
// look different: /a/..//%761/x stands for /v1/x.
func pathAfter(escaped, prefix string) string {
	if prefix == "/" {
		return escaped
	}
	want, depth, begin := strings.Count(prefix, "/"), 0, 0 // begin is the end of the prefix in the path, or 0 if it was not found yet
	for i := 0; i < len(escaped); {
		next := len(escaped)
		if slash := strings.IndexByte(escaped[i+1:], '/'); slash >= 0 {
			next = i + 1 + slash
		}
		name, _ := url.PathUnescape(escaped[i+1 : next]) // the server has already unescaped the path without an error
		switch name {
		case "", ".":
		case "..":
			depth = max(0, depth-1)
			if depth < want {
				begin = 0
			}
		default:
			depth++
			if depth == want {
				begin = next
			}
		}
		i = next
	}
	if plain, err := url.PathUnescape(escaped[:begin]); err == nil && path.Clean(plain) == prefix {
		return escaped[begin:]
	}
	plain, _ := url.PathUnescape(escaped) // a slash of the prefix is escaped
	rest := url.URL{Path: strings.TrimPrefix(path.Clean(plain), prefix)}
	return rest.EscapedPath()
}

// validPath escapes the characters that package url would not send unchanged. With such a character, package url would
// escape the whole path again, and take %2F for a slash.
func validPath(escaped string) string {
	const digits = "0123456789ABCDEF"
	var b strings.Builder
	done := 0
	for i := range len(escaped) {
		if c := escaped[i]; !sentAsIs(c) {
			b.WriteString(escaped[done:i])
			b.Write([]byte{'%', digits[c>>4], digits[c&15]})
			done = i + 1
		}
	}
	if done == 0 {
		return escaped
	}
	b.WriteString(escaped[done:])
	return b.String()
}

// sentAsIs reports whether c needs no escape in a path.
func sentAsIs(c byte) bool {
	return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || strings.IndexByte("/%-_.~!$&'()*+,;=:@[]", c) >= 0
}

// outerLocation converts the header Location of an answer to one that clients of s can use. The argument sent is the request,
// and u the upstream that answered it. URLs of other servers and paths outside the route stay unchanged.
func (s *site) outerLocation(sent *http.Request, u *url.URL, location string) string {
	to, err := url.Parse(location)
	if err != nil || to.Opaque != "" || to.Host == "" && !strings.HasPrefix(location, "/") {
		return location // invalid, or relative to the path that the client requested
	}
	at, server, rest := u, "", location
	if to.Host != "" {
		if at = s.upstreamAt(to, sent, u); at == nil {
			return location
		}
		server, rest = cutServer(location)
		if !strings.EqualFold(to.Host, sent.Header.Get("X-Forwarded-Host")) {
			server = "" // an internal address
		}
	}
	rest, ok := s.outerPath(at, rest)
	switch {
	case !ok || server+rest == location:
		return location
	case server == "" && len(rest) > 1 && (rest[1] == '/' || rest[1] == '\\'):
		return "/." + rest // browsers would take the first part of the path for a host
	}
	return server + rest
}

// cutServer splits a URL after its host.
func cutServer(location string) (server, rest string) {
	begin := strings.Index(location, "//") + len("//")
	if end := strings.IndexAny(location[begin:], "/?#"); end >= 0 {
		return location[:begin+end], location[begin+end:]
	}
	return location, ""
}

// outerPath converts a path at the upstream u to the escaped path that clients of s use for it. Both paths may have a query.
// It returns false if the path is outside the route.
func (s *site) outerPath(u *url.URL, inner string) (string, bool) {
	rest, ok := strings.CutPrefix(inner, s.innerPrefix(u))
	if !ok || rest != "" && !strings.ContainsRune("/?#", rune(rest[0])) {
		return "", false
	}
	if s.route.UpstreamPath != "" && s.route.Path != "/" {
		prefix := url.URL{Path: s.route.Path}
		rest = prefix.EscapedPath() + rest
	}
	if !strings.HasPrefix(rest, "/") {
		rest = "/" + rest
	}
	return rest, true
}

// upstreamAt returns the upstream of s that has the scheme, host and port of the given URL, or nil. The upstream u also
// matches by the hosts and the scheme in the request that was sent to it.
func (s *site) upstreamAt(to *url.URL, sent *http.Request, u *url.URL) *url.URL {
	for _, other := range s.pool.Servers() {
		if originOf(to) == originOf(other.URL) {
			return other.URL
		}
	}
	if to.Scheme != "" && to.Scheme != sent.Header.Get("X-Forwarded-Proto") && to.Scheme != schemeOf(u) {
		return nil // for example a redirect from http to https
	}
	for _, host := range []string{u.Host, sent.Host, sent.Header.Get("X-Forwarded-Host")} {
		if strings.EqualFold(to.Host, host) {
			return u
		}
	}
	return nil
}

// originOf returns the scheme, host and port of u.
func originOf(u *url.URL) string {
	port := u.Port()
	if port == "" {
		port = portOf(schemeOf(u), "")
	}
	return schemeOf(u) + "://" + strings.ToLower(u.Hostname()) + ":" + port
}

// schemeOf returns the scheme in URLs that u itself writes. For h2c it is http.
func schemeOf(u *url.URL) string {
	if u.Scheme == "h2c" {
		return "http"
	}
	return u.Scheme
}
