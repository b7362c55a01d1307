package identity

import (
	"maps"
	"net/http"
	"slices"
	"strings"
)

// shortestCopy is the minimum length in bytes of a key that is searched for outside the credential headers. A shorter key
// could match an ordinary word by chance.
const shortestCopy = 8

// ConcealQuery removes API keys of the gateway from the query of r's URL and from the headers in which clients and
// browsers repeat them: Referer, Cookie, Sec-WebSocket-Protocol, and every header that contains the key of r's caller.
// It leaves all else as it is. It replaces r.URL and r.Header rather than changing them in place. Conceal handles the
// headers for credentials.
func (f *Finder) ConcealQuery(r *http.Request) {
	if f.keys == nil {
		return
	}
	c := concealer{f, f.repeatedKeys(r)}
	if r.URL != nil {
		if rest := c.concealQuery(r.URL.RawQuery); len(rest) < len(r.URL.RawQuery) {
			u := *r.URL
			u.RawQuery = rest
			r.URL = &u
		}
	}
	if len(c.copies) > 0 {
		for name := range r.Header { // ranges over the original map: c.concealHeader may replace r.Header
			c.concealHeader(r, name)
		}
		return
	}
	c.concealHeader(r, "Referer")
	c.concealHeader(r, "Sec-Websocket-Protocol")
}

// concealHeader removes keys from r's header called name. If it finds any, it replaces r.Header by a copy.
func (c concealer) concealHeader(r *http.Request, name string) {
	lines := r.Header[name]
	if !slices.ContainsFunc(lines, func(line string) bool { return len(c.concealLine(name, line)) < len(line) }) {
		return
	}
	var rest []string
	for _, line := range lines {
		if line = c.concealLine(name, line); line != "" {
			rest = append(rest, line)
		}
	}
	r.Header = maps.Clone(r.Header)
	r.Header[name] = rest
	if len(rest) == 0 {
		delete(r.Header, name)
	}
}

// repeatedKeys returns the API keys that r has as credentials and repeats elsewhere. It hashes a secret only if r repeats it.
func (f *Finder) repeatedKeys(r *http.Request) (all []string) {
	for i := range f.sources {
		s := &f.sources[i]
		if !s.keys {
			continue
		}
		secret, err := s.secret(r)
		if err != nil || len(secret) < shortestCopy {
			continue
		}
		if (s.parameter != "" || isRepeated(r, s.header, secret)) && f.isGatewayKey(secret) {
			all = append(all, secret)
		}
	}
	return all
}

// isRepeated reports whether r has secret in its query, or in any header other than the given one.
func isRepeated(r *http.Request, own, secret string) bool {
	if r.URL != nil && containsSecret(r.URL.RawQuery, secret) {
		return true
	}
	for name, lines := range r.Header {
		if name != own && slices.ContainsFunc(lines, func(line string) bool { return containsSecret(line, secret) }) {
			return true
		}
	}
	return false
}

// containsSecret reports whether s contains secret, literally or percent-encoded.
func containsSecret(s, secret string) bool {
	return len(s) >= len(secret) && (strings.Contains(s, secret) || strings.Contains(s, "%") && strings.Contains(unescapeAll(s), secret))
}

// unescapeAll decodes the percent-encoded bytes of s. It keeps invalid escapes.
func unescapeAll(s string) string {
	parts := strings.Split(s, "%")
	for i, part := range parts[1:] {
		if len(part) >= 2 {
			if plain := unescape("%" + part[:2]); len(plain) == 1 {
				parts[i+1] = plain + part[2:]
				continue
			}
		}
		parts[i+1] = "%" + part
	}
	return strings.Join(parts, "")
}

// A concealer removes API keys from queries and headers.
type concealer struct {
	*Finder
	copies []string // keys to remove wherever they occur
}

// hasCopy reports whether s contains one of c.copies.
func (c concealer) hasCopy(s string) bool {
	return slices.ContainsFunc(c.copies, func(secret string) bool { return containsSecret(s, secret) })
}

// concealQuery returns the query s without the parameters that contain a key.
func (c concealer) concealQuery(s string) string {
	if !strings.Contains(s, "=") && len(c.copies) == 0 {
		return s
	}
	return removeParts(s, "&;", func(pair string) bool {
		_, value, ok := strings.Cut(pair, "=")
		return ok && c.isGatewayKey(unescape(value)) || c.hasCopy(pair)
	})
}

// concealLine returns line, a value of the header called name, without the parts that contain a key. It returns "" if nothing
// else is left.
func (c concealer) concealLine(name, line string) string {
	switch name {
	case "Referer":
		page, query, ok := strings.Cut(line, "?")
		if !ok || c.hasCopy(page) {
			break
		}
		if rest := c.concealQuery(query); rest != "" || query == "" {
			return page + "?" + rest
		}
		return page
	case "Cookie":
		return strings.TrimSpace(removeParts(line, ";", c.hasCopy))
	case "Sec-Websocket-Protocol": // browsers can set no other header on a WebSocket, so they send openai-insecure-api-key.KEY
		return strings.TrimSpace(removeParts(line, ",", func(protocol string) bool {
			protocol = strings.TrimSpace(protocol)
			_, key, _ := strings.Cut(protocol, ".")
			return c.isGatewayKey(protocol) || c.isGatewayKey(key) || c.hasCopy(protocol)
		}))
	}
	if c.hasCopy(line) {
		return ""
	}
	return line
}

// removeParts returns s without the parts for which drop returns true. Any byte of separators ends a part.
func removeParts(s, separators string, drop func(part string) bool) string {
	var kept []byte // empty until a part is dropped
	dropped, empty := false, true
	for from := 0; from <= len(s); {
		end := len(s)
		if n := strings.IndexAny(s[from:], separators); n >= 0 {
			end = from + n
		}
		switch {
		case drop(s[from:end]):
			if !dropped {
				dropped, kept = true, append(kept, s[:max(from-1, 0)]...)
			}
		case dropped && empty:
			kept = append(kept, s[from:end]...)
			empty = false
		case dropped:
			kept = append(kept, s[from-1:end]...)
		default:
			empty = false
		}
		from = end + 1
	}
	if !dropped {
		return s
	}
	return string(kept)
}
