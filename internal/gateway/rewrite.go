package gateway

import (
	"net/http"
	"net/url"
	"path"
	"strings"

	"github.com/noriahq/noria/internal/policy"
)

// requestFor rewrites r for upstream u. Whatever the route does not replace is preserved, including
// the query, double slashes and escapes.
func (s *backend) requestFor(r *http.Request, u *url.URL) *http.Request {
	out, to := *r, *r.URL
	to.Scheme, to.Host = u.Scheme, u.Host
	same := to.RawPath == "" && s.route.UpstreamPath == "" && len(u.Path) <= 1
	if !same {
		escaped := validPath(s.upstreamPath(u, r.URL))
		if plain, err := url.PathUnescape(escaped); err == nil {
			to.Path, to.RawPath = plain, escaped
		}
	}
	to.RawQuery = strings.ReplaceAll(to.RawQuery, " ", "%20") // HTTP/2 allows spaces, but HTTP/1.1 does not
	if u.RawQuery != "" && to.RawQuery != "" {
		to.RawQuery = u.RawQuery + "&" + to.RawQuery
	} else {
		to.RawQuery += u.RawQuery
	}
	out.URL, out.Host = &to, s.hostFor(r)
	return &out
}

// hostFor returns "" for the upstream's own name.
func (s *backend) hostFor(r *http.Request) string {
	if s.route.UpstreamHost == policy.KeepHost {
		return r.Host
	}
	return s.route.UpstreamHost
}

// upstreamPath maps the client's URL to an escaped path at u.
func (s *backend) upstreamPath(u, from *url.URL) string {
	escaped := rawPath(from)
	if s.route.UpstreamPath != "" {
		if s.route.Loose && !strings.HasPrefix(path.Clean(from.Path)+"/", s.route.Path+"/") { // it has no prefix to replace
			respelled, _ := s.route.Respell(from)
			escaped = rawPath(&url.URL{Path: respelled})
		}
		escaped = pathAfter(escaped, s.route.Path)
	}
	if escaped = s.upstreamPrefix(u) + escaped; escaped == "" {
		return "/"
	}
	return escaped
}

// upstreamPrefix returns the route's path prefix at u, without a trailing slash.
func (s *backend) upstreamPrefix(u *url.URL) string {
	into := url.URL{Path: s.route.UpstreamPath}
	return strings.TrimSuffix(u.EscapedPath(), "/") + strings.TrimSuffix(into.EscapedPath(), "/")
}

func rawPath(u *url.URL) string {
	if u.RawPath != "" {
		return u.RawPath
	}
	return u.EscapedPath()
}

// pathAfter strips prefix from an escaped path that may be unnormalized: //%761/x means /v1/x. No
// dot segment of a validated path affects the prefix.
func pathAfter(escaped, prefix string) string {
	if prefix == "/" {
		return escaped
	}
	begin := 0 // the end of the prefix
	for range strings.Count(prefix, "/") {
		begin = len(escaped) - len(strings.TrimLeft(escaped[begin:], "/"))
		name, _, _ := strings.Cut(escaped[begin:], "/")
		begin += len(name)
	}
	if plain, err := url.PathUnescape(escaped[:begin]); err == nil && path.Clean(plain) == prefix {
		return escaped[begin:]
	}
	plain, _ := url.PathUnescape(escaped) // a slash of the prefix is escaped
	rest := url.URL{Path: strings.TrimPrefix(path.Clean(plain), prefix)}
	return rest.EscapedPath()
}

// validPath escapes characters that would make package url re-encode the whole path and turn %2F
// into a slash.
func validPath(escaped string) string {
	const digits = "0123456789ABCDEF"
	var b strings.Builder
	done := 0
	for i := range len(escaped) {
		if c := escaped[i]; !isPathChar(c) {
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

func isPathChar(c byte) bool {
	return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || strings.IndexByte("/%-_.~!$&'()*+,;=:@[]", c) >= 0
}

// externalLocation rewrites a Location header from u for clients. Other servers and paths outside
// the route are unchanged.
func (s *backend) externalLocation(sent *http.Request, u *url.URL, location string) string {
	to, err := url.Parse(location)
	if err != nil || to.Opaque != "" || to.Host == "" && !strings.HasPrefix(location, "/") {
		return location // invalid or relative
	}
	at, server, rest := u, "", location
	if to.Host != "" {
		if at = s.upstreamAt(to, sent, u); at == nil {
			return location
		}
		server, rest = splitAfterHost(location)
		if !strings.EqualFold(to.Host, sent.Header.Get("X-Forwarded-Host")) {
			server = "" // an internal address
		}
	}
	rest, ok := s.externalPath(at, rest)
	switch {
	case !ok || server+rest == location:
		return location
	case server == "" && len(rest) > 1 && (rest[1] == '/' || rest[1] == '\\'):
		return "/." + rest // browsers would parse the first segment as a host
	}
	return server + rest
}

func splitAfterHost(location string) (server, rest string) {
	begin := strings.Index(location, "//") + len("//")
	if end := strings.IndexAny(location[begin:], "/?#"); end >= 0 {
		return location[:begin+end], location[begin+end:]
	}
	return location, ""
}

// externalPath reverses upstreamPath, preserving any query. It returns false outside the route.
func (s *backend) externalPath(u *url.URL, inner string) (string, bool) {
	rest, ok := strings.CutPrefix(inner, s.upstreamPrefix(u))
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

// upstreamAt returns the upstream with the same origin as to, or nil. u also matches the hosts and
// scheme of sent.
func (s *backend) upstreamAt(to *url.URL, sent *http.Request, u *url.URL) *url.URL {
	for _, other := range s.upstreams.Pool().Servers() {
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

func originOf(u *url.URL) string {
	port := u.Port()
	if port == "" {
		port = portOf(schemeOf(u), "")
	}
	return schemeOf(u) + "://" + strings.ToLower(u.Hostname()) + ":" + port
}

func schemeOf(u *url.URL) string {
	if u.Scheme == "h2c" {
		return "http"
	}
	return u.Scheme
}
